/* Submitting commands on any member, and validation before they enter the log. */
import test from 'ava'
import { at } from '../../base/assert.ts'
import { isRaftError } from '../../base/errors.ts'
import { silentLogger, type Logger } from '../../base/log.ts'
import {
  bytes,
  errorCodeOf,
  runAndGetErrorCode,
  follower,
  others,
} from '../../testing/cluster-helpers.ts'
import { JsonMachine } from '../in-memory/json-machine.ts'
import { MemoryCluster } from '../../testing/memory-cluster.ts'
import { MemoryLogStore } from '../../storage/memory-log-store.ts'
import { MemorySnapshotStore } from '../../storage/memory-snapshot-store.ts'
import { Raft } from '../raft.ts'

test('a command that is not a Uint8Array is rejected and changes nothing', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const { lastIndex } = leader
  const invalidCommands: unknown[] = [
    'text',
    { add: 1 },
    [1, 2],
    7,
    undefined,
    null,
    new Uint16Array(4),
    new ArrayBuffer(4),
  ]
  for (const command of invalidCommands) {
    t.is(await errorCodeOf(leader.apply(command as Uint8Array)), 'INVALID_ARGUMENT')
    t.is(await errorCodeOf(leader.submit(command as Uint8Array)), 'INVALID_ARGUMENT')
    t.is(
      await errorCodeOf(leader.applyBatch([bytes('good'), command as Uint8Array])),
      'INVALID_ARGUMENT',
    )
  }
  await cluster.clock.advance(500)
  t.is(leader.lastIndex, lastIndex)
  t.is((await cluster.settled(leader.apply(Buffer.from('a')))).response, 1)
})

test('every member accepts commands and responds from its own state machine', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const [followerA, followerB] = others(cluster, leader.id).map((id) => cluster.raft(id))
  const first = await cluster.settled(
    at([followerA], 0)?.submit(bytes('a')) ?? Promise.reject(new Error()),
  )
  t.is(first.response, 1)
  t.is(first.term, leader.term)
  const all = [leader, followerA, followerB].flatMap((raft) =>
    raft === undefined ? [] : [raft.submit(bytes('b'))],
  )
  const results = await cluster.settled(Promise.all(all))
  t.deepEqual(new Set(results.map(({ response }) => response)), new Set([2, 3, 4]))
  await cluster.converged()
  for (const id of cluster.nodes.keys()) t.deepEqual(cluster.commands(id), ['a', 'b', 'b', 'b'])
})

test('a submitted command waits for a leader, and has no effect if none is elected', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const member = follower(cluster, leader)
  await cluster.down(leader.id)
  t.is((await cluster.settled(member.submit(bytes('a')))).response, 1)
  const [last] = others(cluster, member.id).filter((id) => id !== leader.id)
  await cluster.down(last ?? '')
  await cluster.clock.advance(5000)
  t.is(
    await runAndGetErrorCode(cluster, member.submit(bytes('b'), { timeoutMs: 3000 })),
    'UNAVAILABLE',
  )
  t.deepEqual(cluster.commands(member.id), ['a'])
})

test('a NOT_LEADER error includes the leader and its address', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const error = await t.throwsAsync(follower(cluster, leader).apply(bytes('a')))
  t.true(isRaftError(error, 'NOT_LEADER'))
  t.deepEqual(isRaftError(error) ? error.leader : undefined, {
    id: leader.id,
    address: `at-${leader.id}`,
  })
})

test('on shutdown, a leader transfers to a live voter, and the last one does not wait', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  for (const expected of ['follower', 'follower', 'leader']) {
    const leader = await cluster.leader()
    const startMs = cluster.clock.monotonicMs()
    const stopped = cluster.settled(leader.shutdown({ transfer: true }))
    if (expected === 'follower') await cluster.until(() => leader.role === expected, 'the transfer')
    await stopped
    t.true(
      cluster.clock.monotonicMs() - startMs < 500,
      `${cluster.clock.monotonicMs() - startMs} ms`,
    )
    await cluster.down(leader.id, { closed: true })
    await cluster.clock.advance(10)
    if (cluster.running.length === 1) break
  }
  const [last] = cluster.running
  t.is(last?.role, 'leader')
  const startMs = cluster.clock.monotonicMs()
  if (last !== undefined) await cluster.settled(last.shutdown({ transfer: true }))
  t.true(cluster.clock.monotonicMs() - startMs < 500)
})

test('a JsonMachine applies commands, rejects invalid JSON and restores a snapshot', async (t) => {
  await using cluster = new MemoryCluster()
  const { clock } = cluster
  const stores = { logStore: new MemoryLogStore(), snapshotStore: new MemorySnapshotStore() }
  const newMachine = (): JsonMachine<{ value: number }, number, number> =>
    new JsonMachine({ value: 0 }, (state, add) => (state.value += add))
  await Raft.bootstrap(stores, [{ id: 'a', address: 'at-a', suffrage: 'voter' }])
  const logged: string[] = []
  const record = (fields: object): void => void logged.push(String(Object.entries(fields)[0]))
  const log: Logger = { ...silentLogger, debug: record }
  const open = (
    stateMachine: JsonMachine<{ value: number }, number, number>,
  ): Promise<Raft<number>> =>
    Raft.open(
      { ...stores, clock, log, stateMachine, transport: cluster.network.transport('a') },
      { id: 'a', address: 'at-a' },
    )
  const machine = newMachine()
  const raft = await cluster.settled(open(machine))
  t.is((await cluster.settled(raft.submit(machine.encode(2)))).response, 2)
  t.true(logged.includes('event,electionStarted'), logged.join(' '))
  t.is(await errorCodeOf(raft.apply(bytes('{'))), 'INVALID_ARGUMENT')
  t.throws(() => machine.encode(undefined as never), { code: 'INVALID_ARGUMENT' })
  await cluster.settled(raft.snapshot())
  t.is((await cluster.settled(raft.submit(machine.encode(3)))).response, 5)
  await cluster.settled(raft.shutdown())
  const second = newMachine()
  const restarted = await cluster.settled(open(second))
  await cluster.until(() => second.state.value === 5, 'the state to be restored')
  await cluster.settled(restarted.shutdown())
})
