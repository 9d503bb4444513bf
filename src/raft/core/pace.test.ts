/** Timeouts on slow, lossy and metered links. */
import test from 'ava'
import { seededRandom } from '../base/random.ts'
import { firstPeers, normal, SAFE, TestGroup, TestMember } from '../testing/test-member.ts'
import type { PeerId } from './log/entry.ts'
import type { Message } from './message.ts'
import type { Pace } from './pace.ts'

const TICKS_PER_SECOND = 10
/** One-way satellite delay, and TCP's delays for successive retransmissions, in ticks. */
const DELAY = 3
const RETRANSMIT_DELAYS = [9, 10, 20, 40, 80]
const LOSS = 0.05
/** Ten round trips, as computed by `mesh/links/rtt-estimator.ts`. */
const SATELLITE = { lateTicks: 50, beatTicks: 0 }

/** Three members connected by ordered links, so a lost packet delays everything behind it. */
class SatelliteCluster {
  readonly #random = seededRandom(7)
  readonly #inFlight: { readonly at: number; readonly message: Message }[] = []
  readonly #arrivals = new Map<string, number>()
  readonly members = firstPeers(3).map(
    (id) => new TestMember(id, { voters: firstPeers(3) }, { ...SAFE, heartbeatTicks: 2 }),
  )
  now = 0

  tick(): void {
    this.now += 1
    for (const member of this.members) member.tick()
    const due = this.#inFlight.filter(({ at }) => at <= this.now)
    for (const packet of due) this.#inFlight.splice(this.#inFlight.indexOf(packet), 1)
    for (const { message } of due) this.members[message.to - 1]?.core.step(message)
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
function runTenMinutes(isPaced: boolean): { readonly changes: number; readonly written: number } {
  const sites = new SatelliteCluster()
  const paces = new Map(firstPeers(3).map((id) => [id, SATELLITE]))
  if (isPaced) for (const { core } of sites.members) core.setPaces(paces)
  while (sites.leader === undefined && sites.now < 3_000) sites.tick()
  const term = sites.leader?.term ?? 0
  for (let second = 0; second < 600; second += 1) {
    if (second % 20 === 0) sites.leader?.core.propose([normal(`write ${second}`)])
    for (let tick = 0; tick < TICKS_PER_SECOND; tick += 1) sites.tick()
  }
  const last = Math.max(...sites.members.map((member) => member.term))
  const written = sites.members[0]?.applied.filter(({ data }) => data.length > 0).length ?? 0
  return { changes: last - term, written }
}

test('three satellite-linked sites keep their leader and commit every write', (t) => {
  t.deepEqual(runTenMinutes(true), { changes: 0, written: 30 })
  t.true(runTenMinutes(false).changes > 0, 'without extended timeouts the leader should change')
})

test('on a metered link, idle heartbeats are rare but writes are sent immediately', (t) => {
  const group = TestGroup.of(3, SAFE)
  const paces = new Map([[3, { lateTicks: 0, beatTicks: 60 }]])
  const toAll = new Map(firstPeers(3).map((id) => [id, { lateTicks: 0, beatTicks: 60 }]))
  for (const [id, { core }] of group.members) core.setPaces(id === 3 ? toAll : paces)
  const leader = group.elect(1)
  const beats: number[] = []
  group.lost = ({ type, to }) => {
    if (type === 'heartbeat') beats.push(to)
    return false
  }
  group.tick(600)
  t.is(beats.filter((to) => to === 3).length, 10)
  t.is(beats.filter((to) => to === 2).length, 600)
  t.deepEqual(group.leaders(), [1], 'the silence should not trigger an election')
  leader.core.propose([normal('now')])
  group.settle()
  t.is(group.member(3).applied.length, 2)
})

test('an isolated leader steps down once the extended timeout for its slow links expires', (t) => {
  const group = TestGroup.of(3, SAFE)
  const leader = group.elect(1)
  leader.core.setPaces(new Map([[2, SATELLITE]]))
  group.isolate(1)
  group.tick(50)
  t.is(leader.role, 'leader')
  group.tick(30)
  t.is(leader.role, 'follower')
})

/** Marks all links as monitored. Those to `silent` members have been quiet for `silentTicks`. */
function watch(group: TestGroup, silent: readonly PeerId[] = [], silentTicks = 0): void {
  for (const [id, { core }] of group.members) {
    const isCut = (peer: PeerId): boolean => silent.includes(id) !== silent.includes(peer)
    const paceOf = (peer: PeerId): Pace => {
      const watched = { beatTicks: 200, silentTicks: isCut(peer) ? silentTicks : 0 }
      return { lateTicks: 0, beatTicks: 200, watched }
    }
    core.setPaces(new Map([...group.members.keys()].map((peer) => [peer, paceOf(peer)])))
  }
}

test('on monitored links, an idle leader and its followers skip most ticks', (t) => {
  const group = TestGroup.of(3, SAFE)
  watch(group)
  const leader = group.elect(1)
  let beats = 0
  let wakes = 0
  group.lost = ({ type }) => {
    if (type === 'heartbeat') beats += 1
    return false
  }
  for (let tick = 0; tick < 600; tick += 1) {
    for (const { core } of group.members.values()) {
      const idleTicks = core.idleTicks
      if (idleTicks > 0) core.skipTicks(1)
      else {
        core.tick()
        wakes += 1
      }
    }
    group.settle()
  }
  t.is(beats, 2 * 3, 'each follower should still get a heartbeat every 20 seconds')
  t.true(wakes < (3 * 600) / 8, `they woke up ${wakes} times in 600 ticks`)
  t.deepEqual(group.leaders(), [1])
  leader.core.propose([normal('now')])
  group.settle()
  t.is(group.member(3).applied.length, 2)
})

test('a leader whose monitored links go silent steps down and is replaced on time', (t) => {
  const group = TestGroup.of(3, SAFE)
  watch(group)
  const leader = group.elect(1)
  group.tick(100)
  group.isolate(1)
  for (let silent = 1; silent <= 20; silent += 1) {
    watch(group, [1], silent)
    group.tick()
  }
  t.is(leader.role, 'follower')
  t.is(group.leaders().length, 1, 'a new leader should emerge within two election timeouts')
})

test('a member whose campaign fails learns the current leader immediately', (t) => {
  const group = TestGroup.of(3, SAFE)
  watch(group)
  group.elect(1)
  group.member(2).core.campaign()
  group.settle()
  t.deepEqual(group.leaders(), [1])
  t.is(group.member(2).core.status().lead, 1)
})
