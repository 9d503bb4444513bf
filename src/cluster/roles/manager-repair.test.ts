/** Runs the repair loop and the role steps one at a time, on a real store and a model of Raft. */
import test from 'ava'
import { defined } from '../../base/assert.ts'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { seededRandom } from '../../base/random.ts'
import { TEST_SEED } from '../../base/testing/seed.ts'
import { withRole } from '../../store/demotion.ts'
import { Store } from '../../store/store.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { clusterDraft, nodeDraft, writeTo } from '../../store/testing/fixtures.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { CERTIFIED, RoleModel } from '../testing/role-model.ts'
import { ManagerRepair } from './manager-repair.ts'

const HOUR_MS = 3_600_000
const LABELS = { 'skein.manager': 'candidate' }

/** Each node is a letter, and all have the candidate label. Node `a` leads. */
class World extends RoleModel<Store> {
  nowMs = 0
  #repair = this.#newRepair()

  constructor(managers: string, workers: string, count = managers.length) {
    const store = new Store()
    super(store, (action) => writeTo(store, action), managers.split(''))
    writeTo(this.store, {
      type: 'create',
      table: 'cluster',
      object: clusterDraft(),
    })
    this.setTarget(count)
    for (const id of managers + workers) {
      const Role = this.voters.has(id) ? 'manager' : 'worker'
      const spec = { Role, Availability: 'active', Labels: LABELS } as const
      const object = nodeDraft(id, { spec, ...(Role === 'manager' && CERTIFIED) })
      writeTo(this.store, { type: 'create', table: 'nodes', object })
    }
  }

  /** The number of voters that may still fail. */
  get tolerance(): number {
    return this.voters.difference(this.dead).size - Math.floor(this.voters.size / 2) - 1
  }

  node(id: string): Node {
    return defined(this.store.get('nodes', id), id)
  }

  label(id: string, Labels: Record<string, string>): void {
    this.put({ ...this.node(id), spec: { ...this.node(id).spec, Labels } })
  }

  setTarget(Managers: number): void {
    const { meta, ...cluster } = defined(this.store.cluster(), 'cluster')
    const object = { ...cluster, spec: { ...cluster.spec, Managers } }
    writeTo(this.store, { type: 'update', table: 'cluster', object, version: meta.version })
  }

  set(id: string, state: 'ready' | 'down'): void {
    this.dead[state === 'down' ? 'add' : 'delete'](id)
    this.put({ ...this.node(id), status: { state, message: '', sinceIndex: this.store.index } })
  }

  restartLeader(): void {
    this.#repair = this.#newRepair()
  }

  async plan(): Promise<void> {
    await this.#repair.pass(new AbortController().signal)
  }

  /** Lets time pass, and returns the roles that follow, up to `last`. */
  async run(delayMs = 0, last = ''): Promise<string[]> {
    if (delayMs > 0) await this.plan()
    this.nowMs += delayMs
    const seen = [this.roles]
    for (let turn = 0; turn < 40 && this.roles !== last; turn += 1) {
      if (turn % 2 === 0) await this.plan()
      else this.step()
      if (this.roles !== seen.at(-1)) seen.push(this.roles)
    }
    return seen.slice(1)
  }

  #newRepair(): ManagerRepair {
    const { store } = this
    const propose = async (actions: readonly Action[]) => {
      writeTo(store, ...actions)
      return { index: store.index }
    }
    const clock = { ...systemClock, monotonicMs: () => this.nowMs, wallMs: () => NaN }
    const basics = { store, clock, log: silentLogger, proposer: { propose } }
    return new ManagerRepair({ ...basics, raft: this, isBehind: (id) => this.dead.has(id) }, 'a')
  }
}

/** Loses manager `c`, and runs its replacement up to the given roles. */
async function replacing(roles: string, workers = 'de'): Promise<World> {
  const world = new World('abc', workers)
  world.set('c', 'down')
  await world.run(HOUR_MS, roles)
  return world
}

test('a manager is replaced after a full hour, and is a candidate when it returns', async (t) => {
  const world = new World('abc', 'd')
  world.set('c', 'down')
  t.deepEqual(await world.run(HOUR_MS - 1), [])
  world.set('c', 'ready')
  world.set('c', 'down')
  t.deepEqual(await world.run(HOUR_MS - 1), [])
  t.deepEqual(await world.run(1), ['abcd/abc', 'abcd/abd', 'abd/abd'])
  world.set('c', 'ready')
  t.deepEqual(await world.run(HOUR_MS), [])
  world.set('b', 'down')
  t.is((await world.run(HOUR_MS)).at(-1), 'acd/acd')
})

const INTERRUPTIONS: readonly (readonly [string, (world: World) => void, string])[] = [
  ['the candidate dies', (world) => world.set('d', 'down'), 'abe/abe'],
  ['the candidate lags', (world) => void world.lagging.add('d'), 'abe/abe'],
  ['the leader changes', (world) => world.restartLeader(), 'abd/abd'],
  [
    'a user demotes the candidate',
    (world) => writeTo(world.store, withRole(world.node('d'), 'worker')),
    'abe/abe',
  ],
]

for (const [title, interrupt, expected] of INTERRUPTIONS) {
  test(`a replacement finishes if ${title} at any point`, async (t) => {
    for (const point of ['abcd/abc', 'abcd/abd']) {
      const world = await replacing(point)
      interrupt(world)
      await world.run()
      await world.run(300_000)
      t.is(world.roles, expected, point)
    }
  })
}

test('a replacement is cancelled if the manager returns or the setting is turned off', async (t) => {
  const [returned, turnedOff] = [await replacing('abcd/abc'), await replacing('abcd/abc')]
  returned.set('c', 'ready')
  turnedOff.setTarget(0)
  t.deepEqual([await returned.run(), await turnedOff.run()], [['abc/abc'], ['abc/abc']])
})

test('a manager regains its vote if it returns after its successor has failed', async (t) => {
  const world = await replacing('abcd/abd', 'd')
  world.set('d', 'down')
  await world.run()
  world.set('c', 'ready')
  t.deepEqual(await world.run(), ['abc/abc'])
})

test('a manager that regains its vote before it is demoted keeps its role', async (t) => {
  const world = await replacing('abcd/abd')
  world.set('c', 'ready')
  world.step()
  t.deepEqual(await world.run(), ['abc/abcd', 'abc/abc'])
})

test('a node cannot nominate itself, and a manager is not demoted without a successor', async (t) => {
  const world = new World('abc', 'd')
  world.label('d', {})
  const node = world.node('d')
  world.put({ ...node, description: { ...node.description, engineLabels: LABELS } })
  world.set('c', 'down')
  t.deepEqual(await world.run(HOUR_MS), [])
  writeTo(world.store, withRole(world.node('d'), 'manager'))
  t.deepEqual(await world.run(), ['abcd/abcd', 'abd/abcd', 'abd/abd'])
})

test('live managers beyond the target are kept, and a demoted one is not promoted again', async (t) => {
  const world = new World('abcd', '', 3)
  t.deepEqual(await world.run(HOUR_MS), [])
  for (const id of 'cd') writeTo(world.store, withRole(world.node(id), 'worker'))
  t.is((await world.run(HOUR_MS)).at(-1), 'ab/ab')
})

test('one manager grows to three or not at all', async (t) => {
  t.deepEqual(await new World('a', 'b', 3).run(HOUR_MS), [])
  t.deepEqual(await new World('a', 'bcdef', 5).run(60_000), ['abc/a', 'abc/abc'])
  const world = new World('a', 'bc', 3)
  await world.run(60_000, 'abc/a')
  world.lagging.add('c')
  t.deepEqual(await world.run(), [])
  t.deepEqual(await world.run(300_000), ['a/a'])
})

test('a candidate on which a new cluster is forced remains its manager', async (t) => {
  const world = new World('a', 'b', 3)
  for (const id of 'ab') world.put({ ...world.node(id), promotion: {} })
  t.deepEqual(await world.run(), [])
  t.is(world.node('a').promotion, undefined)
})

test("candidates come from the lost manager's site, or else from the emptiest one", async (t) => {
  for (const [sites, expected] of [
    ['112132', 'abf/abf'],
    ['112131', 'abe/abe'],
  ] as const) {
    const world = new World('abc', 'def')
    for (const [at, id] of 'abcdef'.split('').entries())
      world.label(id, { ...LABELS, 'skein.site': sites.charAt(at) })
    world.set('c', 'down')
    t.is((await world.run(HOUR_MS)).at(-1), expected)
  }
})

/** Only the workers have the candidate label. Each digit is the site of one node. */
function withSites(managers: string, workers: string, sites: string): World {
  const world = new World(managers, workers)
  for (const [at, id] of (managers + workers).split('').entries())
    world.label(id, { ...(workers.includes(id) && LABELS), 'skein.site': sites.charAt(at) })
  return world
}

test('a site gets its manager back once it has been up for a full hour', async (t) => {
  const world = withSites('abc', 'd', '1231')
  world.set('c', 'down')
  t.is((await world.run(HOUR_MS)).at(-1), 'abd/abd')
  world.set('c', 'ready')
  t.deepEqual(await world.run(HOUR_MS - 1), [])
  world.set('c', 'down')
  world.set('c', 'ready')
  t.deepEqual(await world.run(HOUR_MS - 1), [])
  t.deepEqual(await world.run(1), ['abcd/abd', 'abcd/abcd', 'abc/abcd', 'abc/abc'])
  t.deepEqual(await world.run(HOUR_MS), [])
})

const RETURNS: readonly (readonly [string, (world: World) => void, string])[] = [
  ['goes to another candidate there', (world) => world.set('c', 'down'), 'abe/abe'],
  ['waits while a manager lags', (world) => void world.lagging.add('b'), 'abd/abd'],
  ['needs a candidate', (world) => ['c', 'e'].forEach((id) => world.label(id, {})), 'abd/abd'],
  ['is only taken from a candidate', (world) => world.label('d', { 'skein.site': '1' }), 'abd/abd'],
]

for (const [title, change, expected] of RETURNS) {
  test(`the role of a returning site ${title}`, async (t) => {
    const world = withSites('abc', 'de', '12313')
    for (const id of 'ce') world.set(id, 'down')
    await world.run(HOUR_MS)
    for (const id of 'ce') world.set(id, 'ready')
    change(world)
    await world.run(HOUR_MS)
    t.is(world.roles, expected)
  })
}

test('managers do not move to a site that has never had one', async (t) => {
  const world = withSites('abc', 'd', '1112')
  world.label('b', { ...LABELS, 'skein.site': '1' })
  t.deepEqual(await world.run(HOUR_MS), [])
})

test('no step lowers the fault tolerance or makes the quorum depend on a candidate', async (t) => {
  const random = seededRandom(TEST_SEED)
  let promotions = 0
  for (let round = 0; round < 16; round += 1) {
    const count = round % 2 === 0 ? 3 : 5
    const world = withSites('abcdefgh'.slice(0, count), 'abcdefgh'.slice(count), '01201201')
    for (let turn = 0; turn < 150; turn += 1) {
      const id = 'bcdefgh'.charAt(random.integer(14))
      const mayDie = world.tolerance > 0 || !world.voters.has(id)
      if (id !== '') world.set(id, world.dead.has(id) || !mayDie ? 'ready' : 'down')
      if (random.integer(20) === 0) world.restartLeader()
      if (random.integer(6) === 0) world.nowMs += HOUR_MS
      if (random.integer(2) === 0) await world.plan()
      const { tolerance } = world
      const before = new Set(world.voters)
      world.step()
      const [added] = world.voters.difference(before)
      const isCandidate = added !== undefined && world.node(added).promotion !== undefined
      promotions += Number(isCandidate)
      t.true(world.tolerance >= Math.max(tolerance, Number(isCandidate)), `${round}.${turn}`)
    }
    for (const id of world.dead) world.set(id, 'ready')
    await world.run()
    await world.run(HOUR_MS)
    await world.run(HOUR_MS)
    t.regex(world.roles, new RegExp(`^(\\w{${count}})/\\1$`))
    const sites = [...world.voters].map((id) => world.node(id).spec.Labels?.['skein.site'])
    const sizes = [...Map.groupBy(sites, String).values()].map(({ length }) => length)
    t.deepEqual(
      sizes.toSorted((a, b) => a - b),
      count === 3 ? [1, 1, 1] : [1, 2, 2],
    )
    t.deepEqual(await world.run(HOUR_MS), [])
  }
  t.true(promotions > 0)
})
