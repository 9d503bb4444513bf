/**
 * Tests the log reader and server over real meshes with scripted logs, and their helpers in
 * isolation.
 */
import { Readable } from 'node:stream'
import { setImmediate } from 'node:timers/promises'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import * as fc from 'fast-check'
import type { LogOptions } from './interfaces.ts'
import { until } from '../base/testing/until.ts'
import { systemClock, type Clock } from '../base/clock.ts'
import type { Duplex } from '../mesh/interfaces.ts'
import { FrameReader } from '../mesh/streams/frames.ts'
import { rejectionOf } from '../mesh/testing/swarm.ts'
import { requiredFormat } from '../store/features.ts'
import { STACK_LABEL } from '../store/specs/spec.ts'
import { FIXTURE_TIME, serviceDraft, serviceSpec, taskDraft } from '../store/testing/fixtures.ts'
import { LogMerge } from './log-merge.ts'
import { LOGS_METHOD, LOG_RECORD_BYTES_MAX, decodeLines, encodeLines } from './log-protocol.ts'
import { BACKLOG_WAIT_MS, FOLLOWED_LOGS_MAX, SwarmLogReader } from './log-reader.ts'
import { LogServer, SERVED_LOGS_MAX } from './log-server.ts'
import {
  LogCollector,
  OPTIONS,
  SERVICE,
  addTask,
  logLine,
  startCluster,
} from './testing/log-cluster.ts'
import { parseBody } from '../base/mesh-method.ts'

test('logs are read from local and remote tasks and labelled with their origin', async (t) => {
  const cluster = await startCluster(t)
  const { manager, worker } = cluster
  addTask(cluster, 'local', manager, logLine('one'), logLine('two'))
  addTask(cluster, 'remote', worker, logLine('three'), { ...logLine('four'), stream: 'stderr' })
  addTask(cluster, 'notyet', worker)
  const collector = new LogCollector(manager, SERVICE)
  await collector.done
  t.deepEqual(collector.lines.toSorted(), [
    'local: one',
    'local: two',
    'remote: four',
    'remote: three',
  ])
  const four = collector.records.find((record) => record.line === 'four\n')
  t.like(four, {
    ...{ taskId: 'remote', nodeId: worker.nodeId, serviceId: 'service', stream: 'stderr' },
    timestamp: '2026-01-01T00:00:00.000000001Z',
  })
  const errors = new LogCollector(manager, SERVICE, { stdout: false })
  await errors.done
  t.deepEqual(errors.lines, ['remote: four'])
  const last = new LogCollector(manager, { taskId: 'local' }, { tail: 1 })
  await last.done
  t.deepEqual(last.lines, ['local: two'])
})

test("following a log fails when the node's replica shuts down", async (t) => {
  const cluster = await startCluster(t)
  const { manager } = cluster
  addTask(cluster, 'local', manager, logLine('one'))
  const following = new LogCollector(manager, SERVICE, { follow: true })
  await until(() => following.lines.length === 1)
  manager.reader.close()
  t.like(await rejectionOf(following.done), { code: 'SHUTTING_DOWN' })
  t.like(await rejectionOf(new LogCollector(manager, SERVICE).done), { code: 'SHUTTING_DOWN' })
})

test('a reader limits the tasks it follows, and a node limits the logs it serves', async (t) => {
  const cluster = await startCluster(t)
  const { manager, worker } = cluster
  for (let index = 0; index < FOLLOWED_LOGS_MAX; index += 1) {
    addTask(cluster, `task${index}`, worker, logLine('one'))
  }
  const all = new LogCollector(manager, SERVICE, { follow: true })
  await until('all logs to be open', () => worker.logs.reading === SERVED_LOGS_MAX)
  const another = new LogCollector(manager, { taskId: 'task0' })
  await t.throwsAsync(another.done, { message: /the limit of 256 open logs/ })
  addTask(cluster, 'last', manager, logLine('one'))
  await t.throwsAsync(all.done, { message: /cannot follow more than 256 tasks/ })
  await until('all logs to be closed', () => worker.logs.reading === 0)
})

test('thousands of lines cross the mesh intact and in order', async (t) => {
  const cluster = await startCluster(t)
  const texts = Array.from(
    { length: 5000 },
    (_, index) => `line ${index} ${'x'.repeat(index % 90)}`,
  )
  addTask(cluster, 'remote', cluster.worker, ...texts.map((text) => logLine(text)))
  const collector = new LogCollector(cluster.manager, SERVICE)
  await collector.done
  t.deepEqual(
    collector.lines,
    texts.map((text) => `remote: ${text}`),
  )
})

test('a log request from a worker is rejected', async (t) => {
  const cluster = await startCluster(t)
  const { manager, worker } = cluster
  manager.logs.write('local', logLine('secret'))
  const request = { taskId: 'local', ...OPTIONS }
  const denied = await rejectionOf(
    worker.mesh.openStream(manager.nodeId, LOGS_METHOD, request).then(readAll),
  )
  t.like(denied, { code: 'PERMISSION_DENIED' })
  const malformed = { ...request, taskId: '../../etc' }
  const other = await rejectionOf(
    manager.mesh.openStream(worker.nodeId, LOGS_METHOD, malformed).then(readAll),
  )
  t.like(other, { code: 'INVALID_ARGUMENT' })
})

async function readAll(stream: Duplex): Promise<void> {
  const incoming = stream.source[Symbol.asyncIterator]()
  while ((await incoming.next()).done !== true) continue
}

test('an unreachable node does not block the other logs, and is named at the end', async (t) => {
  const cluster = await startCluster(t)
  const { manager, worker } = cluster
  addTask(cluster, 'local', manager, logLine('one'))
  addTask(cluster, 'remote', worker, logLine('two'))
  await worker.mesh.close()
  const collector = new LogCollector(manager, SERVICE)
  const error = await rejectionOf(collector.done)
  t.deepEqual(collector.lines, ['local: one'])
  t.like(error, { code: 'UNAVAILABLE' })
  t.regex(
    error.message,
    new RegExp(`incomplete log stream.*node ${worker.nodeId} is not available`),
  )
})

test('following shows new lines and new tasks, and ends when the service is removed', async (t) => {
  const cluster = await startCluster(t)
  const { manager, worker } = cluster
  addTask(cluster, 'remote', worker, logLine('old'), logLine('one'))
  const collector = new LogCollector(manager, SERVICE, { follow: true, tail: 1 })
  await until(() => collector.lines.includes('remote: one'))
  worker.logs.write('remote', logLine('two'))
  await until(() => collector.lines.includes('remote: two'))
  addTask(cluster, 'later', manager, logLine('first'), logLine('second'))
  await until(() => collector.lines.includes('later: second'))
  t.deepEqual(collector.lines, ['remote: one', 'remote: two', 'later: first', 'later: second'])
  cluster.apply({ type: 'remove', table: 'services', id: 'service' })
  worker.logs.end('remote')
  manager.logs.end('later')
  await collector.done
  t.is(worker.logs.reading + manager.logs.reading, 0)
})

test('cancelling a followed log ends it without an error and leaves nothing open', async (t) => {
  const cluster = await startCluster(t)
  const { manager, worker } = cluster
  addTask(cluster, 'local', manager, logLine('one'))
  addTask(cluster, 'remote', worker, logLine('two'))
  const collector = new LogCollector(manager, SERVICE, { follow: true })
  await until(() => collector.lines.length === 2)
  collector.cancel()
  await collector.done
  await until(() => worker.logs.reading + manager.logs.reading === 0)
  t.pass()
})

test('following reports missing lines and resumes without duplicates', async (t) => {
  const cluster = await startCluster(t)
  const { manager, worker } = cluster
  addTask(cluster, 'remote', worker, logLine('one', 1))
  const collector = new LogCollector(manager, SERVICE, { follow: true })
  await until(() => collector.lines.includes('remote: one'))
  worker.server.close()
  await until(() =>
    collector.lines.some((line) => line.startsWith('remote: skein: lines are missing')),
  )
  worker.logs.write('remote', logLine('two', 2))
  worker.server = new LogServer({ agent: worker.logs })
  await until(() => collector.lines.includes('remote: two'))
  collector.cancel()
  await collector.done
  t.deepEqual(
    collector.lines.filter((line) => !line.includes('missing')),
    ['remote: one', 'remote: two'],
  )
})

test('after a reconnect, following resumes within a group of lines that share a timestamp', async (t) => {
  const cluster = await startCluster(t)
  const { manager, worker } = cluster
  addTask(cluster, 'remote', worker, logLine('one'), logLine('two'))
  const collector = new LogCollector(manager, SERVICE, { follow: true })
  await until(() => collector.lines.includes('remote: two'))
  worker.server.close()
  await until(() => collector.lines.some((line) => line.includes('missing')))
  worker.logs.write('remote', logLine('three'), logLine('four', 1))
  worker.server = new LogServer({ agent: worker.logs })
  await until(() => collector.lines.includes('remote: four'))
  collector.cancel()
  await collector.done
  t.deepEqual(
    collector.lines.filter((line) => !line.includes('missing')),
    ['remote: one', 'remote: two', 'remote: three', 'remote: four'],
  )
})

test('following fails if a task is removed before its log was read to the end', async (t) => {
  const cluster = await startCluster(t)
  addTask(cluster, 'remote', cluster.worker, logLine('one'))
  const collector = new LogCollector(cluster.manager, { taskId: 'remote' }, { follow: true })
  await until(() => collector.lines.includes('remote: one'))
  cluster.apply({ type: 'remove', table: 'tasks', id: 'remote' })
  cluster.worker.server.close()
  await t.throwsAsync(collector.done, { message: /incomplete log stream/ })
})

/** Returns a clock that starts at a second of `logLine`, and whose timers the test fires. */
function scriptedClock(second: number) {
  let nowMs = atSecond(second)
  const timers = new Set<{ readonly dueMs: number; readonly callback: () => void }>()
  const clock: Clock = {
    ...systemClock,
    wallMs: () => nowMs,
    after(delayMs, callback) {
      const timer = { dueMs: nowMs + delayMs, callback }
      timers.add(timer)
      return { cancel: () => timers.delete(timer) }
    },
  }
  const advance = (ms: number): void => {
    nowMs += ms
    for (const timer of timers) if (timer.dueMs <= nowMs && timers.delete(timer)) timer.callback()
  }
  return { clock, advance }
}

function atSecond(second: number): number {
  return Date.parse(logLine('', second).time)
}

function linesAt(...seconds: readonly number[]) {
  return seconds.map((second) => logLine(String(second), second))
}

async function startWithClock(t: ExecutionContext, second: number, format?: number) {
  const cluster = await startCluster(t, format)
  const { clock, advance } = scriptedClock(second)
  const { logs: agent, mesh, nodeId } = cluster.manager
  const reader = new SwarmLogReader({ store: cluster.store, agent, mesh, clock }, { nodeId })
  return { ...cluster, manager: { ...cluster.manager, reader }, advance }
}

for (const follow of [false, true]) {
  test(`existing lines are merged by time ${follow ? 'with' : 'without'} follow`, async (t) => {
    const cluster = await startWithClock(t, 50)
    const { manager, worker } = cluster
    addTask(cluster, 'local', manager, ...linesAt(2, 3, 6))
    addTask(cluster, 'remote', worker, ...linesAt(1, 4))
    const inBerlin = { ...logLine('5'), time: '2026-01-01T01:00:05.5+01:00' }
    addTask(cluster, 'abroad', worker, inBerlin)
    addTask(cluster, 'notyet', worker)
    const collector = new LogCollector(manager, SERVICE, { follow })
    await (follow ? until(() => collector.lines.length === 6) : collector.done)
    collector.cancel()
    await collector.done
    t.is(collector.lines.map((line) => line.at(-1)).join(''), '123456')
  })
}

test('the runs of a job appear in order, even if there are more than can be followed', async (t) => {
  const cluster = await startWithClock(t, 50)
  const status = { state: 'complete', timestamp: FIXTURE_TIME, message: '' } as const
  const expected = Array.from({ length: FOLLOWED_LOGS_MAX + 10 }, (_, run) => {
    const id = `run${run}`
    const { logs, nodeId } = run % 50 === 0 ? cluster.worker : cluster.manager
    const time = new Date(atSecond(0) + run).toISOString()
    logs.write(id, { ...logLine('begin'), time }, { ...logLine('end'), time })
    logs.end(id)
    cluster.apply({ type: 'create', table: 'tasks', object: taskDraft(id, { nodeId, status }) })
    return [`${id}: begin`, `${id}: end`]
  }).flat()
  const collector = new LogCollector(cluster.manager, SERVICE, { follow: true })
  cluster.apply({ type: 'remove', table: 'services', id: 'service' })
  await collector.done
  t.deepEqual(collector.lines, expected)
})

test('a follower stops waiting for an older node, which never marks its backlog', async (t) => {
  const cluster = await startWithClock(t, 50)
  cluster.worker.logs.isOld = true
  addTask(cluster, 'local', cluster.manager, ...linesAt(2))
  addTask(cluster, 'remote', cluster.worker, ...linesAt(1))
  const collector = new LogCollector(cluster.manager, SERVICE, { follow: true })
  await until(() => collector.lines.length === 1)
  cluster.advance(BACKLOG_WAIT_MS)
  await until(() => collector.lines.length === 2)
  collector.cancel()
  await collector.done
  t.deepEqual(collector.lines, ['remote: 1', 'local: 2'])
})

for (const isOld of [false, true]) {
  const node = isOld ? 'a node that ignores it' : 'a current node'
  const format = isOld ? requiredFormat('logRanges') - 1 : undefined

  test(`the tail is counted back from a past end time on ${node}`, async (t) => {
    const cluster = await startWithClock(t, 50, format)
    cluster.worker.logs.isOld = isOld
    addTask(cluster, 'remote', cluster.worker, ...linesAt(1, 2, 3, 4, 5, 6, 7, 8))
    const read = async (options: Partial<LogOptions>): Promise<string> => {
      const range = { untilMs: atSecond(5), ...options }
      const collector = new LogCollector(cluster.manager, SERVICE, range)
      await collector.done
      return collector.lines.map((line) => line.at(-1)).join('')
    }
    t.is(await read({}), '12345')
    t.is(await read({ tail: 2 }), '45')
    t.is(await read({ tail: 0 }), '')
    t.is(await read({ tail: 3, sinceMs: atSecond(4) - 1, follow: true }), '45')
  })

  test(`following ends at a future end time on ${node}`, async (t) => {
    const cluster = await startWithClock(t, 2, format)
    const { manager, worker } = cluster
    worker.logs.isOld = isOld
    addTask(cluster, 'remote', worker, ...linesAt(1))
    const collector = new LogCollector(manager, SERVICE, { follow: true, untilMs: atSecond(5) })
    await until(() => collector.lines.length === 1)
    worker.logs.write('remote', ...linesAt(4, 6))
    cluster.advance(10_000)
    await collector.done
    t.deepEqual(collector.lines, ['remote: 1', 'remote: 4'])
  })
}

test('following fails if a node is still unreachable at the end time', async (t) => {
  const cluster = await startWithClock(t, 2)
  addTask(cluster, 'remote', cluster.worker, ...linesAt(1))
  cluster.worker.server.close()
  const range = { follow: true, untilMs: atSecond(5) }
  const collector = new LogCollector(cluster.manager, SERVICE, range)
  await until(() => collector.lines.some((line) => line.includes('missing')))
  cluster.advance(10_000)
  await t.throwsAsync(collector.done, { message: /incomplete log stream/ })
})

test('following a stack shows its new services and tasks, and ends with the stack', async (t) => {
  const { manager, worker, apply } = await startCluster(t)
  const addService = (name: string, stack: string): void => {
    const spec = serviceSpec(`${stack}_${name}`, 1, { Labels: { [STACK_LABEL]: stack } })
    apply({ type: 'create', table: 'services', object: serviceDraft(name, spec) })
    addRun(name, `${name}1`)
  }
  const addRun = (serviceId: string, id: string): void => {
    worker.logs.write(id, logLine('up'))
    worker.logs.end(id)
    const object = taskDraft(id, { serviceId, nodeId: worker.nodeId })
    apply({ type: 'create', table: 'tasks', object })
  }
  addService('app', 'shop')
  addService('blog', 'site')
  const all = new LogCollector(manager, { stack: 'shop', services: [] }, { follow: true })
  const one = new LogCollector(manager, { stack: 'shop', services: ['shop_app'] }, { follow: true })
  addService('db', 'shop')
  addRun('app', 'app2')
  await until(() => all.lines.length === 3 && one.lines.length === 2)
  for (const id of ['app', 'db']) apply({ type: 'remove', table: 'services', id })
  await Promise.all([all.done, one.done])
  t.deepEqual(all.lines.toSorted(), ['app1: up', 'app2: up', 'db1: up'])
  t.deepEqual(one.lines.toSorted(), ['app1: up', 'app2: up'])
})

test('records survive encoding, long lines are truncated, and malformed input is rejected', (t) => {
  const lines = [
    { ...logLine(' tea for two ☕\r\u2028'), stream: 'stderr' } as const,
    ...['', '☕'.repeat(100_000), '☕'.repeat(100_000), 'last'].map((text) => logLine(text)),
  ]
  const tooLong = logLine('☕'.repeat(LOG_RECORD_BYTES_MAX))
  const expected = [...lines, logLine('☕'.repeat(LOG_RECORD_BYTES_MAX / 8))]
  for (const acceptsBatches of [false, true]) {
    const bytes = encodeLines([...lines, tooLong], { acceptsBatches })
    const frames = new FrameReader(LOG_RECORD_BYTES_MAX).push(bytes)
    t.is(frames.length, acceptsBatches ? 3 : 6)
    t.deepEqual(frames.flatMap(decodeLines), expected)
  }
  for (const text of ['nonsense', '\u00C1nonsense\n', '\u00C1stdout 2026 no newline']) {
    t.throws(() => decodeLines(Buffer.from(text, 'latin1')), { code: 'INVALID_ARGUMENT' })
  }
  t.throws(() => parseBody(LOGS_METHOD.header, { taskId: 'a', ...OPTIONS, tail: -1 }, 'header'), {
    code: 'INVALID_ARGUMENT',
  })
})

test('a merge blocks its sources while it is not being read', async (t) => {
  const merge = new LogMerge<number>()
  let produced = 0
  const source = async function* (): AsyncGenerator<number[]> {
    for (;;) yield [(produced += 1)]
  }
  merge.add(source())
  const records = merge.read()
  await records.next()
  await setImmediate()
  t.is(produced, 2)
  await records.return(undefined)
  await merge.waitForSources()
  t.is(merge.active, 0)
})

test.serial('a merge orders batches as if it took one record at a time', async (t) => {
  const logs = fc.array(fc.array(fc.array(fc.nat(9), { size: 'medium' })), { maxLength: 6 })
  const property = fc.property(logs, async (sources) => {
    const merge = new LogMerge<string>((record) => record.charAt(0))
    const named = sources.map((batches, source) =>
      batches.map((times) => times.map((time) => `${time} from ${source}`)),
    )
    for (const batches of named) merge.addBacklog(() => Readable.from(batches))
    merge.seal()
    const queues = named.map((batches) => batches.flat())
    const expected = queues.flat().map(() => {
      const [oldest] = queues.flatMap((queue) => queue.slice(0, 1)).toSorted()
      return queues.find(([first]) => first === oldest)?.shift()
    })
    t.is((await Array.fromAsync(merge.read())).flat().join(), expected.join())
  })
  await fc.assert(property, { numRuns: 25 })
})
