/** Staging of new voters, tested through the public API. */
import test from 'ava'
import {
  errorCodeOf,
  collect,
  runAndGetErrorCode,
  numberedCommands,
  others,
} from '../../testing/cluster-helpers.ts'
import { MemoryCluster } from '../../testing/memory-cluster.ts'
import type { Observation } from '../observability/observations.ts'

test('a staged server is promoted once it has caught up, and progress is observable', async (t) => {
  await using cluster = await MemoryCluster.start(3, {
    raft: { snapshotThreshold: 50, trailingEntries: 10 },
  })
  const leader = await cluster.leader()
  await cluster.apply(leader, numberedCommands(0, 200))
  await cluster.up('n4')
  const stop = new AbortController()
  const seen: Observation[] = []
  const reading = collect(leader.observe(['staging'], { signal: stop.signal }), seen)
  await cluster.settled(leader.addVoter('n4', 'at-n4', { staging: true }))
  const server = leader.configuration.servers.find(({ id }) => id === 'n4')
  t.is(server?.suffrage, 'voter')
  t.true(cluster.raft('n4').lastIndex >= 200)
  stop.abort()
  await reading
  const phases = seen.map((observation) =>
    observation.type === 'staging' ? observation.phase : '',
  )
  t.is(phases[0], 'started')
  t.true(phases.includes('caughtUpRound'))
  t.is(phases.at(-1), 'promoted')
})

test('under load, staging runs more rounds until one is short enough', async (t) => {
  await using cluster = await MemoryCluster.start(3, {
    raft: { snapshotThreshold: 50, trailingEntries: 10 },
  })
  const leader = await cluster.leader()
  await cluster.apply(leader, numberedCommands(0, 300))
  await cluster.up('n4')
  cluster.network.snapshotChunkMs = 20
  const stream = leader.observe(({ type }) => type === 'staging')
  const staged = leader.addVoter('n4', 'at-n4', { staging: true })
  const ended: string[] = []
  void errorCodeOf(staged).then((code) => ended.push(code))
  for (let next = 300; ended.length === 0; next += 1) {
    await cluster.apply(leader, numberedCommands(next, 1))
    await cluster.clock.advance(10)
  }
  t.true((await staged) > 0)
  await cluster.down(leader.id)
  const seen = await collect(stream, [])
  const last = seen.at(-1)
  t.true(last?.type === 'staging' && last.phase === 'promoted' && last.rounds >= 2)
})

test('an unresponsive server stays a learner, and staging reports the failure', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const stream = leader.observe(['staging'])
  const first = leader.addVoter('n9', 'nowhere', { staging: true })
  const second = errorCodeOf(leader.addVoter('n9', 'nowhere', { staging: true }))
  t.is(await second, 'FAILED_PRECONDITION')
  t.is(await runAndGetErrorCode(cluster, first), 'TIMED_OUT')
  const server = leader.configuration.servers.find(({ id }) => id === 'n9')
  t.is(server?.suffrage, 'learner')
  await cluster.settled(leader.removeServer('n9'))
  await cluster.down(leader.id)
  const last = (await collect(stream, [])).at(-1)
  t.true(last?.type === 'staging' && last.phase === 'abandoned' && last.error?.code === 'TIMED_OUT')
})

test('staging ends on loss of leadership, abort and shutdown', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const lost = errorCodeOf(leader.addVoter('n9', 'nowhere', { staging: true }))
  await cluster.clock.advance(300)
  await cluster.settled(leader.transferLeadership())
  t.is(await cluster.settled(lost), 'NOT_LEADER')
  const next = await cluster.leader()
  const stop = new AbortController()
  const aborted = errorCodeOf(
    next.addVoter('n9', 'nowhere', { staging: true, signal: stop.signal }),
  )
  await cluster.clock.advance(300)
  stop.abort()
  t.is(await aborted, 'ABORTED')
  const ended = errorCodeOf(next.addVoter('n9', 'nowhere', { staging: true }))
  await cluster.clock.advance(300)
  await cluster.down(next.id)
  t.is(await ended, 'SHUTTING_DOWN')
})

test('adding a voter that has not caught up requires force', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  t.is(await errorCodeOf(leader.addVoter('n4', 'at-n4')), 'FAILED_PRECONDITION')
  await cluster.settled(leader.addLearner('n4', 'at-n4'))
  await cluster.clock.advance(2000)
  t.is(
    await errorCodeOf(leader.addVoter('n4', 'at-n4')),
    'FAILED_PRECONDITION',
    'it has never responded',
  )
  await cluster.up('n4')
  await cluster.converged()
  await cluster.clock.advance(300)
  await cluster.settled(leader.addVoter('n4', 'at-n4'))
  t.is(leader.configuration.servers.at(-1)?.suffrage, 'voter')
  await cluster.settled(leader.addVoter('n5', 'at-n5', { force: true }))
  t.is(leader.configuration.servers.length, 5)
  await cluster.settled(leader.addVoter('n5', 'elsewhere'))
  t.is(
    leader.configuration.servers.at(-1)?.address,
    'elsewhere',
    'an existing voter should only have its address updated',
  )
})

test('a change with a stale prevIndex is rejected, with or without staging', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const [first = '', second = ''] = others(cluster, leader.id)
  const prevIndex = leader.configuration.index
  await cluster.settled(leader.demoteVoter(first, { prevIndex }))
  const later = [
    leader.removeServer(second, { prevIndex }),
    leader.addLearner('n4', 'at-n4', { prevIndex }),
    leader.addVoter(first, `at-${first}`, { prevIndex, force: true }),
    leader.addVoter(first, `at-${first}`, { prevIndex, staging: true }),
  ]
  for (const change of later) t.is(await errorCodeOf(change), 'FAILED_PRECONDITION')
  const { index } = leader.configuration
  t.is(await cluster.settled(leader.removeServer(first, { prevIndex: index })), index + 1)
})
