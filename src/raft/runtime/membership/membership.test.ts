/* Adding, removing, promoting and demoting members. */
import test from 'ava'
import { at } from '../../base/assert.ts'
import { errorCodeOf, others } from '../../testing/cluster-helpers.ts'
import { MemoryCluster } from '../../testing/memory-cluster.ts'

test('an empty learner joins and is promoted, demoted and removed', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  await cluster.apply(leader, ['a'])
  const learner = await cluster.up('n4')
  t.is(learner.configuration.servers.length, 0)
  await cluster.settled(leader.addLearner('n4', 'at-n4'))
  await cluster.converged()
  t.deepEqual(cluster.commands('n4'), ['a'])
  t.is(learner.leader, leader.id)
  const suffrage = (): string | undefined =>
    learner.configuration.servers.find(({ id }) => id === 'n4')?.suffrage
  t.is(suffrage(), 'learner')
  await cluster.until(
    () => leader.progressOf('n4')?.behind === 0,
    'the leader to see that n4 has caught up',
  )
  t.true(leader.progressOf('n4')?.recentActive)
  await cluster.settled(leader.addVoter('n4', 'at-n4-new'))
  await cluster.converged()
  t.is(suffrage(), 'voter')
  t.like(learner.configuration.servers.at(-1), { id: 'n4', address: 'at-n4-new' })
  await cluster.settled(leader.demoteVoter('n4'))
  await cluster.converged()
  t.is(suffrage(), 'learner')
  await cluster.settled(leader.removeServer('n4'))
  await cluster.until(() => suffrage() === undefined, 'n4 to learn of its removal')
  const { term } = leader
  await cluster.clock.advance(20_000)
  t.is(learner.role, 'follower', 'a non-member should never campaign')
  t.is(leader.term, term)
  t.is(leader.configuration.servers.length, 3)
})

test('membership changes are validated and made one at a time', async (t) => {
  await using cluster = await MemoryCluster.start(1)
  const leader = await cluster.leader()
  t.is(await errorCodeOf(leader.removeServer('n1')), 'FAILED_PRECONDITION')
  t.is(await errorCodeOf(leader.demoteVoter('n1')), 'FAILED_PRECONDITION')
  t.is(await errorCodeOf(leader.removeServer('n9')), 'NOT_FOUND')
  t.is(await errorCodeOf(leader.addLearner('n1', 'x')), 'FAILED_PRECONDITION')
  const first = leader.addLearner('n2', 'at-n2')
  const second = errorCodeOf(leader.addLearner('n3', 'at-n3'))
  t.is(await cluster.settled(second), 'FAILED_PRECONDITION')
  await cluster.settled(first)
  t.deepEqual(
    leader.configuration.servers.map(({ id }) => id),
    ['n1', 'n2'],
  )
})

test('two voters are swapped in one change through joint consensus', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  await cluster.up('n4')
  await cluster.settled(leader.addLearner('n4', 'at-n4'))
  const removed = at(others(cluster, leader.id), 0)
  await cluster.settled(
    leader.changeMembership([
      { type: 'addVoter', id: 'n4', address: 'at-n4' },
      { type: 'removeServer', id: removed },
    ]),
  )
  t.false(leader.configuration.joint)
  const voters = leader.configuration.servers.filter(({ suffrage }) => suffrage === 'voter')
  t.deepEqual(voters.map(({ id }) => id).includes('n4'), true)
  t.is(voters.length, 3)
  await cluster.down(removed)
  await cluster.apply(leader, ['a'])
  await cluster.converged()
  t.deepEqual(cluster.commands('n4'), ['a'])
})

test('a leader that removes itself steps down and is replaced', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  await cluster.settled(leader.removeServer(leader.id))
  const remaining = others(cluster, leader.id)
  const next = await cluster.leader(remaining)
  await cluster.apply(next, ['a'])
  t.not(leader.role, 'leader')
  t.deepEqual(
    next.configuration.servers.map(({ id }) => id),
    remaining,
  )
})

test('the configuration is built once for each change', async (t) => {
  await using cluster = await MemoryCluster.start(1)
  const leader = await cluster.leader()
  const before = leader.configuration
  t.is(leader.configuration, before)
  await cluster.settled(leader.addLearner('n2', 'at-n2'))
  t.is(before.servers.length, 1)
  t.is(leader.configuration.servers.length, 2)
})
