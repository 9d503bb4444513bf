/* Inspecting stores offline, and recovering from a lost quorum. */
import test from 'ava'
import { seededRandom } from '../../base/random.ts'
import { MemoryLogStore } from '../../storage/memory-log-store.ts'
import { MemorySnapshotStore } from '../../storage/memory-snapshot-store.ts'
import { bytes, errorCodeOf, numberedCommands, others } from '../../testing/cluster-helpers.ts'
import { forkCluster, historyOf } from './fork.ts'
import { ListMachine, MemoryCluster } from '../../testing/memory-cluster.ts'
import { Raft } from '../raft.ts'

test('stopped stores report whether they have state, and their configuration', async (t) => {
  const cluster = new MemoryCluster()
  const node = cluster.node('n1')
  t.false(await Raft.hasExistingState(node))
  t.is(await Raft.readConfiguration(node), undefined)
  await Raft.bootstrap(node, [{ id: 'n1', address: 'at-n1', suffrage: 'voter' }])
  t.true(await Raft.hasExistingState(node))
  await cluster.up('n1')
  const leader = await cluster.leader()
  await cluster.settled(leader.addLearner('n2', 'at-n2'))
  await cluster.settled(leader.snapshot())
  await cluster.settled(leader.addLearner('n3', 'at-n3'))
  const { configuration } = leader
  t.is(
    await errorCodeOf(Raft.hasExistingState(node)),
    'FAILED_PRECONDITION',
    'the stores are in use',
  )
  await cluster.down('n1')
  t.deepEqual(await Raft.readConfiguration(node), configuration)
})

test('after quorum is lost, one survivor continues from its own state', async (t) => {
  for (const withSnapshot of [false, true]) {
    await using cluster = await MemoryCluster.start(3)
    const leader = await cluster.leader()
    await cluster.apply(leader, ['a', 'b'])
    await cluster.converged()
    if (withSnapshot) await cluster.settled(leader.snapshot())
    const node = cluster.node(leader.id)
    const servers = [{ id: leader.id, address: 'new', suffrage: 'voter' }] as const
    t.is(
      await errorCodeOf(Raft.recover(node, servers)),
      'FAILED_PRECONDITION',
      'the member is still running',
    )
    for (const id of cluster.nodes.keys()) await cluster.down(id)
    t.is(await errorCodeOf(Raft.recover(node, [])), 'INVALID_ARGUMENT')
    await Raft.recover(node, servers)
    const survivor = await cluster.up(leader.id)
    await cluster.leader()
    t.deepEqual(survivor.configuration.servers, servers)
    t.deepEqual(cluster.commands(leader.id), ['a', 'b'])
    await cluster.apply(survivor, ['c'])
    await cluster.up('n9')
    await cluster.settled(survivor.addVoter('n9', 'at-n9', { staging: true }))
    await cluster.converged()
    t.deepEqual(cluster.commands('n9'), ['a', 'b', 'c'])
  }
})

test("recovery treats every entry in the survivor's log as committed", async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  cluster.network.cut([leader.id], others(cluster, leader.id))
  void errorCodeOf(leader.apply(bytes('unknown')))
  await cluster.clock.advance(50)
  for (const id of cluster.nodes.keys()) await cluster.down(id)
  await Raft.recover(cluster.node(leader.id), [{ id: leader.id, address: 'x', suffrage: 'voter' }])
  await cluster.up(leader.id)
  await cluster.leader()
  t.deepEqual(cluster.commands(leader.id), ['unknown'])
})

test('a recovery leaves a joint configuration and can keep several members', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const [otherSurvivor = '', lost = ''] = others(cluster, leader.id)
  await cluster.settled(leader.addLearner('n4', 'at-n4'))
  await cluster.converged()
  // The leader appends the joint change and nothing after it.
  cluster.network.cut([leader.id], [otherSurvivor, lost])
  void errorCodeOf(
    leader.changeMembership([
      { type: 'removeServer', id: lost },
      { type: 'addVoter', id: 'n4', address: 'at-n4' },
    ]),
  )
  await cluster.clock.advance(50)
  for (const { id } of cluster.running) await cluster.down(id)
  const servers = [leader.id, otherSurvivor].map(
    (id) => ({ id, address: `at-${id}`, suffrage: 'voter' }) as const,
  )
  await Raft.recover(cluster.node(leader.id), servers)
  cluster.network.heal()
  await cluster.up(leader.id)
  await cluster.up(otherSurvivor)
  const next = await cluster.leader()
  t.is(next.id, leader.id, 'the other voter has a shorter log')
  t.false(next.configuration.joint)
  t.deepEqual(
    next.configuration.servers.map(({ id }) => id),
    servers.map(({ id }) => id).toSorted(),
  )
  await cluster.apply(next, ['a'])
  await cluster.converged()
})

/** Returns a stopped cluster in which `survivor` has only 'a' and the others also have `lost`. */
async function createDivergedCluster(lost: readonly string[]) {
  const cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  await cluster.apply(leader, ['a'])
  await cluster.converged()
  const [survivor = ''] = others(cluster, leader.id)
  const returning = others(cluster, survivor)
  await cluster.down(survivor)
  await cluster.apply(leader, lost)
  await cluster.converged(returning)
  for (const id of returning) await cluster.down(id)
  const options = () => ({ id: survivor, stateMachine: new ListMachine(), random: seededRandom(1) })
  return { cluster, survivor, returning, options }
}

test('members that are ahead of a forked survivor replace their state with its own', async (t) => {
  for (const count of [1, 4, 60]) {
    const fixture = await createDivergedCluster(numberedCommands(0, count))
    await using cluster = fixture.cluster
    // The other members also reach a higher term by holding elections among themselves.
    for (let round = 0; round < 3; round += 1) {
      for (const id of fixture.returning) await cluster.up(id)
      await cluster.leader()
      for (const id of fixture.returning) await cluster.down(id)
    }
    await forkCluster(cluster.node(fixture.survivor), fixture.options())
    const survivor = await cluster.up(fixture.survivor)
    await cluster.apply(await cluster.leader(), ['b'])
    for (const id of fixture.returning) await cluster.up(id)
    await cluster.apply(survivor, ['c'])
    await cluster.converged()
    for (const id of fixture.returning) t.deepEqual(cluster.commands(id), ['a', 'b', 'c'])
    t.true(historyOf(survivor.term) > 0)
  }
})

test('an interrupted fork leaves either the old history or the complete new one', async (t) => {
  const fixture = await createDivergedCluster(['lost'])
  await using cluster = fixture.cluster
  const node = cluster.node(fixture.survivor)
  const crash = (): never => {
    throw new Error('power cut')
  }
  const voters = async (): Promise<number> => {
    const { configuration } = await cluster.up(fixture.survivor)
    await cluster.down(fixture.survivor)
    return configuration.servers.filter(({ suffrage }) => suffrage === 'voter').length
  }
  const before = await Raft.readConfiguration(node)
  await t.throwsAsync(forkCluster(node, { ...fixture.options(), amend: crash }))
  t.deepEqual(await Raft.readConfiguration(node), before)

  const reset = node.logStore.reset.bind(node.logStore)
  node.logStore.reset = crash
  await t.throwsAsync(forkCluster(node, fixture.options()), { message: 'power cut' })
  node.logStore.reset = reset
  t.is(await voters(), 1)
  for (const id of [fixture.survivor, ...fixture.returning]) await cluster.up(id)
  await cluster.apply(await cluster.leader([fixture.survivor]), ['b'])
  await cluster.converged()
  for (const id of fixture.returning) t.deepEqual(cluster.commands(id), ['a', 'b'])
})

test('a member stops when a recovered leader lacks entries that it has committed', async (t) => {
  const fixture = await createDivergedCluster(numberedCommands(0, 12))
  await using cluster = fixture.cluster
  const [returningId = ''] = fixture.returning
  await Raft.recover(cluster.node(fixture.survivor), [
    { id: fixture.survivor, address: 'x', suffrage: 'voter' },
    { id: returningId, address: 'y', suffrage: 'learner' },
  ])
  await cluster.up(fixture.survivor)
  await cluster.leader()
  const failure = Promise.withResolvers<Error>()
  ;(await cluster.up(returningId)).onFatal(failure.resolve)
  const { message } = await cluster.settled(failure.promise)
  t.regex(message, /entry \d+ is committed here, and the leader has a different one/)
})

test('empty stores cannot be recovered', async (t) => {
  const stores = { logStore: new MemoryLogStore(), snapshotStore: new MemorySnapshotStore() }
  const servers = [{ id: 'n1', address: 'x', suffrage: 'voter' }] as const
  t.is(await errorCodeOf(Raft.recover(stores, servers)), 'FAILED_PRECONDITION')
})

test('a member whose disk is an outdated copy stops and reports why', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  await cluster.apply(leader, ['a', 'b'])
  await cluster.converged()
  const [id = ''] = others(cluster, leader.id)
  const { logStore } = cluster.node(id)
  const { term, commitIndex, lastIndex } = cluster.raft(id).stats()
  const copy = new MemoryLogStore()
  await copy.open()
  const entries = await logStore.read(1, lastIndex + 1)
  await copy.append({ entries, hardState: { term, vote: 0, commit: commitIndex } })
  await copy.close()
  await cluster.apply(leader, ['c', 'd'])
  await cluster.converged()
  await cluster.down(id)
  cluster.nodes.set(id, { ...cluster.node(id), logStore: copy })
  const restored = await cluster.up(id)
  const failure = Promise.withResolvers<Error>()
  restored.onFatal(failure.resolve)
  const { message } = await cluster.settled(failure.promise)
  t.regex(message, /last entry is \d+, but this member acknowledged \d+: its disk was restored/)
  t.is(await errorCodeOf(restored.readIndex()), 'STORAGE_CORRUPT')
  await cluster.apply(leader, ['e'])
})
