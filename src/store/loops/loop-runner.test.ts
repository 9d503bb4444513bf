import { spawnSync } from 'node:child_process'
import test from 'ava'
import { decode, encode } from 'msgpackr'
import { AssertionError } from '../../base/assert.ts'
import { delay } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { Store } from '../store.ts'
import { nodeDraft, writeTo } from '../testing/fixtures.ts'
import { FakeLeadership, testLoops } from '../testing/loops.ts'
import type { Commit } from '../view.ts'
import { LASTING_FAILURE_MS } from './loop-failures.ts'
import type { Loop, LoopBody } from './loop.ts'
import { StateWriter } from './state-writer.ts'

function setUp() {
  const [store, clock, raft] = [new Store(), new ManualClock(), new FakeLeadership()]
  const logged: string[] = []
  const events: string[] = []
  const log = {
    ...silentLogger,
    warn: () => logged.push('warn'),
    error: () => logged.push('error'),
  }
  const listeners: ((commit: Commit) => void)[] = []
  const onCommit = store.onCommit.bind(store)
  store.onCommit = (listener) => {
    listeners.push(listener)
    return onCommit(listener)
  }
  const loops = testLoops({ store, clock, raft, log }, 'self')
  const record = (event: string) => (): void => void events.push(event)
  const add = (loop: Partial<Loop> = {}, body: LoopBody = {}) => {
    const load = (): LoopBody => {
      events.push('load')
      return { pass: record('pass'), stop: record('stop'), ...body }
    }
    return loops.add({ name: 'trial', runsOn: 'leader', wakesOn: ['nodes'], load, ...loop })
  }
  const addNode = (id = `n${store.index}`): void => {
    const object = nodeDraft(id, { spec: { Role: 'manager', Availability: 'active' } })
    writeTo(store, { type: 'create', table: 'nodes', object })
  }
  const restore = (): void => {
    for (const listener of listeners) listener({ type: 'restored', index: store.index })
  }
  /** Lets time pass, and returns the events since the last call. */
  const after = async (durationMs = 0): Promise<string> => {
    await clock.advance(durationMs)
    return events.splice(0).join(' ')
  }
  return { store, clock, raft, loops, logged, record, add, addNode, restore, after }
}

test('a leader loop waits for the barrier, and gets a new body in each term', async (t) => {
  const { raft, clock, add, after } = setUp()
  raft.barrier = ({ signal }) => delay(clock, 100, signal)
  const handle = add()
  t.is(await after(99), '')
  t.is(await after(1), 'load pass')
  raft.become('follower')
  raft.become('leader')
  t.is(handle.body, undefined)
  t.is(await after(99), 'stop')
  t.is(await after(1), 'load pass')
})

test('a barrier that fails is retried while the node still leads', async (t) => {
  const { raft, add, after } = setUp()
  raft.barrier = () => Promise.reject(new SwarmError('TIMED_OUT', 'slow disk'))
  add()
  t.is(await after(5_000), '')
  raft.barrier = () => Promise.resolve()
  t.is(await after(1_000), 'load pass')
})

test("a managers' loop follows the node's role, not the leadership", async (t) => {
  const { store, raft, add, addNode, after } = setUp()
  add({ runsOn: 'managers', wakesOn: [] })
  t.is(await after(), '')
  addNode('other')
  addNode('self')
  t.is(await after(), 'load pass')
  raft.become('follower')
  t.is(await after(), '')
  writeTo(store, { type: 'remove', table: 'nodes', id: 'self' })
  t.is(await after(), 'stop')
})

test('an unused loop has no timer, and is only checked when it is woken', async (t) => {
  const { clock, add, addNode, after } = setUp()
  let [checks, isUsed] = [0, false]
  const isNeeded = (): boolean => ++checks > 0 && isUsed
  const handle = add({ wakesOn: ['services'], debounceMs: 10, isNeeded }, { pass: () => 1_000 })
  await after()
  addNode()
  t.deepEqual([await after(), checks, clock.pending], ['', 1, 0])
  isUsed = true
  t.truthy(await handle.loaded())
  t.deepEqual([await after(5_000), checks], ['load', 2])
  isUsed = false
  handle.wake()
  t.deepEqual([await after(10), clock.pending], ['stop', 0])
})

test('wake-ups during a pass lead to one more pass, which sets the next time', async (t) => {
  const { clock, add, addNode, record, after } = setUp()
  const pass = async (): Promise<number> => {
    record('pass')()
    await delay(clock, 100)
    return 1_000
  }
  add({}, { pass })
  t.is(await after(), 'load pass')
  addNode()
  addNode()
  t.is(await after(99), '')
  t.is(await after(1_100), 'pass')
  t.is(await after(1), 'pass')
})

test('a body sees each change, and marks everything at the start and after a restore', async (t) => {
  const { add, addNode, restore, record, after } = setUp()
  add({ wakesOn: [] }, { markAll: record('all'), onChange: record('change') })
  t.is(await after(), 'load all pass')
  addNode()
  t.is(await after(), 'change')
  restore()
  t.is(await after(), 'all pass')
})

test('an operating error is logged once, retried with backoff, and reported if it lasts', async (t) => {
  const { loops, clock, logged, add, after } = setUp()
  let [attempts, isFull] = [0, true]
  const pass = (): void => {
    attempts += 1
    if (isFull) throw new SwarmError('STORAGE_FULL', 'the disk is full')
  }
  add({ isCore: true }, { pass })
  await after(LASTING_FAILURE_MS - 1)
  t.deepEqual(loops.failing(), [])
  await after(10_001)
  t.deepEqual(loops.failing(), [{ name: 'trial', error: 'the disk is full' }])
  t.true(attempts < 16, `${attempts} attempts`)
  isFull = false
  await after(10_000)
  t.deepEqual([loops.failing(), logged, clock.pending], [[], ['warn'], 0])
})

test('waiting for a leader is neither logged nor reported', async (t) => {
  const { loops, raft, logged, add, after } = setUp()
  raft.leader = undefined
  for (const code of ['NO_LEADER', 'NOT_LEADER', 'TIMED_OUT'] as const)
    add({ runsOn: 'all' }, { pass: () => Promise.reject(new SwarmError(code, 'no quorum')) })
  await after(4 * LASTING_FAILURE_MS)
  t.deepEqual([loops.failing(), logged], [[], []])
})

function bug(): never {
  throw new AssertionError('bug')
}

test("a bug in an optional loop is reported until the node's term ends", async (t) => {
  const { loops, raft, clock, logged, add, after } = setUp()
  add({ isNeeded: bug })
  add({ load: bug })
  add({}, { markAll: bug })
  add({}, { pass: bug })
  add({}, { pass: () => Number.NaN })
  await after(2 * LASTING_FAILURE_MS)
  t.is(loops.failing().length, 5)
  raft.become('follower')
  await after()
  t.deepEqual(
    [loops.failing(), logged.join(), clock.pending],
    [[], 'error,error,error,error,error', 0],
  )
})

test("a bug's message is not reported, because it may quote a secret", async (t) => {
  const { loops, logged, add, after } = setUp()
  add({}, { pass: () => void JSON.parse('hunter2') })
  add({}, { pass: () => void Buffer.alloc('hunter2' as never) })
  await after(2 * LASTING_FAILURE_MS)
  const errors = loops.failing().map(({ error }) => error)
  t.deepEqual(errors, ['unexpected SyntaxError', 'unexpected TypeError'])
  t.deepEqual(logged, ['error', 'error'])
})

test('an error that is cut inside a character is replicated unchanged', async (t) => {
  const { loops, add, after } = setUp()
  add({}, { pass: () => Promise.reject(new SwarmError('NOT_FOUND', '\u{1F4E6}'.repeat(500))) })
  await after(2 * LASTING_FAILURE_MS)
  t.like(loops.failing(), [{ name: 'trial' }])
  t.deepEqual(decode(encode(loops.failing())), loops.failing())
})

test('a listener that throws does not fail the commit, and its loop reads the store again', async (t) => {
  const { loops, logged, add, addNode, record, after } = setUp()
  add({ wakesOn: bug }, { markAll: record('all') })
  add({}, { onChange: bug, markAll: record('all'), stop: bug })
  await after()
  addNode()
  t.is(await after(100), 'all pass all pass')
  await loops[Symbol.asyncDispose]()
  t.deepEqual(logged, ['error', 'error', 'error'])
})

test('shutdown aborts a pass, and stops a body that was still loading', async (t) => {
  const { loops, clock, logged, add, record, after } = setUp()
  const loading = Promise.withResolvers<LoopBody>()
  add({ load: () => loading.promise })
  add({ load: ({ signal }) => ({ pass: () => delay(clock, 1_000, signal), stop: record('stop') }) })
  await after()
  const closed = loops[Symbol.asyncDispose]()
  loading.resolve({ pass: record('pass'), stop: record('stop') })
  await closed
  add({ runsOn: 'all' })
  t.deepEqual([await after(), logged, clock.pending], ['stop stop', [], 0])
})

test("a core loop's assertion ends the process", (t) => {
  const program = `
    import { assert } from '../../base/assert.ts'
    import { systemClock as clock } from '../../base/clock.ts'
    import { testLoops } from '../testing/loops.ts'
    const load = () => ({ pass: () => assert(false, 'broken invariant') })
    const store = { onCommit: () => () => {} }
    testLoops({ store, clock }).add({ name: 'trial', runsOn: 'all', isCore: true, load })`
  const options = { cwd: import.meta.dirname, encoding: 'utf8', timeout: 30_000 } as const
  const { status, stderr } = spawnSync(
    process.execPath,
    ['--input-type=module', '-e', program],
    options,
  )
  t.is(status, 1)
  t.regex(stderr, /AssertionError: broken invariant/)
})

test('a failed write is reported and retried with the latest state, also at shutdown', async (t) => {
  const { loops, clock, logged, record, after } = setUp()
  let isFull = true
  const writer = new StateWriter<string>(loops, 'trial', (state) => {
    if (isFull) return Promise.reject(new SwarmError('STORAGE_FULL', 'the disk is full'))
    return Promise.resolve().then(record(state))
  })
  writer.request('first')
  await after(2 * LASTING_FAILURE_MS)
  writer.request('second')
  await writer.settled()
  t.deepEqual([loops.failing(), logged], [[{ name: 'trial', error: 'the disk is full' }], ['warn']])
  isFull = false
  t.deepEqual([await after(10_000), loops.failing(), clock.pending], ['second', [], 0])
  isFull = true
  writer.request('third')
  await after()
  isFull = false
  await writer.close()
  t.deepEqual([await after(), clock.pending], ['third', 0])
})

test('a lost race causes no warning, but is reported if it lasts', async (t) => {
  const { loops, logged, add, after } = setUp()
  add({}, { pass: () => Promise.reject(new SwarmError('ALREADY_EXISTS', 'the object exists')) })
  await after(2 * LASTING_FAILURE_MS)
  t.deepEqual([logged, loops.failing().length], [[], 1])
})
