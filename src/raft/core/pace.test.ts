/** Timeouts over lines that are slow, lose packets, or cost something for each message. */
import test from 'ava'
import { seededRandom } from '../base/random.ts'
import { firstPeers, normal, SAFE, TestGroup, TestMember } from '../testing/test-member.ts'
import type { PeerId } from './log/entry.ts'
import type { Message } from './message.ts'
import type { Pace } from './pace.ts'

const TICKS_A_SECOND = 10
/** One way over a satellite, and what TCP takes to send again what was lost once, twice, … */
const DELAY = 3
const REPAIRS = [9, 10, 20, 40, 80]
const LOSS = 0.05
/** Ten round trips, as `mesh/links/round-trips.ts` reckons. */
const SATELLITE = { lateTicks: 50, beatTicks: 0 }

/** Three members with ordered lines between them; what is lost delays what is behind it. */
class Satellites {
  readonly #random = seededRandom(7)
  readonly #underWay: { readonly at: number; readonly message: Message }[] = []
  readonly #arrivals = new Map<string, number>()
  readonly members = firstPeers(3).map(
    (id) => new TestMember(id, { voters: firstPeers(3) }, { ...SAFE, heartbeatTicks: 2 }),
  )
  now = 0

  tick(): void {
    this.now += 1
    for (const member of this.members) member.tick()
    const due = this.#underWay.filter(({ at }) => at <= this.now)
    for (const one of due) this.#underWay.splice(this.#underWay.indexOf(one), 1)
    for (const { message } of due) this.members[message.to - 1]?.core.step(message)
    for (const message of this.members.flatMap((member) => member.drain())) this.#send(message)
  }

  #send(message: Message): void {
    const line = `${message.from}-${message.to}`
    let at = this.now + DELAY
    for (const repair of REPAIRS) {
      if (this.#random.integer(100) >= 100 * LOSS) break
      at += repair
    }
    at = Math.max(at, this.#arrivals.get(line) ?? 0)
    this.#arrivals.set(line, at)
    this.#underWay.push({ at, message })
  }

  get leader(): TestMember | undefined {
    return this.members.find(({ role }) => role === 'leader')
  }
}

/** Terms begun in ten minutes after the first election, and writes of 30 that were committed. */
function tenMinutes(isPaced: boolean): { readonly changes: number; readonly written: number } {
  const sites = new Satellites()
  const paces = new Map(firstPeers(3).map((id) => [id, SATELLITE]))
  if (isPaced) for (const { core } of sites.members) core.setPaces(paces)
  while (sites.leader === undefined && sites.now < 3_000) sites.tick()
  const term = sites.leader?.term ?? 0
  for (let second = 0; second < 600; second += 1) {
    if (second % 20 === 0) sites.leader?.core.propose([normal(`write ${second}`)])
    for (let tick = 0; tick < TICKS_A_SECOND; tick += 1) sites.tick()
  }
  const last = Math.max(...sites.members.map((member) => member.term))
  const written = sites.members[0]?.applied.filter(({ data }) => data.length > 0).length ?? 0
  return { changes: last - term, written }
}

test('three sites by satellite keep their leader, and every write is committed', (t) => {
  t.deepEqual(tenMinutes(true), { changes: 0, written: 30 })
  t.true(tenMinutes(false).changes > 0, 'without allowances they do not')
})

test('where messages cost, an idle leader beats rarely, and a write goes at once', (t) => {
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
  t.deepEqual(group.leaders(), [1], 'and nobody takes the silence for an end')
  leader.core.propose([normal('now')])
  group.settle()
  t.is(group.member(3).applied.length, 2)
})

test('a leader whose only followers fell silent steps down when their lines explain it no more', (t) => {
  const group = TestGroup.of(3, SAFE)
  const leader = group.elect(1)
  leader.core.setPaces(new Map([[2, SATELLITE]]))
  group.isolate(1)
  group.tick(50)
  t.is(leader.role, 'leader')
  group.tick(30)
  t.is(leader.role, 'follower')
})

/** Lines on which something always comes, but for those of `silent` for so many ticks. */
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

test('where lines show that members live, an idle leader and its followers rest', (t) => {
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
      const rests = core.restTicks
      if (rests > 0) core.rest(1)
      else {
        core.tick()
        wakes += 1
      }
    }
    group.settle()
  }
  t.is(beats, 2 * 3, 'one in twenty seconds to each, so that nothing can stay unnoticed')
  t.true(wakes < (3 * 600) / 8, `they woke up ${wakes} times in 600 ticks`)
  t.deepEqual(group.leaders(), [1])
  leader.core.propose([normal('now')])
  group.settle()
  t.is(group.member(3).applied.length, 2)
})

test('a leader whose lines fall silent is replaced, and steps down, as soon as ever', (t) => {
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
  t.is(group.leaders().length, 1, 'within two election timeouts there is another one')
})

test('a member that asks for votes in vain learns at once who leads', (t) => {
  const group = TestGroup.of(3, SAFE)
  watch(group)
  group.elect(1)
  group.member(2).core.campaign()
  group.settle()
  t.deepEqual(group.leaders(), [1])
  t.is(group.member(2).core.status().lead, 1)
})
