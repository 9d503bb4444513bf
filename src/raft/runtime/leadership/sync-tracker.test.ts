import test from 'ava'
import { at } from '../../base/assert.ts'
import { memberNumber } from '../membership/member-numbers.ts'
import { EMPTY_CONFIGURATION } from '../../storage/empty-log.ts'
import { MemoryCluster } from '../../testing/memory-cluster.ts'
import { SimulatedClock } from '../in-memory/simulated-clock.ts'
import { follower, numberedCommands, others } from '../../testing/cluster-helpers.ts'
import { Members } from '../membership/members.ts'
import { Membership } from '../membership/membership.ts'
import type { Line } from '../interfaces.ts'
import { lastLedMs } from './last-led.ts'
import { UNCONFIRMED_MS } from './sync-tracker.ts'

const OUTAGE_MS = 2 * UNCONFIRMED_MS

/** Returns the age in whole seconds, which hides the interval between heartbeats. */
function ageOf(cluster: MemoryCluster, id: string): number | 'current' | 'unknown' {
  const { isCurrent, ageMs } = cluster.raft(id).syncStatus
  if (isCurrent) return 'current'
  return ageMs === undefined ? 'unknown' : Math.floor(ageMs / 1_000)
}

test('the age counts from the cut, not from the moment it was noticed', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  await cluster.clock.advance(OUTAGE_MS)
  const ages = () => cluster.running.map(({ id }) => ageOf(cluster, id))
  t.deepEqual(ages(), ['current', 'current', 'current'])
  const [one = '', two = ''] = others(cluster, leader.id)
  cluster.network.cut([one], [leader.id, two])
  await cluster.clock.advance(OUTAGE_MS)
  t.deepEqual([ageOf(cluster, one), ageOf(cluster, leader.id)], [20, 'current'])
  cluster.network.cut([two], [leader.id])
  await cluster.clock.advance(OUTAGE_MS)
  t.deepEqual(
    [one, two, leader.id].map((id) => ageOf(cluster, id)),
    [40, 20, 20],
  )
  cluster.network.heal()
  await cluster.leader()
  await cluster.converged()
  t.deepEqual(ages(), ['current', 'current', 'current'])
})

test('the age is unknown after a restart without a leader', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const { id } = follower(cluster, await cluster.leader())
  cluster.network.cut([id], others(cluster, id))
  await cluster.down(id)
  await cluster.settled(cluster.up(id))
  await cluster.clock.advance(OUTAGE_MS)
  t.is(ageOf(cluster, id), 'unknown')
})

for (const [source, trailingEntries] of [
  ['the log', 1_000],
  ['a snapshot', 0],
] as const) {
  test(`a member that catches up from ${source} keeps its age until it is done`, async (t) => {
    const raft = { trailingEntries, messageBytes: 64 }
    await using cluster = await MemoryCluster.start(3, { raft })
    const leader = await cluster.leader()
    await cluster.clock.advance(OUTAGE_MS)
    const behind = follower(cluster, leader)
    cluster.network.cut([behind.id], others(cluster, behind.id))
    const cutMs = cluster.clock.monotonicMs()
    await cluster.apply(leader, numberedCommands(0, 100))
    await cluster.settled(leader.snapshot())
    await cluster.clock.advance(OUTAGE_MS)
    cluster.network.heal()
    cluster.network.snapshotChunkMs = 3 * UNCONFIRMED_MS
    cluster.network.drop((_from, to, message) => {
      const isLater = message.type === 'app' && message.index > 50 && message.entries.length > 0
      return trailingEntries > 0 && to === behind.id && isLater
    })
    await cluster.clock.advance(2 * UNCONFIRMED_MS)
    t.is(behind.leader, leader.id)
    t.is(ageOf(cluster, behind.id), Math.floor((cluster.clock.monotonicMs() - cutMs) / 1_000))
    cluster.network.heal()
    cluster.network.snapshotChunkMs = 0
    await cluster.converged()
    t.is(ageOf(cluster, behind.id), 'current')
  })
}

test('a follower stays current while entries are being committed', async (t) => {
  await using cluster = await MemoryCluster.start(3)
  const leader = await cluster.leader()
  const id = at(others(cluster, leader.id), 0)
  await cluster.converged()
  const seen = new Set<unknown>()
  const writes = numberedCommands(0, 50).map((text) => leader.apply(Buffer.from(text)))
  await cluster.until(() => {
    seen.add(ageOf(cluster, id))
    return cluster.commands(id).length === writes.length
  }, 'the entries')
  await cluster.settled(Promise.all(writes))
  t.deepEqual([...seen], ['current'])
})

test('traffic on a monitored link counts as contact until a heartbeat is overdue', async (t) => {
  const clock = new SimulatedClock()
  const startMs = clock.monotonicMs()
  await clock.advance(60_000)
  const members = new Members('self', Membership.none)
  const conf = { ...EMPTY_CONFIGURATION, voters: [memberNumber('self')] }
  members.change(conf, [{ id: 'self', address: '' }], 1)
  const ledForMs = (watched: NonNullable<Line['watched']>): number => {
    const transport = { line: () => ({ lateMs: 0, beatMs: 0, watched }) }
    const contacts = { lastMs: () => startMs }
    return lastLedMs({ clock, members, transport, contacts }, 'leader') - startMs
  }
  t.is(ledForMs({ beatMs: 20_000, silentMs: 50_000 }), 10_000)
  t.is(ledForMs({ beatMs: 20_000, silentMs: 0 }), 20_000)
  t.is(ledForMs({ beatMs: 100_000, silentMs: 1_500, totalSilentMs: 25_000 }), 35_000)
})
