import test from 'ava'
import { networkFailures } from './network-failures.ts'

test('a virtual address that fails affects its clients, and a port only its own service', (t) => {
  const ids = ['db/backend', 'db/backend/ipv6', 'web/udp/53/10.0.0.1']
  t.like(networkFailures({ servers: ids.map((id) => ({ id, message: 'rejected' })) }), {
    'published ports': { affects: ['published-ports'], services: ['web'] },
    'virtual addresses': { affects: ['overlay-networks'], services: undefined },
  })
})

test('the failure of a whole balancer makes a small report', (t) => {
  const servers = Array.from({ length: 5_000 }, (_, index) => ({
    id: `s${index}/tcp/80`,
    message: 'rejected',
  }))
  t.like(networkFailures({ servers })['published ports'], {
    message: 'a published port is not served: rejected',
    services: undefined,
  })
})
