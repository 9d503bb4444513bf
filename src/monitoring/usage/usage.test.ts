import test from 'ava'
import type { ExecutionContext } from 'ava'
import * as fc from 'fast-check'
import { FIGURES } from './interfaces.ts'
import type { ContainerReading, HistoryQuery, NodeReading, Series } from './interfaces.ts'
import { defined } from '../../base/assert.ts'
import { silentLogger } from '../../base/log.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { CONTROL_MESSAGE_BYTES_MAX } from '../../mesh/interfaces.ts'
import { connectAll, loopbackMesh, waitUntilConnected } from '../../mesh/testing/swarm.ts'
import { Store } from '../../store/store.ts'
import { nodeDraft, taskDraft, writeTo } from '../../store/testing/fixtures.ts'
import { SERIES_MAX, UsageHistory } from './history.ts'
import { MeshUsage } from './mesh-usage.ts'
import { UsageRecorder } from './recorder.ts'
import { parseBody } from '../../base/mesh-method.ts'
import { READ_METHOD } from './usage-messages.ts'

const MINUTE_MS = 60_000
const HOUR = { stepMinutes: 1, points: 60 }
const DAY = { stepMinutes: 10, points: 144 }
const ZERO = {
  cpuNs: 0,
  memoryBytes: 0,
  memoryLimitBytes: 0,
  receivedBytes: 0,
  sentBytes: 0,
  readBytes: 0,
  writtenBytes: 0,
}

function container(slot: string, fields: Partial<ContainerReading> = {}): ContainerReading {
  return { ...ZERO, id: slot, name: slot, slot, serviceId: 'web', ...fields }
}

function reading(minute: number, containers: ContainerReading[] = []): NodeReading {
  const host = { ...ZERO, cpuNs: minute * 30e9, processors: 2, diskUsedBytes: 0, diskSizeBytes: 0 }
  return { atMs: minute * MINUTE_MS, host, containers }
}

function column(series: Series | undefined, name: (typeof FIGURES)[number]): number[] {
  return [...defined(series, 'series').values].filter(
    (_, index) => FIGURES[index % FIGURES.length] === name,
  )
}

test('a history turns counters into rates, and has no points from before it started', (t) => {
  const history = new UsageHistory()
  for (const minute of [0, 1, 2]) {
    history.record(
      reading(minute, [container('web.1', { cpuNs: minute * 15e9, sentBytes: minute * 600 })]),
    )
  }
  const query = { stepMinutes: 1, points: 3 }
  const [task] = history.query({ ...query, by: 'task' }).series
  t.deepEqual(column(task, 'CPUPercent'), [Number.NaN, 25, 25])
  t.deepEqual(column(task, 'SentBytesPerSecond'), [Number.NaN, 10, 10])
  t.deepEqual(column(history.query({ ...query, by: 'node' }).series[0], 'CPUPercent'), [
    Number.NaN,
    50,
    50,
  ])
})

test('a slot keeps one series across restarts, and a reset counter causes no spike', (t) => {
  const history = new UsageHistory()
  history.record(reading(0, [container('web.1', { id: 'a', cpuNs: 9e12 })]))
  history.record(reading(1, [container('web.1', { id: 'a', cpuNs: 1e9 })]))
  history.record(reading(2, [container('web.1', { id: 'b', cpuNs: 9e12, memoryBytes: 7 })]))
  const { series } = history.query({ by: 'task', stepMinutes: 1, points: 2 })
  t.is(series.length, 1)
  t.deepEqual(column(series[0], 'CPUPercent'), [0, 0])
  t.deepEqual(column(series[0], 'MemoryBytes'), [0, 7])
})

test('a container that started since the last sample counts from zero, and has no earlier points', (t) => {
  const history = new UsageHistory()
  const run = (id: string) => [
    container('web.1', { id, ageMs: 30_000, cpuNs: 30e9, writtenBytes: 600 }),
  ]
  for (const [minute, containers] of [[], [], run('a'), run('b'), []].entries()) {
    history.record(reading(minute, containers))
  }
  const [task] = history.query({ by: 'task', stepMinutes: 1, points: 4 }).series
  t.deepEqual(column(task, 'CPUPercent'), [Number.NaN, 50, 50, Number.NaN])
  const totals = [HOUR, DAY].map(
    (period) => history.query({ by: 'task', ...period }).series[0]?.totals.WrittenBytes,
  )
  t.deepEqual(totals, [1200, 1200])
})

test("every point is the average of the service's total, through gaps and wrap-arounds", async (t) => {
  const sample = fc.record({
    gap: fc.oneof(
      { weight: 8, arbitrary: fc.constant(1) },
      { weight: 1, arbitrary: fc.integer({ min: 2, max: 700 }) },
    ),
    memory: fc.array(fc.integer({ min: 0, max: 1000 }), { minLength: 1, maxLength: 3 }),
  })
  const property = fc.property(
    fc.array(sample, { minLength: 1, maxLength: 100, size: 'max' }),
    (samples) => {
      const history = new UsageHistory()
      history.record(reading(0))
      let now = 0
      const totals = samples.map(({ gap, memory }) => {
        now += gap
        history.record(
          reading(
            now,
            memory.map((memoryBytes, slot) => container(`web.${slot}`, { memoryBytes })),
          ),
        )
        return { minute: now - 1, total: memory.reduce((a, b) => a + b) }
      })
      for (const { stepMinutes, points } of [HOUR, DAY]) {
        const expected = Array.from({ length: points }, (_, point) => {
          const step = Math.floor((now - 1) / stepMinutes) - points + 1 + point
          const inStep = totals.filter(({ minute }) => Math.floor(minute / stepMinutes) === step)
          return Math.fround(inStep.reduce((sum, { total }) => sum + total, 0) / inStep.length)
        })
        t.deepEqual(
          column(history.query({ by: 'service', stepMinutes, points }).series[0], 'MemoryBytes'),
          expected,
        )
      }
    },
  )
  await fc.assert(property, { numRuns: 40 })
})

test('a full history drops stopped containers first, reports what it leaves out, and fits a message', (t) => {
  const many = (prefix: string, length: number) =>
    Array.from({ length }, (_, n) => container(`${prefix}.${n}`))
  const history = new UsageHistory()
  const query: HistoryQuery = { by: 'task', ...DAY }
  history.record(reading(0))
  history.record(reading(1, many('old', 2)))
  history.record(reading(2, many('old', 1)))
  history.record(reading(3, many('new', SERIES_MAX - 1)))
  const full = history.query(query)
  t.deepEqual(
    full.series.map(({ name }) => name).filter((name) => name.startsWith('old')),
    ['old.0'],
  )
  t.true(full.isComplete)

  history.record(reading(4, many('new', SERIES_MAX + 50)))
  const { series, isComplete } = history.query(query)
  t.deepEqual([series.length, isComplete], [SERIES_MAX, false])
  t.true(
    series.reduce((sum, { values }) => sum + values.byteLength + 1000, 0) <
      CONTROL_MESSAGE_BYTES_MAX,
  )

  history.record(reading(4 + 24 * 60))
  t.deepEqual(history.query(query), { series: [], isComplete: true })
})

test('the recorder samples once a minute, logs a lasting failure once, and leaves no timer', async (t) => {
  const clock = new ManualClock()
  const warnings: string[] = []
  let samples = 0
  const read = () =>
    [4, 5].includes(++samples)
      ? Promise.reject(new Error('EIO'))
      : Promise.resolve(reading(clock.monotonicMs() / MINUTE_MS))
  const log = {
    ...silentLogger,
    warn: (_fields: object, message: string) => void warnings.push(message),
  }
  const recorder = new UsageRecorder({ clock, log, local: { read } })
  await clock.advance(6 * MINUTE_MS)
  const [node] = recorder.history.query({ by: 'node', stepMinutes: 1, points: 5 }).series
  t.deepEqual(column(node, 'CPUPercent'), [50, 50, Number.NaN, Number.NaN, 50])
  t.deepEqual(warnings, ['could not sample resource usage'])
  await recorder[Symbol.asyncDispose]()
  t.is(clock.pending, 0)
})

/** Connects a manager and a worker. Only the worker keeps a history. */
async function connect(t: ExecutionContext, workerReading: () => unknown) {
  const meshes = await Promise.all([loopbackMesh(), loopbackMesh()])
  t.teardown(() => Promise.all(meshes.map((mesh) => mesh.close())))
  connectAll(meshes)
  await waitUntilConnected(meshes)
  const [managerId, workerId] = [meshes[0].self.nodeId, meshes[1].self.nodeId]
  const store = new Store()
  writeTo(
    store,
    {
      type: 'create',
      table: 'nodes',
      object: nodeDraft(managerId, { spec: { Role: 'manager', Availability: 'active' } }),
    },
    { type: 'create', table: 'nodes', object: nodeDraft(workerId) },
    {
      type: 'create',
      table: 'tasks',
      object: taskDraft('own', { serviceId: 'web', nodeId: workerId }),
    },
    {
      type: 'create',
      table: 'tasks',
      object: taskDraft('foreign', { serviceId: 'web', nodeId: managerId }),
    },
  )
  const history = new UsageHistory()
  const [manager, worker] = meshes.map((mesh, index) => {
    const member = { nodeId: mesh.self.nodeId, store, mesh }
    const local = { read: () => Promise.resolve(workerReading() as NodeReading) }
    mesh.setManagerCheck((caller) => store.get('nodes', caller)?.spec.Role === 'manager')
    const usage = new MeshUsage({
      local,
      history: index === 1 ? history : undefined,
      member: () => member,
    })
    return { usage, id: member.nodeId, serve: () => usage.serve(member) }
  })
  return { manager: defined(manager, 'manager'), worker: defined(worker, 'worker'), history }
}

const { signal } = new AbortController()

test("a manager reads a worker's usage and history, but a worker cannot read a manager's", async (t) => {
  const sent = reading(1, [container('own', { memoryBytes: 5 }), container('foreign')])
  const { manager, worker, history } = await connect(t, () => sent)
  await t.throwsAsync(manager.usage.read(worker.id, { signal }), {
    message: /release that cannot report/,
  })
  worker.serve()
  manager.serve()
  t.deepEqual(await manager.usage.read(worker.id, { signal }), {
    ...sent,
    containers: sent.containers.slice(0, 1),
  })

  history.record(reading(0))
  history.record(sent)
  const query: HistoryQuery = { by: 'task', ...DAY }
  t.deepEqual(await manager.usage.history(worker.id, query, signal), history.query(query))
  await t.throwsAsync(manager.usage.history(manager.id, query, signal), {
    message: /--stats-history off/,
  })

  await t.throwsAsync(worker.usage.read(manager.id, { signal }), { code: 'PERMISSION_DENIED' })
  await t.throwsAsync(worker.usage.history(manager.id, query, signal), {
    code: 'PERMISSION_DENIED',
  })
})

test('malformed readings and oversized queries are refused', async (t) => {
  let sent: unknown
  const { manager, worker } = await connect(t, () => sent)
  worker.serve()
  const bad = [Number.NaN, -1, Infinity].map((cpuNs) => reading(1, [container('own', { cpuNs })]))
  for (sent of [null, { atMs: 1 }, ...bad]) {
    await t.throwsAsync(manager.usage.read(worker.id, { signal }), { code: 'INVALID_ARGUMENT' })
  }
  const query: HistoryQuery = { by: 'node', stepMinutes: 1, points: 1e9 }
  await t.throwsAsync(manager.usage.history(worker.id, query, signal), {
    message: /at points \(Too big/,
  })
})

test('a reading is refused at its first invalid container, however many follow', (t) => {
  const traffic = { receivedBytes: 0, sentBytes: 0, readBytes: 0, writtenBytes: 0 }
  const names = { id: 'a', name: '', slot: '', serviceId: '' }
  const invalid = { ...traffic, ...names, cpuNs: -1, memoryBytes: 0, memoryLimitBytes: 0 }
  const unread = new Proxy({}, { get: () => t.fail('the next container must not be read') })
  const body = { atMs: 0, containers: [invalid, unread] }
  t.throws(() => parseBody(READ_METHOD.response, body, 'reading'), { code: 'INVALID_ARGUMENT' })
})
