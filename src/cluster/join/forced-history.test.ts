/** Tests forced clusters and removed voters with the authority gate, on a simulated network. */
import test from 'ava'
import { defined } from '../../base/assert.ts'
import { seededRandom } from '../../base/random.ts'
import { formatOf } from '../../store/format.ts'
import { nodeDraft, transactionOf } from '../../store/testing/fixtures.ts'
import { create } from '../../store/testing/replica.ts'
import { encodeTransaction } from '../../store/codec.ts'
import { withRole } from '../../store/demotion.ts'
import { forceNewCluster } from './force-new-cluster.ts'
import { MixedSwarm } from '../testing/mixed-swarm.ts'

/**
 * Starts three managers of this release and one 0.1.0 worker, which keeps the swarm in format 1.
 */
function startFormat1Swarm(): Promise<MixedSwarm> {
  return MixedSwarm.start(3, 1, [2, 2, 2, 1])
}

/** Forces a new cluster on a running node. */
async function force(swarm: MixedSwarm, id: string): Promise<void> {
  await swarm.stopNode(id)
  const { logStore, snapshotStore, format } = swarm.node(id)
  const random = seededRandom(Number(id.slice(1)))
  const components = { stores: { logStore, snapshotStore }, clock: swarm.clock, random }
  await swarm.settled(forceNewCluster(components, id, undefined))
  await swarm.startNode(id, format)
}

function hasRecord(swarm: MixedSwarm, id: string, record: string): boolean {
  return swarm.node(id).machine.store.get('nodes', record) !== undefined
}

function leaders(swarm: MixedSwarm): readonly string[] {
  return swarm.nodes.flatMap(({ id, raft }) => (raft?.role === 'leader' ? id : []))
}

/** Partitions `n1` while the others commit the record `lost`, then forces a new cluster on `n1`. */
async function forceDuringPartition(): Promise<MixedSwarm> {
  const swarm = await startFormat1Swarm()
  await swarm.until(() => swarm.nodes.every(({ id }) => hasRecord(swarm, id, 'n4')), 'all records')
  swarm.network.cut(['n1'], ['n2', 'n3', 'n4'])
  await swarm.until(() => leaders(swarm).length === 1 && swarm.leader?.id !== 'n1', 'a new leader')
  await swarm.write(create.node(nodeDraft('lost')))
  await swarm.until(() => hasRecord(swarm, 'n4', 'lost'), 'the worker to receive the record')
  await force(swarm, 'n1')
  return swarm
}

test('in format 1, the old majority and a 0.1.0 worker adopt the forced history', async (t) => {
  const swarm = await forceDuringPartition()
  await swarm.until(() => leaders(swarm).length === 2, 'both sides to have a leader')
  swarm.heal()
  await swarm.until(
    () => swarm.nodes.every(({ id }) => !hasRecord(swarm, id, 'lost')),
    'the new history',
  )
  await swarm.write(create.node(nodeDraft('new')))
  await swarm.until(() => swarm.nodes.every(({ id }) => hasRecord(swarm, id, 'new')), 'a new entry')
  t.deepEqual([leaders(swarm), formatOf(swarm.node('n1').machine.store)], [['n1'], 1])
  t.deepEqual(await swarm.stopAll(), [])
})

test('managers that learn of a forced cluster stop serving the old one', async (t) => {
  const swarm = await forceDuringPartition()
  await swarm.until(() => leaders(swarm).length === 2, 'both sides to have a leader')
  swarm.heal()
  swarm.network.drop((from, _to, { type }) => from === 'n1' && type !== 'heartbeat')
  await swarm.until(() => leaders(swarm).length === 1, 'the old leader to step down')
  swarm.network.cut(['n1'], ['n2', 'n3', 'n4'])
  await swarm.clock.advance(20_000)
  t.deepEqual([leaders(swarm), hasRecord(swarm, 'n2', 'lost')], [['n1'], true])
  swarm.heal()
  await swarm.until(
    () => swarm.nodes.every(({ id }) => !hasRecord(swarm, id, 'lost')),
    'the new history',
  )
  await swarm.stopAll()
})

test('in format 1, two managers that each forced a new cluster do not depose each other', async (t) => {
  const swarm = await forceDuringPartition()
  await force(swarm, 'n2')
  await swarm.clock.advance(5_000)
  const terms = () => ['n1', 'n2'].map((id) => swarm.node(id).raft?.term)
  const before = terms()
  swarm.heal()
  await swarm.clock.advance(20_000)
  t.deepEqual([leaders(swarm), terms()], [['n1', 'n2'], before])
  t.false(swarm.node('n1').histories?.follows('n2'))
  t.false(swarm.node('n2').histories?.follows('n1'))
  await swarm.stopAll()
})

test('a cluster can be forced on a manager whose log ends with its own demotion', async (t) => {
  const swarm = await startFormat1Swarm()
  const { id, raft, machine } = defined(swarm.leader, 'leader')
  for (const other of swarm.nodes) if (other.id !== id) await swarm.stopNode(other.id)
  const demotion = withRole(defined(machine.store.get('nodes', id), id), 'worker')
  const data = encodeTransaction(transactionOf('demotion', [demotion]), { format: 1 })
  await t.throwsAsync(swarm.settled(defined(raft, id).apply(data)))
  await force(swarm, id)
  t.is(swarm.node(id).machine.store.get('nodes', id)?.spec.Role, 'manager')
  await swarm.stopAll()
})

test('a node that was removed while it still had its vote is not elected', async (t) => {
  const swarm = await startFormat1Swarm()
  const leader = defined(swarm.leader, 'leader').id
  const [removed = '', other = ''] = ['n1', 'n2', 'n3'].filter((id) => id !== leader)
  await swarm.stopNode(other)
  await swarm.write({ type: 'remove', table: 'nodes', id: removed })
  await swarm.until(() => !hasRecord(swarm, removed, removed), 'the node to learn of its removal')
  await swarm.stopNode(leader)
  // Only the removed node has a log that is long enough to win.
  await swarm.startNode(other, 2)
  await swarm.clock.advance(20_000)
  t.deepEqual(leaders(swarm), [])
  await swarm.stopAll()
})
