/** Tests how a manager combines scripted nodes, and how a node guards its side. */
import { once } from 'node:events'
import test from 'ava'
import { BATCH_BYTES_MAX, BatchWriter } from './batch-writer.ts'
import type { TraceRecord, TraceTarget } from './api-types.ts'
import { systemClock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { Store } from '../../store/store.ts'
import {
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  writeTo,
} from '../../store/testing/fixtures.ts'
import { NodeTracer } from './node-tracer.ts'
import { SwarmTrace, type SwarmTraceComponents } from './swarm-trace.ts'
import { TaskSelection } from './task-selection.ts'
import { decodeReport, encodeReport, type Report } from './trace-protocol.ts'
import { parseBody } from '../../base/mesh-method.ts'
import { TRACE_METHOD } from './methods.ts'

const SERVICE = { serviceId: 'web' }
const NEVER = new AbortController().signal

/** A node's reports before and after it is asked to finish, or the error that it fails with. */
type Script = { readonly first: readonly Report[]; readonly last?: readonly Report[] } | SwarmError

/** Creates the workers `a`, `b` and `spare`. Task `ta` runs on `a`, and `tb` on `b`. */
function createStore(): Store {
  const store = new Store()
  const spec = { ...nodeDraft('').spec, Role: 'worker' } as const
  const tasks = ['a', 'b'].map((nodeId, index) =>
    taskDraft(`t${nodeId}`, { nodeId, serviceId: 'web', serviceName: 'web', slot: index + 1 }),
  )
  writeTo(
    store,
    ...['a', 'b', 'spare'].map(
      (id) => ({ type: 'create', table: 'nodes', object: nodeDraft(id, { spec }) }) as const,
    ),
    { type: 'create', table: 'services', object: serviceDraft('web', serviceSpec('web')) },
    ...tasks.map((object) => ({ type: 'create', table: 'tasks', object }) as const),
  )
  return store
}

function run(
  store: Store,
  target: TraceTarget,
  scripts: Readonly<Record<string, Script>>,
): AsyncIterable<TraceRecord> {
  const openNode: SwarmTraceComponents['openNode'] = async function* (nodeId, { signal, finish }) {
    const script = scripts[nodeId] ?? { first: [] }
    if (script instanceof SwarmError) throw script
    yield* script.first
    if (!finish.aborted) await once(finish, 'abort', { signal })
    yield* script.last ?? []
  }
  return new SwarmTrace({ store, clock: systemClock, openNode }, target, NEVER).run()
}

test('a trace fails, after giving every reason, if none of the tasks can be traced', async (t) => {
  const records = run(createStore(), SERVICE, {
    a: new SwarmError('UNIMPLEMENTED', 'no handler'),
    b: { first: [{ Type: 'untraceable', TaskID: 'tb', Slot: 2, Reason: 'a sandbox' }] },
    spare: new SwarmError('FAILED_PRECONDITION', 'this node has no task, so it is not mentioned'),
  })
  const reasons: string[] = []
  const read = async (): Promise<void> => {
    for await (const record of records)
      if ('Reason' in record) reasons.push(`${record.NodeID}: ${record.Reason}`)
  }
  await t.throwsAsync(read, { message: "none of this service's tasks can be traced" })
  t.deepEqual(reasons.toSorted(), [
    'a: its release of Skein cannot trace; upgrade it',
    'b: a sandbox',
  ])
})

test('a node that cannot trace is named, and the others continue', async (t) => {
  const records = run(createStore(), SERVICE, {
    a: new SwarmError('FAILED_PRECONDITION', 'no libbpf'),
    b: {
      first: [
        { Type: 'attached', TaskID: 'tb', Slot: 2 },
        { Type: 'lost', Count: 3 },
      ],
    },
  })
  const byType = new Map<string, TraceRecord>()
  for await (const record of records) if (byType.set(record.Type, record).size === 3) break
  t.like(Object.fromEntries(byType), {
    unavailable: { NodeID: 'a', Reason: 'no libbpf' },
    attached: { NodeID: 'b', Task: 'web.2.tb' },
    lost: { NodeID: 'b', Count: 3 },
  })
})

test('the trace of a task ends with the task, after the last reports of its node', async (t) => {
  const store = createStore()
  const script = { first: [{ Type: 'ready' }], last: [{ Type: 'lost', Count: 1 }] } as const
  const types: string[] = []
  for await (const { Type } of run(store, { taskId: 'ta' }, { a: script, b: script })) {
    types.push(Type)
    if (Type === 'ready') writeTo(store, { type: 'remove', table: 'tasks', id: 'ta' })
  }
  t.deepEqual(types, ['ready', 'lost'])
})

test('a node refuses to trace for a worker', async (t) => {
  const tracer = new NodeTracer({
    store: createStore(),
    clock: systemClock,
    log: silentLogger,
    agent: { tasks: () => [], onChange: () => () => {} },
    whyUntraceable: () => Promise.resolve(undefined),
  })
  const reports = tracer.trace('a', SERVICE, { signal: NEVER, finish: NEVER })
  await t.throwsAsync(reports.next(), { code: 'PERMISSION_DENIED' })
})

test('a starting task is watched immediately, and its events are dropped if it is sandboxed', async (t) => {
  const tasks = createStore()
    .list('tasks')
    .map((task) => ({ ...task, status: { ...task.status, state: 'starting' as const } }))
  const watched = new Set<string>()
  using selection = new TaskSelection(
    {
      agent: { tasks: () => tasks, onChange: () => () => {} },
      whyUntraceable: (id) => Promise.resolve(id === 'tb' ? 'a sandbox' : undefined),
    },
    { watch: (id) => void watched.add(id), unwatch: (id) => void watched.delete(id) },
    SERVICE,
  )
  t.deepEqual([...watched], ['ta', 'tb'])
  const event = {
    Type: 'oom',
    Time: '',
    Slot: 1,
    PID: 2,
    ParentPID: 1,
    UID: 0,
    Command: 'sh',
  } as const
  const reports = await selection.toReports(tasks.map(({ id }) => ({ ...event, TaskID: id })))
  t.deepEqual(
    reports.map(({ Type, TaskID }) => `${Type} ${TaskID}`),
    ['attached ta', 'untraceable tb', 'oom ta'],
  )
  t.deepEqual([...watched], ['ta'])
})

test('malformed messages are refused, and a report cannot name its own node', (t) => {
  const roundTrip = (report: object): Report =>
    decodeReport(encodeReport(report as Report).subarray(4))
  t.deepEqual(roundTrip({ Type: 'lost', Count: 1, Node: 'other' }), { Type: 'lost', Count: 1 })
  t.throws(() => roundTrip({ Type: 'lost', Count: -1 }), { code: 'INVALID_ARGUMENT' })
  t.throws(() => parseBody(TRACE_METHOD.header, { taskId: '../x' }, 'header'), {
    code: 'INVALID_ARGUMENT',
  })
})

test('small writes are batched, and a failed write is reported to the caller', async (t) => {
  const chunks: number[] = []
  const writer = new BatchWriter({
    write: (chunk) => {
      chunks.push(chunk.length)
      return Promise.resolve()
    },
  })
  for (let line = 0; line < 3000; line += 1) await writer.write(Buffer.alloc(100))
  await writer.flush()
  t.is(
    chunks.reduce((sum, length) => sum + length, 0),
    300_000,
  )
  t.true(chunks.length <= Math.ceil(300_000 / BATCH_BYTES_MAX) + 1)
  const broken = new BatchWriter({ write: () => Promise.reject(new Error('reset')) })
  await broken.write(Buffer.alloc(1))
  await t.throwsAsync(broken.flush(), { message: 'reset' })
  await t.throwsAsync(broken.write(Buffer.alloc(1)), { message: 'reset' })
})
