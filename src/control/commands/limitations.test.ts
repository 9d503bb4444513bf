import test from 'ava'
import { Store } from '../../store/store.ts'
import { nodeDraft, serviceSpec, writeTo } from '../../store/testing/fixtures.ts'
import { sctpWarnings } from './limitations.ts'

function createStore(...balancers: readonly string[]): Store {
  const store = new Store()
  const { description } = nodeDraft('any')
  const actions = balancers.map((name, index) => {
    const balancer = { name, reason: 'test' }
    const fields = { description: { ...description, hostname: `host${index}`, balancer } }
    return { type: 'create', table: 'nodes', object: nodeDraft(`node${index}`, fields) } as const
  })
  writeTo(store, ...actions)
  return store
}

const SCTP = serviceSpec('web', 1, {
  EndpointSpec: { Ports: [{ Protocol: 'sctp', TargetPort: 9100, PublishedPort: 9000 }] },
})

test('an SCTP port needs a kernel balancer, and userspace nodes produce a warning', (t) => {
  const error = t.throws(() => sctpWarnings(createStore('userspace', 'userspace'), SCTP), {
    code: 'FAILED_PRECONDITION',
  })
  t.regex(error.message, /^port 9000\/sctp: no node/)
  t.deepEqual(sctpWarnings(createStore('nftables', 'userspace', 'ipvs'), SCTP), [
    'port 9000/sctp: not served on host1, where the userspace balancer is in use',
  ])
  t.regex(
    sctpWarnings(
      createStore('nftables', ...Array.from({ length: 9 }, () => 'userspace')),
      SCTP,
    )[0] ?? '',
    /host1, host2, host3, host4, host5 and 4 more/,
  )
  t.deepEqual(sctpWarnings(createStore('nftables', 'ipvs'), SCTP), [])
})

test('other protocols work with any balancer', (t) => {
  const tcp = serviceSpec('web', 1, { EndpointSpec: { Ports: [{ TargetPort: 80 }] } })
  t.deepEqual(sctpWarnings(createStore('userspace'), tcp), [])
})
