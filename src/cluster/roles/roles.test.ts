/*
 * Tests which steps reconcile Raft's membership with node roles, their order, and which must wait.
 */
import test from 'ava'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import type { MemberProgress, Server } from '../../raft/index.ts'
import { SimulatedClock } from '../../raft/runtime/in-memory/simulated-clock.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { Store } from '../../store/store.ts'
import { nodeDraft } from '../../store/testing/fixtures.ts'
import { testLoops } from '../../store/testing/loops.ts'
import type { Action, Draft, UpdateAction } from '../../store/transactions/transaction.ts'
import { ROLE_RETRY_MS } from '../limits.ts'
import { roleLoop, type RoleRaft } from './role-reconciler.ts'
import { nextRoleStep, roleSteps, targetNodeId, type Group } from './role-steps.ts'

const META = { version: 5, createdVersion: 1, createdAt: '', updatedAt: '' }
const CERTIFICATE = Uint8Array.of(1)
const CAUGHT_UP: MemberProgress = { match: 9, behind: 0, recentActive: true, mode: 'replicate' }
const DEAD: MemberProgress = { ...CAUGHT_UP, recentActive: false }

type Role = 'manager' | 'worker'

function draft(id: string, role: Role, certified = role === 'manager'): Draft<Node> {
  return nodeDraft(id, {
    spec: { Role: role, Availability: 'active' },
    ...(certified ? { certificate: CERTIFICATE } : {}),
  })
}

function node(id: string, role: Role, certified?: boolean): Node {
  return { ...draft(id, role, certified), meta: META }
}

/**
 * Parses a notation such as `a! b c.`, in which `!` marks the leader, `.` marks a learner, and any
 * other name is a voter.
 */
function group(text: string, progress: Readonly<Record<string, MemberProgress>> = {}): Group {
  const names = text.split(' ')
  const servers = names.map((name): Server => {
    const id = name.replace(/[!.]/, '')
    return { id, address: `peer-${id}`, suffrage: name.endsWith('.') ? 'learner' : 'voter' }
  })
  const self = names.find((name) => name.endsWith('!'))?.slice(0, -1) ?? ''
  return { servers, self, progressOf: (id) => progress[id] ?? CAUGHT_UP }
}

function formatStep(step: ReturnType<typeof nextRoleStep>): string {
  return step === undefined ? 'none' : `${step.type} ${targetNodeId(step) ?? ''}`.trim()
}

function nextStep(nodes: readonly Node[], members: Group): string {
  return formatStep(nextRoleStep(nodes, members))
}

test('a new node becomes a learner, and a certified manager then becomes a voter', (t) => {
  const leader = node('a', 'manager')
  t.is(nextStep([leader, node('b', 'worker')], group('a!')), 'addLearner b')
  t.is(nextStep([leader, node('b', 'worker')], group('a! b.')), 'none')
  t.is(nextStep([leader, node('b', 'manager', false)], group('a! b.')), 'certify b')
  t.is(nextStep([leader, node('b', 'manager')], group('a! b.')), 'addVoter b')
  t.is(nextStep([leader, node('b', 'manager')], group('a! b')), 'none')
})

test('a demoted voter becomes a learner and loses its certificate', (t) => {
  const nodes = [node('a', 'manager'), node('b', 'worker', true)]
  t.is(nextStep(nodes, group('a! b')), 'demoteVoter b')
  t.is(nextStep(nodes, group('a! b.')), 'uncertify b')
})

test('a voter or learner without a node record is removed', (t) => {
  t.is(nextStep([node('a', 'manager')], group('a! b')), 'removeServer b')
  t.is(nextStep([node('a', 'manager')], group('a! b.')), 'removeServer b')
})

test('a demoted or removed leader transfers leadership after all other steps', (t) => {
  const successor = node('b', 'manager')
  t.is(nextStep([node('a', 'worker'), successor], group('a! b')), 'transfer')
  t.is(nextStep([successor], group('a! b')), 'transfer')
  const nodes = [node('a', 'worker'), successor, node('c', 'manager'), node('d', 'worker', false)]
  const members = group('a! b c. e.')
  const order = roleSteps(nodes, members).map(formatStep)
  t.deepEqual(order, ['addLearner d', 'addVoter c', 'removeServer e', 'transfer'])
})

test('no steps are planned while the swarm is being initialised', (t) => {
  t.is(nextStep([], group('a!')), 'none')
})

test('a learner is not promoted if it is unresponsive, lagging or has never replied', (t) => {
  const nodes = [node('a', 'manager'), node('b', 'manager'), node('c', 'manager')]
  const waiting: readonly MemberProgress[] = [
    DEAD,
    { ...CAUGHT_UP, behind: 1_000 },
    { ...CAUGHT_UP, mode: 'snapshot' },
    { match: 0, behind: 1, recentActive: true, mode: 'probe' },
    { ...CAUGHT_UP, match: META.version - 1, behind: 1 },
  ]
  for (const progress of waiting) {
    t.is(nextStep(nodes.slice(0, 2), group('a! b.', { b: progress })), 'none')
    t.is(nextStep(nodes, group('a! b. c.', { b: progress })), 'addVoter c')
  }
  t.is(nextStep(nodes, group('a! b. c.', { b: { ...CAUGHT_UP, behind: 3 } })), 'addVoter b')
})

test('a voter is not removed if the remaining voters would have no quorum', (t) => {
  const nodes = [node('a', 'manager'), node('b', 'manager'), node('c', 'worker', false)]
  t.is(nextStep(nodes, group('a! b c', { b: DEAD })), 'none')
  t.is(nextStep(nodes, group('a! b c', { c: DEAD })), 'demoteVoter c')
  t.is(nextStep(nodes.slice(0, 2), group('a! b c', { b: DEAD })), 'none')
  t.is(nextStep(nodes.slice(0, 2), group('a! b c.', { b: DEAD, c: DEAD })), 'removeServer c')
})

/**
 * A fake Raft whose membership changes take effect immediately, unless they are listed in
 * `failing`.
 */
class FakeRaft implements RoleRaft {
  readonly calls: string[] = []
  readonly progress = new Map<string, MemberProgress>()
  readonly failing = new Set<string>()
  configuration: RoleRaft['configuration']

  constructor(members: string) {
    this.configuration = { index: 1, joint: false, servers: group(members).servers }
  }

  progressOf(id: string): MemberProgress | undefined {
    return this.progress.get(id)
  }

  addLearner(id: string): Promise<number> {
    return this.#change('addLearner', id, 'learner')
  }

  addVoter(id: string): Promise<number> {
    return this.#change('addVoter', id, 'voter')
  }

  changeMembership(): Promise<number> {
    throw new Error("a user's role changes must move one vote at a time")
  }

  demoteVoter(id: string): Promise<number> {
    return this.#change('demoteVoter', id, 'learner')
  }

  removeServer(id: string): Promise<number> {
    return this.#change('removeServer', id, undefined)
  }

  transferLeadership(): Promise<void> {
    this.calls.push('transfer')
    return Promise.reject(new SwarmError('FAILED_PRECONDITION', 'raft: there is no other voter'))
  }

  #change(type: string, id: string, suffrage: Server['suffrage'] | undefined): Promise<number> {
    const call = `${type} ${id}`
    this.calls.push(call)
    if (this.failing.has(call)) {
      return Promise.reject(new SwarmError('TIMED_OUT', `raft: ${call} took too long`))
    }
    const others = this.configuration.servers.filter((server) => server.id !== id)
    const servers =
      suffrage === undefined ? others : [...others, { id, address: `peer-${id}`, suffrage }]
    this.configuration = { ...this.configuration, servers }
    return Promise.resolve(1)
  }
}

function createFixture(members: string, nodes: readonly Draft<Node>[]) {
  const store = new Store()
  const raft = new FakeRaft(members)
  const clock = new SimulatedClock()
  let serial = 0
  const write = (actions: readonly Action[]): Promise<{ index: number }> => {
    serial += 1
    const transaction = { requestId: `r${serial}`, at: '', actions }
    const result = store.applyTransaction(transaction, store.index + 1)
    if (result.ok) return Promise.resolve({ index: result.index })
    return Promise.reject(new SwarmError(result.code, result.message))
  }
  const put = (object: Draft<Node>) => write([{ type: 'create', table: 'nodes', object }])
  const warnings: unknown[] = []
  const log = { ...silentLogger, warn: (fields: unknown) => warnings.push(fields) }
  const update = ({ meta, ...object }: Node): UpdateAction => {
    return { type: 'update', table: 'nodes', object, version: meta.version }
  }
  const keys = {
    certify: (_store: unknown, target: Node) => [update({ ...target, certificate: CERTIFICATE })],
  }
  const behind = new Set<string>()
  const isBehind = (id: string): boolean => behind.has(id)
  const components = { raft, store, proposer: { propose: write }, keys, isBehind, clock, log }
  const [loops, queue] = [testLoops({ store, clock, log }), new SerialQueue()]
  const exclusive = <T>(work: () => Promise<T>): Promise<T> => queue.run(work)
  const reconciler = {
    exclusive,
    start: () => loops.add(roleLoop({ ...components, exclusive }, 'a')),
    stop: () => loops[Symbol.asyncDispose](),
  }
  return {
    store,
    raft,
    clock,
    reconciler,
    put,
    warnings,
    behind,
    ready: Promise.all(nodes.map(put)),
  }
}

test('a new manager is certified, added, and promoted once it has caught up', async (t) => {
  const { store, raft, clock, reconciler, put, ready } = createFixture('a!', [
    draft('a', 'manager'),
  ])
  await ready
  reconciler.start()
  await put(draft('b', 'manager', false))
  await clock.advance(10 * ROLE_RETRY_MS)
  t.deepEqual(store.get('nodes', 'b')?.certificate, CERTIFICATE)
  t.deepEqual(raft.calls, ['addLearner b'])
  raft.progress.set('b', CAUGHT_UP)
  await clock.advance(ROLE_RETRY_MS)
  t.deepEqual(raft.calls, ['addLearner b', 'addVoter b'])
  t.is(clock.pendingTimers, 0)
  await reconciler.stop()
})

test('a node that is waiting for promotion does not block other nodes', async (t) => {
  const { raft, clock, reconciler, put, ready } = createFixture('a! b.', [
    draft('a', 'manager'),
    draft('b', 'manager'),
  ])
  await ready
  raft.progress.set('b', DEAD)
  reconciler.start()
  await clock.advance(10 * ROLE_RETRY_MS)
  t.deepEqual(raft.calls, [])
  await put(draft('c', 'worker'))
  await clock.advance(1)
  t.deepEqual(raft.calls, ['addLearner c'])
  await reconciler.stop()
  t.is(clock.pendingTimers, 0)
})

test('a node that cannot read the log is not promoted until it can', async (t) => {
  const { raft, clock, reconciler, behind, ready } = createFixture('a! b c.', [
    draft('a', 'manager'),
    draft('b', 'manager'),
    draft('c', 'manager'),
  ])
  await ready
  for (const id of ['b', 'c']) raft.progress.set(id, CAUGHT_UP)
  behind.add('c')
  reconciler.start()
  await clock.advance(10 * ROLE_RETRY_MS)
  t.deepEqual(raft.calls, [])
  behind.clear()
  await clock.advance(ROLE_RETRY_MS)
  t.deepEqual(raft.calls, ['addVoter c'])
  await reconciler.stop()
})

test('the membership does not change while an exclusive operation is running', async (t) => {
  const { raft, clock, reconciler, put, ready } = createFixture('a!', [draft('a', 'manager')])
  await ready
  reconciler.start()
  await clock.advance(1)
  const work = Promise.withResolvers<void>()
  const done = reconciler.exclusive(() => work.promise)
  await put(draft('b', 'worker'))
  await clock.advance(2 * ROLE_RETRY_MS)
  t.deepEqual(raft.calls, [])
  work.resolve()
  await done
  await clock.advance(1)
  t.deepEqual(raft.calls, ['addLearner b'])
  await reconciler.stop()
})

test('a failed step is retried later, is logged once, and does not block other steps', async (t) => {
  const { raft, clock, reconciler, warnings, ready } = createFixture('a!', [
    draft('a', 'manager'),
    draft('b', 'worker'),
    draft('c', 'worker'),
  ])
  await ready
  raft.failing.add('addLearner b')
  reconciler.start()
  await clock.advance(1)
  t.deepEqual(raft.calls, ['addLearner b', 'addLearner c'])
  await clock.advance(4 * ROLE_RETRY_MS)
  const tries = raft.calls.filter((call) => call === 'addLearner b').length
  t.true(tries >= 3 && tries <= 5, `${tries} tries`)
  t.is(warnings.length, 1)
  raft.failing.clear()
  await clock.advance(2 * ROLE_RETRY_MS)
  t.true(raft.configuration.servers.some((server) => server.id === 'b'))
  t.is(clock.pendingTimers, 0)
  await reconciler.stop()
})

test('a demoted node’s certificate is removed from its record', async (t) => {
  const { store, raft, clock, reconciler, ready } = createFixture('a! b', [
    draft('a', 'manager'),
    draft('b', 'worker', true),
  ])
  await ready
  raft.progress.set('b', CAUGHT_UP)
  reconciler.start()
  await clock.advance(1)
  t.deepEqual(raft.calls, ['demoteVoter b'])
  t.is(store.get('nodes', 'b')?.certificate, undefined)
  await reconciler.stop()
})

test('a removed leader keeps trying to transfer leadership until it is stopped', async (t) => {
  const { raft, clock, reconciler, ready } = createFixture('a! b', [draft('b', 'manager')])
  await ready
  reconciler.start()
  await clock.advance(3 * ROLE_RETRY_MS)
  t.true(raft.calls.length >= 2 && raft.calls.every((call) => call === 'transfer'))
  await reconciler.stop()
  t.is(clock.pendingTimers, 0)
})
