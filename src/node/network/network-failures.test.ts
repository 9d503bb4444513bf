import test from 'ava'
import { Store } from '../../store/store.ts'
import { nodeDraft, taskDraft, writeTo } from '../../store/testing/fixtures.ts'
import { missingPaths, networkFailures } from './network-failures.ts'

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

test('a missing path counts only between nodes whose tasks share a network', (t) => {
  const store = new Store()
  for (const id of ['front', 'back'])
    writeTo(store, { type: 'create', table: 'networks', object: { id, spec: { Name: id } } })
  for (const [nodeId, networkId] of Object.entries({ a: 'front', b: 'front', c: 'back' })) {
    const node = nodeDraft(nodeId)
    const description = { ...node.description, balancer: { name: 'ipvs', reason: '' } } as const
    const task = taskDraft(nodeId, { nodeId, networks: [{ networkId, aliases: [] }] })
    writeTo(store, { type: 'create', table: 'nodes', object: { ...node, description } })
    writeTo(store, { type: 'create', table: 'tasks', object: task })
  }
  const missing = (kind: 'none' | 'mesh') =>
    missingPaths(store, 'a', () => ({ kind, reason: 'NAT' }))
  t.deepEqual([missing('none'), missing('mesh')], [['host-b: NAT'], []])
})
