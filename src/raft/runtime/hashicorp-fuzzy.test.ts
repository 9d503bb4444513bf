/*
 * The behaviours in hashicorp/raft's `integ_test.go` and `fuzzy/`. See
 * hashicorp-behaviours.test.ts.
 */
import test from 'ava'
import { at } from '../base/assert.ts'
import { seededRandom } from '../base/random.ts'
import {
  SMALL_SNAPSHOTS as small,
  isConsistent,
  numberedCommands,
  others,
  writeAll,
} from '../testing/cluster-helpers.ts'
import { MemoryCluster } from '../testing/memory-cluster.ts'

test('fuzzy: the leader and other members are partitioned repeatedly', async (t) => {
  await using cluster = await MemoryCluster.start(5, { seed: 11 })
  const random = seededRandom(5)
  const acknowledged: string[] = []
  for (let round = 0; round < 10; round += 1) {
    const leader = await cluster.leader()
    const followers = others(cluster, leader.id)
    const isolated = [leader.id, ...followers.slice(0, random.integer(2))]
    writeAll(leader, numberedCommands(round * 100, 20), acknowledged)
    await cluster.clock.advance(random.integer(5))
    cluster.network.cut(
      isolated,
      others(cluster, '').filter((id) => !isolated.includes(id)),
    )
    const next = await cluster.leader(others(cluster, '').filter((id) => !isolated.includes(id)))
    writeAll(next, numberedCommands(round * 100 + 50, 20), acknowledged)
    await cluster.clock.advance(random.integer(2000))
    cluster.network.heal()
  }
  await cluster.clock.advance(30_000)
  t.true(await isConsistent(cluster, acknowledged))
  t.true(acknowledged.length >= 200)
})

test('fuzzy: a group grows from three to five and shrinks again without its leader', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const acknowledged: string[] = []
  const leader = await cluster.leader()
  writeAll(leader, numberedCommands(0, 50), acknowledged)
  for (const id of ['n4', 'n5']) {
    await cluster.up(id)
    await cluster.settled(leader.addVoter(id, `at-${id}`, { staging: true }))
    writeAll(leader, numberedCommands(leader.lastIndex * 10, 50), acknowledged)
  }
  t.true(await isConsistent(cluster, acknowledged))
  await cluster.settled(leader.removeServer(leader.id))
  const next = await cluster.leader(others(cluster, leader.id))
  await cluster.down(leader.id)
  const removed = at(
    others(cluster, next.id).filter((id) => id !== leader.id),
    0,
  )
  await cluster.settled(next.removeServer(removed))
  await cluster.down(removed)
  writeAll(next, numberedCommands(9000, 50), acknowledged)
  await cluster.clock.advance(25_000)
  t.true(await isConsistent(cluster, acknowledged))
  t.is(next.configuration.servers.length, 3)
})

test('fuzzy: a member removed while partitioned does not disrupt the cluster later', async (t) => {
  await using cluster = await MemoryCluster.start(5)
  const leader = await cluster.leader()
  const removed = at(others(cluster, leader.id), 1)
  cluster.network.cut([removed], others(cluster, removed))
  await cluster.settled(leader.removeServer(removed))
  await cluster.apply(leader, numberedCommands(0, 20))
  const { term } = leader
  cluster.network.heal()
  await cluster.clock.advance(30_000)
  t.is(leader.term, term)
  await cluster.down(removed)
  t.true(await isConsistent(cluster, numberedCommands(0, 20)))
})

for (const [kind, type] of [
  ['requests', 'vote'],
  ['responses', 'voteResp'],
] as const) {
  test(`fuzzy: slow vote ${kind} only delay an election`, async (t) => {
    await using cluster = await MemoryCluster.start(5)
    const random = seededRandom(3)
    const leader = await cluster.leader()
    await cluster.apply(leader, ['a'])
    cluster.network.drop((_from, _to, message) => message.type === type && random.integer(3) > 0)
    await cluster.down(leader.id)
    await cluster.apply(await cluster.leader(), ['b'])
    t.true(await isConsistent(cluster, ['a', 'b']))
  })
}

test('integ: a rolling restart under load loses nothing', async (t) => {
  await using cluster = await MemoryCluster.start(3, { raft: small })
  const acknowledged: string[] = []
  for (const [turn, id] of [...cluster.nodes.keys(), 'n1', 'n2'].entries()) {
    const leader = await cluster.leader()
    writeAll(leader, numberedCommands(turn * 100, 80), acknowledged)
    await cluster.clock.advance(3)
    await cluster.down(id)
    const next = await cluster.leader()
    writeAll(next, numberedCommands(turn * 100 + 80, 20), acknowledged)
    await cluster.clock.advance(500)
    await cluster.up(id)
  }
  await cluster.clock.advance(25_000)
  t.true(await isConsistent(cluster, acknowledged))
  t.true(acknowledged.length > 300)
})
