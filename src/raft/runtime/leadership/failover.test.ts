import test, { type ExecutionContext } from 'ava'
import { at } from '../../base/assert.ts'
import { seededRandom } from '../../base/random.ts'
import { MemoryLogStore } from '../../storage/memory-log-store.ts'
import { MemorySnapshotStore } from '../../storage/memory-snapshot-store.ts'
import { isConsistent, others } from '../../testing/cluster-helpers.ts'
import { MemoryCluster } from '../../testing/memory-cluster.ts'
import { SlowLogStore } from '../../testing/slow-log-store.ts'
import type { ServerId } from '../interfaces.ts'

const SEEDS = 12

interface Scenario {
  readonly voters?: number
  readonly latencyMs?: number
  readonly maxWriteMs?: number
  /** Simulated time within which a successor must have committed a write. */
  readonly withinMs: number
  /** Stops the leader. By default, all survivors see its connections close immediately. */
  readonly kill?: (cluster: MemoryCluster, leader: ServerId) => Promise<void>
}

/** Checks that the first election after the leader's death succeeds, and does so in time. */
async function checkFailover(t: ExecutionContext, scenario: Scenario): Promise<void> {
  const { voters = 3, latencyMs = 1, maxWriteMs = 2, withinMs } = scenario
  for (let seed = 1; seed <= SEEDS; seed += 1) {
    const random = seededRandom(seed)
    await using cluster = await MemoryCluster.start(voters, {
      seed: seed * 100,
      stores: (_id, clock) => ({
        logStore: new SlowLogStore({ disk: new MemoryLogStore(), clock, random }, maxWriteMs),
        snapshotStore: new MemorySnapshotStore(),
      }),
    })
    const { id, term } = await cluster.leader()
    await cluster.clock.advance(1000)
    cluster.network.latencyMs = latencyMs
    await (scenario.kill?.(cluster, id) ?? cluster.settled(cluster.down(id, { closed: true })))
    const startMs = cluster.clock.monotonicMs()
    const successor = await cluster.leader()
    await cluster.apply(successor, ['after'])
    const tookMs = cluster.clock.monotonicMs() - startMs
    t.true(tookMs < withinMs, `seed ${seed}: took ${tookMs} ms`)
    t.true(await isConsistent(cluster, ['after']))
    await cluster.clock.advance(3000)
    t.deepEqual([successor.role, successor.term], ['leader', term + 1], `seed ${seed}`)
  }
}

/** Commits an entry that the first survivor does not receive, and returns that survivor. */
async function leaveOneBehind(cluster: MemoryCluster, leader: ServerId): Promise<ServerId> {
  const behind = at(others(cluster, leader), 0)
  cluster.network.cutOneWay(leader, behind)
  await cluster.apply(cluster.raft(leader), ['before'])
  return behind
}

test('survivors that campaign at the same time do not split the vote', async (t) => {
  await checkFailover(t, { withinMs: 50 })
  await checkFailover(t, { voters: 5, withinMs: 50 })
  await checkFailover(t, { latencyMs: 40, withinMs: 450 })
})

test('a survivor does not depose the candidate that it voted for, on a slow disk', async (t) => {
  await checkFailover(t, { maxWriteMs: 100, withinMs: 600 })
})

test('a survivor with a shorter log does not delay the failover', async (t) => {
  const kill = async (cluster: MemoryCluster, leader: ServerId): Promise<void> => {
    await leaveOneBehind(cluster, leader)
    await cluster.settled(cluster.down(leader, { closed: true }))
  }
  await checkFailover(t, { kill, withinMs: 50 })
  await checkFailover(t, { kill, voters: 5, withinMs: 50 })
})

test('the failover completes once a survivor with a shorter log notices it late', async (t) => {
  const kill = async (cluster: MemoryCluster, leader: ServerId): Promise<void> => {
    const behind = await leaveOneBehind(cluster, leader)
    await cluster.settled(cluster.down(leader))
    cluster.network.closeLink(at(others(cluster, leader), 1), leader)
    await cluster.clock.advance(550)
    cluster.network.closeLink(behind, leader)
  }
  await checkFailover(t, { kill, withinMs: 60 })
})

test('a survivor whose link to the leader was relayed joins the failover', async (t) => {
  for (const relayed of [0, 1]) {
    const kill = async (cluster: MemoryCluster, leader: ServerId): Promise<void> => {
      await leaveOneBehind(cluster, leader)
      await cluster.settled(cluster.down(leader))
      await cluster.clock.advance(2)
      cluster.network.loseLink(at(others(cluster, leader), relayed), leader)
      cluster.network.closeLink(at(others(cluster, leader), 1 - relayed), leader)
    }
    await checkFailover(t, { kill, withinMs: 50 })
  }
})

test('losing the relay to a live leader does not cause an election', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const { id, term } = leader
  for (const follower of others(cluster, id)) cluster.network.loseLink(follower, id)
  await cluster.clock.advance(110)
  cluster.network.closeLink(at(others(cluster, id), 0), id)
  await cluster.clock.advance(3000)
  t.deepEqual([leader.role, leader.term], ['leader', term])
})

test('survivors that connect to each other late do not wait for the timeout', async (t) => {
  const kill = async (cluster: MemoryCluster, leader: ServerId): Promise<void> => {
    const survivors = others(cluster, leader)
    cluster.network.cut(survivors, survivors)
    await cluster.settled(cluster.down(leader, { closed: true }))
    await cluster.clock.advance(550)
    cluster.network.heal()
  }
  await checkFailover(t, { kill, withinMs: 300 })
})

test('connections to a live leader that close in turn do not cause an election', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const { term } = leader
  for (let round = 0; round < 40; round += 1) {
    cluster.network.closeLink(at(others(cluster, leader.id), round % 2), leader.id)
    await cluster.clock.advance(110 + 7 * round)
  }
  t.deepEqual([leader.role, leader.term], ['leader', term])
})
