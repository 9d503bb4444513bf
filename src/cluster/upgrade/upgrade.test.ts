/** Tests `swarm upgrade` between managers of different releases. */
import test from 'ava'
import { FIRST_FORMAT, LATEST_FORMAT } from '../../store/format.ts'
import { clusterDraft, nodeDraft } from '../../store/testing/fixtures.ts'
import { Replica, create } from '../../store/testing/replica.ts'
import { serveUpgrades, upgradeSwarm } from './upgrade.ts'
import { guarded } from '../../base/mesh-method.ts'

function storeWithManager(): Replica['store'] {
  const replica = new Replica()
  const manager = nodeDraft('n1', { spec: { Role: 'manager', Availability: 'active' } })
  replica.apply([
    { type: 'create', table: 'cluster', object: clusterDraft({ format: FIRST_FORMAT }) },
    create.node(manager),
  ])
  return replica.store
}

test('the leader only raises the format to the one that the requesting manager checked', async (t) => {
  const raised: number[] = []
  const handlers: ((body: unknown, from: string) => unknown)[] = []
  serveUpgrades(
    { store: storeWithManager(), raiseFormat: async (format) => void raised.push(format) },
    { handle: (method, handler) => void handlers.push(guarded(method, () => true, handler)) },
  )
  const request = async (body: unknown): Promise<unknown> => handlers[0]?.(body, 'n1')
  // The first two requests are the forms that release 0.2.0 sends.
  await request(undefined)
  await request({ user: 'root', command: 'swarm upgrade' })
  await request({ format: LATEST_FORMAT })
  for (const format of [LATEST_FORMAT + 1, 0, 1.5, '3']) {
    await t.throwsAsync(request({ format }), { code: 'INVALID_ARGUMENT' })
  }
  t.deepEqual(raised, [2, 2, LATEST_FORMAT])
})

test('an upgrade is rejected while the leader runs an older release', async (t) => {
  const member = {
    nodeId: 'n2',
    store: storeWithManager(),
    mesh: { request: async () => t.fail('the leader must not be contacted') },
    raft: { leader: 'n1' },
    formats: { lacking: () => ['host-n1 (runs Skein 0.2.0)'], linked: () => 2 },
    raiseFormat: async () => t.fail('a follower must not raise the format'),
  }
  await t.throwsAsync(upgradeSwarm(member, { force: true }), {
    message: 'swarm: the leader, host-n1, runs an older release; upgrade that node first',
  })
})
