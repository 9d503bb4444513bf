import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { at, defined } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import type { NodeEvent } from '../../base/event-log.ts'
import { silentLogger as log } from '../../base/log.ts'
import { seededRandom } from '../../base/random.ts'
import { standbyText } from '../../cli/output/standby-text.ts'
import { authorize } from '../../cluster/roles/authorization.ts'
import { serviceCounts } from '../../control/commands/commands.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import type { Mesh } from '../../mesh/interfaces.ts'
import { OVERRIDE_EVENTS_MAX, type AuditEvent } from '../../store/audit/audit-event.ts'
import { recordAuditEvent } from '../../store/audit/audit.ts'
import { LATEST_FORMAT } from '../../store/format.ts'
import { shownTasks } from '../../store/specs/standby.ts'
import { Store } from '../../store/store.ts'
import {
  FIXTURE_TIME,
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  transactionOf,
  writeTo,
} from '../../store/testing/fixtures.ts'
import { testLoops } from '../../store/testing/loops.ts'
import type { Proposer } from '../../store/transactions/transaction.ts'
import type { Side } from './methods.ts'
import { OVERRIDES } from '../../store/audit/override-report.ts'
import { minimumFormatFor } from '../../store/transactions/transaction-shape.ts'
import { OverrideOutbox } from '../../api/access/override-outbox.ts'
import { findOwnTask } from './own-task.ts'
import { PairWatch } from './pair-watch.ts'

const RUNNING = { state: 'running', timestamp: FIXTURE_TIME, message: 'started' } as const
const WAITING: Side = { pairId: 'pair', turn: 0, mayRun: false, keptAs: [], copyAgeMs: 12_000 }
const PRIMARY: Side = { ...WAITING, mayRun: true, task: { ...RUNNING, id: 'first' } }
const REPORT = {
  at: FIXTURE_TIME,
  user: 'ann',
  command: 'task hold',
  override: 'hold',
  taskId: 'first',
  name: 'web.1',
  acceptsStale: false,
} as const

/** A pair on `a` and `b`, seen from worker `c`. The standby is stored as running, like a deposed task. */
function site() {
  const [store, clock] = [new Store(), new ManualClock()]
  const far = nodeDraft('far', {
    spec: { ...nodeDraft('far').spec, Labels: { 'skein.site': 'x' } },
  })
  const service = serviceDraft(
    'service',
    serviceSpec('web', 1, { Labels: { 'skein.standby': 'on' } }),
  )
  const standby = { pairId: 'pair', partnerNodeId: 'a', turn: 0, delayMs: 5_000 }
  for (const object of [nodeDraft('a'), nodeDraft('b'), nodeDraft('c'), far])
    writeTo(store, { type: 'create', table: 'nodes', object })
  writeTo(store, { type: 'create', table: 'services', object: service })
  for (const object of [
    taskDraft('first', { nodeId: 'a' }),
    taskDraft('second', { nodeId: 'b', standby }),
  ])
    writeTo(store, { type: 'create', table: 'tasks', object })
  let answers: Record<string, Side> = {}
  const request = async (id: string): Promise<unknown> => {
    if (answers[id] === undefined) throw new SwarmError('UNAVAILABLE', 'no link')
    return [answers[id]]
  }
  const events: NodeEvent[] = []
  const watch = new PairWatch({
    nodeId: 'c',
    store,
    clock,
    log,
    mesh: { request: request as Mesh['request'] },
    controls: { pairs: () => [] },
    events: { emit: (event) => void events.push(event) },
    isUnreachable: () => false,
    isReplicaCurrent: () => false,
  })
  const status = async (sides: typeof answers): Promise<string[]> => {
    answers = sides
    await watch.refresh({ isForced: true })
    const { standbys, problems } = watch.report()
    return [...standbys.map(standbyText), ...problems.map(({ Kind }) => Kind)]
  }
  const shown = (): string =>
    shownTasks(store.list('tasks'), watch.shown)
      .map(({ id, nodeId }) => `${id}@${nodeId}`)
      .join()
  return { store, clock, watch, events, status, shown }
}

test('a waiting standby is described, but is neither listed nor counted', async (t) => {
  const { store, status, shown } = site()
  t.deepEqual(await status({ a: PRIMARY, b: WAITING }), [
    'web.1 is running on host-a; standby on host-b: ready, data 12s old',
  ])
  t.is(shown(), 'first@a')
  t.is(serviceCounts(store, at(store.list('services'), 0)).runningTasks, 1)
})

test('a new standby is preparing, unless a copy has failed or the primary is lost', async (t) => {
  const { watch, status } = site()
  const states = async (sides: Record<string, Side>): Promise<string> => {
    await status(sides)
    return watch
      .report()
      .problems.map(({ State }) => State)
      .join()
  }
  const copyError = 'the standby has not received a copy of volume db yet'
  for (const obstacle of [
    'its task is not prepared yet',
    `it has no copy of the data (${copyError})`,
  ]) {
    const b = { ...WAITING, obstacle, copyError }
    t.is(await states({ a: PRIMARY, b }), 'preparing')
    t.notRegex(await states({ a: { ...PRIMARY, copyError: 'I/O error' }, b }), /preparing/)
    t.notRegex(await states({ b }), /preparing/)
  }
  t.is(await states({ a: PRIMARY, b: { ...WAITING, obstacle: 'image not found' } }), 'at risk')
})

test('the real interval is shown, and too many pauses are a warning but not a problem', async (t) => {
  const { status } = site()
  const line = 'web.1 is running on host-a; standby on host-b: ready, data 12s old, copied every'
  const stretched = { intervalMs: 90_000, isStretched: true }
  t.deepEqual(await status({ a: { ...PRIMARY, pace: stretched }, b: WAITING }), [
    `${line} 1m30s because its pauses are long`,
  ])
  const pace = { intervalMs: 5_000, pausedShare: 0.065 }
  t.deepEqual(await status({ a: { ...PRIMARY, pace }, b: WAITING }), [
    `${line} 5s; warning: copies pause the task for 7% of the time`,
  ])
})

test('a takeover that the store has not seen is shown, and is announced once', async (t) => {
  const { status, shown, events } = site()
  await status({ a: PRIMARY, b: WAITING })
  const b = { ...PRIMARY, turn: 1, copyAgeMs: undefined, task: { ...RUNNING, id: 'successor' } }
  t.deepEqual(await status({ b }), [
    'web.1 is running on host-b; standby on host-a: unknown',
    'standby-unready',
  ])
  t.is(shown(), 'successor@b')
  t.regex(at(await status({ a: PRIMARY, b }), 0), /on host-a: not ready$/)
  t.deepEqual(
    events.map(({ attributes }) => attributes['primary.new']),
    ['host-b'],
  )
})

test('the answers of silent nodes are shown as old', async (t) => {
  const { status, clock } = site()
  await status({ a: PRIMARY, b: WAITING })
  await clock.advance(60_000)
  t.is(
    at(await status({}), 0),
    'web.1 was last seen on host-a; standby on host-b: unknown, last known data 1m12s old',
  )
})

test('obstacles, failing copies, kept data and a missing standby are problems', async (t) => {
  const { status, store } = site()
  const b = { ...WAITING, obstacle: 'no image', keptAs: ['data-kept'] }
  const [, ...kinds] = await status({ a: { ...PRIMARY, copyError: 'the disk is full' }, b })
  t.deepEqual(kinds, ['standby-unready', 'standby-copy-failing', 'standby-data-kept'])
  writeTo(store, { type: 'remove', table: 'tasks', id: 'second' })
  t.deepEqual(await status({}), ['web.1 was last seen on host-a; no standby', 'standby-missing'])
})

test('kept data is reported on the node of the standby, although both nodes list it', async (t) => {
  const { status, watch } = site()
  const keptAs = ['data-kept']
  await status({ a: { ...PRIMARY, keptAs }, b: { ...WAITING, keptAs } })
  t.deepEqual(
    watch.report().problems.map(({ Reason }) => Reason),
    ['host-b has kept writes that the running task lacks in volume data-kept'],
  )
})

test('only the newest kept volumes are named, and a removal is a problem', async (t) => {
  const { status, watch } = site()
  const b = { ...WAITING, keptAs: ['k1', 'k2', 'k3', 'k4'], removal: 'volume k0' }
  await status({ a: PRIMARY, b })
  const [kept, removed] = watch.report().problems
  t.regex(`${kept?.Reason} ${kept?.Advice}`, /volumes k3, k4, and in others .* rm k3 k4$/)
  t.like(removed, { Kind: 'standby-data-removed', Reason: 'host-b has removed volume k0' })
})

test('a worker at another site gets no answer', (t) => {
  t.deepEqual(site().watch.answer('a'), [])
  t.throws(() => site().watch.answer('far'), { code: 'PERMISSION_DENIED' })
})

test('a task is found by its service, its slot or the ID of an earlier attempt', (t) => {
  const task = defined(site().store.get('tasks', 'first'), 'task')
  const ended = { ...task, id: 'db34567890123', status: { ...RUNNING, state: 'shutdown' } } as const
  for (const name of ['web', 'web.1', 'db3456789012']) t.is(findOwnTask([ended, task], name), task)
  t.throws(() => findOwnTask([ended, task], 'db'), { code: 'NOT_FOUND' })
  t.throws(() => findOwnTask([{ ...task, serviceName: 'shop_db' }], 'db'), {
    message: /mean shop_db/,
  })
  t.throws(() => findOwnTask([task, { ...task, slot: 2 }], 'web'), { message: /web\.1.*web\.2/ })
})

test('a command outlasts a restart without a leader, and is then recorded once', async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'skein-outbox-'))
  t.teardown(() => rm(directory, { recursive: true }))
  const { store, clock } = site()
  const requestIds: unknown[] = []
  const propose: Proposer['propose'] = async (_actions, options) => {
    if (requestIds.push(options?.requestId) === 1) throw new SwarmError('NO_LEADER', 'no leader')
    return { index: 1 }
  }
  const context = { signal: new AbortController().signal, requestPass: () => {} }
  const components = {
    ...context,
    clock,
    log,
    random: seededRandom(1),
    nodeId: 'a',
    proposer: { propose },
    loops: testLoops({ store, clock }),
  }
  const open = (): Promise<OverrideOutbox> =>
    OverrideOutbox.open(components, join(directory, 'file'))
  const first = await open()
  first.add(REPORT)
  await t.throwsAsync(first.pass(), { code: 'NO_LEADER' })
  await first.stop()
  for (let restart = 0; restart < 2; restart += 1) {
    const next = await open()
    await next.pass()
    await next.stop()
  }
  t.deepEqual(requestIds, [requestIds[0], requestIds[0]])
})

test('a debug session needs a newer format than the other task commands', (t) => {
  const formats = OVERRIDES.map((override) =>
    minimumFormatFor({ type: 'reportOverride', nodeId: 'a', report: { ...REPORT, override } }),
  )
  t.deepEqual(formats, [4, 4, 4, 5])
})

test("a worker reports only its own commands, and they displace no other node's", (t) => {
  const { store } = site()
  const own = { type: 'reportOverride', nodeId: 'a', report: REPORT } as const
  authorize(store, 'a', [own])
  t.throws(() => authorize(store, 'b', [own]), { code: 'PERMISSION_DENIED' })
  const events: AuditEvent[] = []
  for (let index = 0; index <= OVERRIDE_EVENTS_MAX; index += 1) {
    const entry = transactionOf('r', [index === 0 ? own : { ...own, nodeId: 'b' }])
    recordAuditEvent(events, { ...entry, index, format: LATEST_FORMAT, changes: [] }, store)
  }
  t.is(events.length, OVERRIDE_EVENTS_MAX)
  t.like(events[0], {
    user: 'ann',
    nodeName: 'host-a',
    changes: [{ name: 'web.1', action: 'hold' }],
  })
})

test('a takeover names the period that it has left behind, and where the writes are', async (t) => {
  const { status, watch } = site()
  const reasons = () => watch.report().problems.map(({ Reason, Advice }) => `${Reason} → ${Advice}`)
  const rollback = { fromMs: Date.parse('2026-01-01T10:00:00Z'), untilMs: 1_767_261_640_200 }
  const b = { ...PRIMARY, turn: 1, rollback }
  t.deepEqual((await status({ b })).slice(1), ['standby-unready', 'standby-rollback'])
  t.regex(
    at(reasons(), 1),
    /web.1 on host-b lacks .* since 2026-01-01 10:00:00 UTC; .* by 2026-01-01 10:00:41 UTC, .* only on host-a/,
  )
  t.regex(at(reasons(), 1), /bring host-a back/)
  await status({ a: { ...WAITING, turn: 1 }, b })
  t.regex(at(reasons(), 0), /host-a sets them aside with its next copy/)
  const keptAs = ['db-kept-20260101-100100']
  await status({
    a: { ...WAITING, turn: 1, keptAs },
    b: { ...b, rollback: { ...rollback, keptAs } },
  })
  t.regex(at(reasons(), 0), /10:00:00 UTC onwards; they are on host-a in volume db-kept/)
  t.regex(at(reasons(), 0), /take over on host-a with --from db-kept-20260101-100100;/)
  const removed = { a: { ...WAITING, turn: 1 }, b: { ...b, rollback: { ...rollback, keptAs } } }
  t.deepEqual((await status(removed)).slice(1), [])
})

test('an old copy is a problem once the primary is lost, and after the takeover', async (t) => {
  const { status } = site()
  const b = { ...WAITING, isCopyOld: true }
  t.deepEqual((await status({ a: PRIMARY, b })).slice(1), [])
  t.deepEqual(await status({ b: { ...b, isPartnerServing: true } }), [
    'web.1 is running on host-a; standby on host-b: ready, data 12s old',
  ])
  t.deepEqual((await status({ b })).slice(1), ['standby-copy-old'])
  const rollback = { untilMs: 0, isCopyOld: true }
  t.true((await status({ b: { ...PRIMARY, turn: 1, rollback } })).includes('standby-copy-old'))
})

test('a standby that waits after its start says so once the primary is lost', async (t) => {
  const { status, watch } = site()
  const b = { ...WAITING, isBooting: true }
  t.deepEqual((await status({ a: PRIMARY, b })).slice(1), [])
  t.deepEqual((await status({ b })).slice(1), ['standby-unready'])
  const { Reason, Advice } = at(watch.report().problems, 0)
  t.regex(Reason, /host-b has not heard from host-a since it started, so it waits 5m/)
  t.regex(Advice, /run on host-b: skein task take-over web.1$/)
})

test('a copy that fails on a full disk says when it is retried', async (t) => {
  const { status, watch } = site()
  const copyError = 'node host-b: not enough disk space: the copy needs 58MB, and 36MB is free'
  await status({ a: { ...PRIMARY, copyError }, b: WAITING })
  t.regex(at(watch.report().problems, 0).Advice, /^free some space .* within 5 minutes$/)
})

test('a copy from before the clock went back has an unknown age', async (t) => {
  const { status, watch } = site()
  const lines = await status({ b: { ...WAITING, isCopyOld: true, copyAgeMs: undefined } })
  t.regex(at(lines, 0), /standby on host-b: ready$/)
  t.regex(
    at(watch.report().problems, 0).Reason,
    /the copy on host-b is of unknown age, so it waits/,
  )
})
