/** Timeouts on slow, lossy and metered links. */
import test from 'ava'
import { seededRandom } from '../base/random.ts'
import { peerIds, normalEntry, SAFE, TestGroup, TestMember } from '../testing/test-member.ts'
import type { PeerId } from './log/entry.ts'
import type { Message } from './message.ts'
import type { PeerTiming } from './peer-timing.ts'

const TICKS_PER_SECOND = 10
/** One-way satellite delay, and TCP's delays for successive retransmissions, in ticks. */
const DELAY = 3
const RETRANSMIT_DELAYS = [9, 10, 20, 40, 80]
const LOSS = 0.05
/** Ten round trips, as computed by `mesh/links/rtt-estimator.ts`. */
const SATELLITE = { extraDelayTicks: 50, idleHeartbeatTicks: 0 }

/** Three members connected by ordered links, so a lost packet delays everything behind it. */
class SatelliteCluster {
  readonly #random = seededRandom(7)
  readonly #inFlight: { readonly at: number; readonly message: Message }[] = []
  readonly #arrivals = new Map<string, number>()
  readonly members = peerIds(3).map(
    (id) => new TestMember(id, { voters: peerIds(3) }, { ...SAFE, heartbeatTicks: 2 }),
  )
  now = 0

  tick(): void {
    this.now += 1
    for (const member of this.members) member.tick()
    const arrived = this.#inFlight.filter(({ at }) => at <= this.now)
    for (const packet of arrived) this.#inFlight.splice(this.#inFlight.indexOf(packet), 1)
    for (const { message } of arrived) this.members[message.to - 1]?.core.step(message)
    for (const message of this.members.flatMap((member) => member.drain())) this.#send(message)
  }

  #send(message: Message): void {
    const link = `${message.from}-${message.to}`
    let at = this.now + DELAY
    for (const delay of RETRANSMIT_DELAYS) {
      if (this.#random.integer(100) >= 100 * LOSS) break
      at += delay
    }
    at = Math.max(at, this.#arrivals.get(link) ?? 0)
    this.#arrivals.set(link, at)
    this.#inFlight.push({ at, message })
  }

  get leader(): TestMember | undefined {
    return this.members.find(({ role }) => role === 'leader')
  }
}

/**
 * Runs for ten minutes after the first election. Returns the number of term changes, and how many
 * of 30 writes were committed.
 */
function runTenMinutes(extendTimeouts: boolean): {
  readonly changes: number
  readonly written: number
} {
  const cluster = new SatelliteCluster()
  const peerTimings = new Map(peerIds(3).map((id) => [id, SATELLITE]))
  if (extendTimeouts) for (const { core } of cluster.members) core.setPeerTimings(peerTimings)
  while (cluster.leader === undefined && cluster.now < 3_000) cluster.tick()
  const term = cluster.leader?.term ?? 0
  for (let second = 0; second < 600; second += 1) {
    if (second % 20 === 0) cluster.leader?.core.propose([normalEntry(`write ${second}`)])
    for (let tick = 0; tick < TICKS_PER_SECOND; tick += 1) cluster.tick()
  }
  const lastTerm = Math.max(...cluster.members.map((member) => member.term))
  const written = cluster.members[0]?.applied.filter(({ data }) => data.length > 0).length ?? 0
  return { changes: lastTerm - term, written }
}

test('three satellite-linked sites keep their leader and commit every write', (t) => {
  t.deepEqual(runTenMinutes(true), { changes: 0, written: 30 })
  t.true(runTenMinutes(false).changes > 0, 'without extended timeouts the leader should change')
})

test('on a metered link, idle heartbeats are rare but writes are sent immediately', (t) => {
  const group = TestGroup.of(3, SAFE)
  const peerTimings = new Map([[3, { extraDelayTicks: 0, idleHeartbeatTicks: 60 }]])
  const toAll = new Map(
    peerIds(3).map((id) => [id, { extraDelayTicks: 0, idleHeartbeatTicks: 60 }]),
  )
  for (const [id, { core }] of group.members) core.setPeerTimings(id === 3 ? toAll : peerTimings)
  const leader = group.elect(1)
  const heartbeats: number[] = []
  group.shouldDrop = ({ type, to }) => {
    if (type === 'heartbeat') heartbeats.push(to)
    return false
  }
  group.tick(600)
  t.is(heartbeats.filter((to) => to === 3).length, 10)
  t.is(heartbeats.filter((to) => to === 2).length, 600)
  t.deepEqual(group.leaders(), [1], 'the silence should not trigger an election')
  leader.core.propose([normalEntry('now')])
  group.settle()
  t.is(group.member(3).applied.length, 2)
})

test('an isolated leader steps down once the extended timeout for its slow links expires', (t) => {
  const group = TestGroup.of(3, SAFE)
  const leader = group.elect(1)
  leader.core.setPeerTimings(new Map([[2, SATELLITE]]))
  group.isolate(1)
  group.tick(50)
  t.is(leader.role, 'leader')
  group.tick(30)
  t.is(leader.role, 'follower')
})

/**
 * Marks all links as monitored. Links between the `silent` members and the rest have carried no
 * traffic for `silentTicks`.
 */
function monitorLinks(group: TestGroup, silent: readonly PeerId[] = [], silentTicks = 0): void {
  for (const [id, { core }] of group.members) {
    const isPartitioned = (peer: PeerId): boolean => silent.includes(id) !== silent.includes(peer)
    const buildTiming = (peer: PeerId): PeerTiming => {
      const watched = {
        idleHeartbeatTicks: 200,
        silentTicks: isPartitioned(peer) ? silentTicks : 0,
      }
      return { extraDelayTicks: 0, idleHeartbeatTicks: 200, watched }
    }
    core.setPeerTimings(new Map([...group.members.keys()].map((peer) => [peer, buildTiming(peer)])))
  }
}

test('on monitored links, an idle leader and its followers skip most ticks', (t) => {
  const group = TestGroup.of(3, SAFE)
  monitorLinks(group)
  const leader = group.elect(1)
  let heartbeats = 0
  let wakeups = 0
  group.shouldDrop = ({ type }) => {
    if (type === 'heartbeat') heartbeats += 1
    return false
  }
  for (let tick = 0; tick < 600; tick += 1) {
    for (const { core } of group.members.values()) {
      const idleTicks = core.idleTicks
      if (idleTicks > 0) core.skipTicks(1)
      else {
        core.tick()
        wakeups += 1
      }
    }
    group.settle()
  }
  t.is(heartbeats, 2 * 3, 'each follower should still get a heartbeat every 20 seconds')
  t.true(wakeups < (3 * 600) / 8, `they woke up ${wakeups} times in 600 ticks`)
  t.deepEqual(group.leaders(), [1])
  leader.core.propose([normalEntry('now')])
  group.settle()
  t.is(group.member(3).applied.length, 2)
})

/**
 * Runs a group whose links are all idle for 2,000 ticks, and returns what happened at which tick.
 * From tick 700, the followers no longer answer, although their links stay alive.
 */
function runOnIdleLinks(skipsTicks: boolean) {
  const group = TestGroup.of(3, { ...SAFE, heartbeatTicks: 2 })
  const watched = { idleHeartbeatTicks: 200, silentTicks: 0, isIdle: true }
  const timing = { extraDelayTicks: 0, idleHeartbeatTicks: 200, watched }
  const leader = group.elect(1)
  leader.core.setPeerTimings(new Map(peerIds(3).map((id) => [id, timing])))
  const events: string[] = []
  let wakeups = 0
  let now = 0
  group.shouldDrop = ({ type, from, to }) => {
    if (from === 1) events.push(`${now} ${type} to ${to}`)
    return now >= 700
  }
  while (leader.role === 'leader' && now < 2_000) {
    const ticks = skipsTicks ? leader.core.idleTicks : 0
    leader.core.skipTicks(ticks)
    leader.core.tick()
    now += ticks + 1
    if (now < 700) wakeups += 1
    group.settle()
  }
  return { events, wakeups, steppedDownAt: now }
}

test('on idle links, a leader wakes only for heartbeats and behaves as if it saw every tick', (t) => {
  const { wakeups, ...skipping } = runOnIdleLinks(true)
  t.like(runOnIdleLinks(false), skipping)
  t.is(wakeups, 3)
  t.deepEqual(skipping.events.slice(0, 3), [
    '200 heartbeat to 2',
    '200 heartbeat to 3',
    '400 heartbeat to 2',
  ])
  t.is(
    skipping.steppedDownAt,
    1_020,
    'two missed heartbeats and an election timeout after tick 600',
  )
})

test('members that caught up at different times get their idle heartbeats in one round', (t) => {
  const group = TestGroup.of(3, SAFE)
  monitorLinks(group)
  const leader = group.elect(1)
  group.isolate(3)
  leader.core.propose([normalEntry('late for member 3')])
  group.tick(70)
  group.heal()
  group.tick(10)
  const rounds = Array.from({ length: 400 }, () => {
    for (const member of group.members.values()) member.tick()
    return group.settle().filter(({ type }) => type === 'heartbeat').length
  })
  t.deepEqual(rounds.filter(Boolean), [2, 2])
})

test('a follower with an idle link to the leader waits only for the next heartbeat', (t) => {
  const group = TestGroup.of(3, SAFE)
  group.elect(1)
  const { core } = group.member(2)
  const setLink = (link: { isIdle: boolean; silentTicks: number }): void => {
    const watched = { idleHeartbeatTicks: 200, ...link }
    core.setPeerTimings(new Map([[1, { extraDelayTicks: 0, idleHeartbeatTicks: 200, watched }]]))
  }
  setLink({ isIdle: true, silentTicks: 0 })
  t.true(core.idleTicks > 400)
  core.skipTicks(100)
  setLink({ isIdle: false, silentTicks: 9 })
  t.true(core.idleTicks <= 10, 'it times out within two election timeouts of silence')
})

test('a leader whose monitored links go silent steps down and is replaced on time', (t) => {
  const group = TestGroup.of(3, SAFE)
  monitorLinks(group)
  const leader = group.elect(1)
  group.tick(100)
  group.isolate(1)
  for (let silent = 1; silent <= 20; silent += 1) {
    monitorLinks(group, [1], silent)
    group.tick()
  }
  t.is(leader.role, 'follower')
  t.is(group.leaders().length, 1, 'a new leader should emerge within two election timeouts')
})

test('a member whose campaign fails learns the current leader immediately', (t) => {
  const group = TestGroup.of(3, SAFE)
  monitorLinks(group)
  group.elect(1)
  group.member(2).core.campaign()
  group.settle()
  t.deepEqual(group.leaders(), [1])
  t.is(group.member(2).core.status().lead, 1)
})
