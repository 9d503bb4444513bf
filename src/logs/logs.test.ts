/**
 * Tests the log reader and server over real meshes with scripted logs, and their helpers in
 * isolation.
 */
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { until } from '../base/testing/until.ts'
import type { LogLine } from '../runtime/output/task-log.ts'
import type { LogOptions, LogRecord, LogTarget } from './interfaces.ts'
import { systemClock } from '../base/clock.ts'
import { SwarmError } from '../base/errors.ts'
import type { MeshHost } from '../mesh/mesh.ts'
import type { Duplex } from '../mesh/interfaces.ts'
import { connectAll, waitUntilConnected, rejectionOf, loopbackMesh } from '../mesh/testing/swarm.ts'
import { Store } from '../store/store.ts'
import {
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  transactionOf,
} from '../store/testing/fixtures.ts'
import type { Action } from '../store/transactions/transaction.ts'
import { BATCH_BYTES_MAX, BatchWriter } from './batch-writer.ts'
import { LogMerge, MERGED_RECORDS_MAX } from './log-merge.ts'
import { LOGS_METHOD, LOG_RECORD_BYTES_MAX, decodeLine, encodeLine } from './log-protocol.ts'
import { FOLLOWED_LOGS_MAX, SwarmLogReader } from './log-reader.ts'
import { LogServer, SERVED_LOGS_MAX, type LocalLogs } from './log-server.ts'
import { parseBody } from '../base/mesh-method.ts'

const OPTIONS = { stdout: true, stderr: true, follow: false }

function logLine(text: string, second = 0): LogLine {
  const time = `2026-01-01T00:00:${String(second).padStart(2, '0')}.000000001+00:00`
  return { stream: 'stdout', time, line: text }
}

/** One node's logs, written by the test. */
class ScriptedLogs implements LocalLogs {
  readonly #lines = new Map<string, LogLine[]>()
  readonly #ended = new Set<string>()
  /** Number of reads in progress. */
  reading = 0

  write(taskId: string, ...lines: readonly LogLine[]): void {
    this.#lines.set(taskId, [...(this.#lines.get(taskId) ?? []), ...lines])
  }

  end(taskId: string): void {
    this.#ended.add(taskId)
  }

  readLogs(
    taskId: string,
    query: Parameters<LocalLogs['readLogs']>[1] = {},
  ): AsyncIterable<LogLine> {
    if (!this.#lines.has(taskId)) throw new SwarmError('NOT_FOUND', `task ${taskId}: not here`)
    return this.#read(taskId, query)
  }

  async *#read(
    taskId: string,
    query: NonNullable<Parameters<LocalLogs['readLogs']>[1]>,
  ): AsyncGenerator<LogLine> {
    this.reading += 1
    try {
      const lines = (): LogLine[] => this.#lines.get(taskId) ?? []
      let position = query.tail === undefined ? 0 : Math.max(0, lines().length - query.tail)
      for (;;) {
        for (const line of lines().slice(position)) {
          position += 1
          if (query.since === undefined || line.time >= query.since) yield line
        }
        if (query.follow !== true || this.#ended.has(taskId)) return
        if (query.signal?.aborted === true) return
        await new Promise((resolve) => systemClock.after(5, () => resolve(undefined)))
      }
    } finally {
      this.reading -= 1
    }
  }
}

interface TestNode {
  readonly nodeId: string
  readonly mesh: MeshHost
  readonly logs: ScriptedLogs
  /** Tests replace this to simulate a restart. */
  server: LogServer
  readonly reader: SwarmLogReader
}

interface TestCluster {
  readonly manager: TestNode
  readonly worker: TestNode
  readonly store: Store
  readonly apply: (...actions: readonly Action[]) => void
}

async function startNode(store: Store): Promise<TestNode> {
  const mesh = await loopbackMesh()
  const { nodeId } = mesh.self
  const logs = new ScriptedLogs()
  const server = new LogServer({ agent: logs })
  const reader = new SwarmLogReader({ store, agent: logs, mesh, clock: systemClock }, { nodeId })
  const node: TestNode = { nodeId, mesh, logs, server, reader }
  mesh.setManagerCheck((caller) => store.get('nodes', caller)?.spec.Role === 'manager')
  mesh.handleStream(LOGS_METHOD, (header, stream) => node.server.serve(header, stream))
  return node
}

/** Starts a linked manager and worker that share a store with one service, `service`. */
async function startCluster(t: ExecutionContext): Promise<TestCluster> {
  const store = new Store()
  const apply = (...actions: readonly Action[]): void => {
    const index = store.index + 1
    const transaction = transactionOf(String(index).padStart(25, '0'), actions)
    const result = store.applyTransaction(transaction, index)
    if (!result.ok) throw new Error(result.message)
  }
  const [manager, worker] = [await startNode(store), await startNode(store)]
  t.teardown(() => Promise.all([manager.mesh.close(), worker.mesh.close()]))
  for (const [node, Role] of [
    [manager, 'manager'],
    [worker, 'worker'],
  ] as const) {
    const object = nodeDraft(node.nodeId, { spec: { Role, Availability: 'active' } })
    apply({ type: 'create', table: 'nodes', object })
  }
  apply({ type: 'create', table: 'services', object: serviceDraft('service', serviceSpec('web')) })
  connectAll([manager.mesh, worker.mesh])
  await waitUntilConnected([manager.mesh, worker.mesh])
  return { manager, worker, store, apply }
}

function addTask(
  cluster: TestCluster,
  id: string,
  node: TestNode,
  ...lines: readonly LogLine[]
): void {
  if (lines.length > 0) node.logs.write(id, ...lines)
  const object = taskDraft(id, { nodeId: node.nodeId })
  cluster.apply({ type: 'create', table: 'tasks', object })
}

/** Collects a reader's output as `task: line`, and its result. */
class LogCollector {
  readonly lines: string[] = []
  readonly records: LogRecord[] = []
  readonly done: Promise<void>
  readonly #controller = new AbortController()

  constructor(node: TestNode, target: LogTarget, options: Partial<LogOptions> = {}) {
    const { signal } = this.#controller
    this.done = this.#read(node.reader.read(target, { ...OPTIONS, signal, ...options }))
    this.done.catch(() => {})
  }

  cancel(): void {
    this.#controller.abort(new SwarmError('ABORTED', 'enough'))
  }

  async #read(records: AsyncIterable<LogRecord>): Promise<void> {
    for await (const record of records) {
      this.records.push(record)
      this.lines.push(`${record.taskId}: ${Buffer.from(record.line).toString().replace(/\n$/, '')}`)
    }
  }
}

const SERVICE = { serviceId: 'service' }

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
  const four = collector.records.find((record) => Buffer.from(record.line).toString() === 'four\n')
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

test('records survive encoding, long lines are truncated, and malformed input is rejected', (t) => {
  const line = { ...logLine('tea for two ☕'), stream: 'stderr' } as const
  t.deepEqual(decodeLine(encodeLine(line).subarray(4)), line)
  t.true(encodeLine(logLine('☕'.repeat(LOG_RECORD_BYTES_MAX))).length <= LOG_RECORD_BYTES_MAX)
  t.throws(() => decodeLine(Buffer.from('nonsense')), { code: 'INVALID_ARGUMENT' })
  t.throws(() => parseBody(LOGS_METHOD.header, { taskId: 'a', ...OPTIONS, tail: -1 }, 'header'), {
    code: 'INVALID_ARGUMENT',
  })
})

test('a merge blocks its sources while it is not being read', async (t) => {
  const merge = new LogMerge<number>()
  let produced = 0
  const source = async function* (): AsyncGenerator<number> {
    for (;;) yield (produced += 1)
  }
  merge.add(source())
  const records = merge.read()
  await records.next()
  await until(() => produced >= MERGED_RECORDS_MAX)
  const before = produced
  for (let turn = 0; turn < 10; turn += 1) await Promise.resolve()
  t.is(produced, before)
  t.true(produced <= MERGED_RECORDS_MAX + 2)
  await records.return(undefined)
  await merge.waitForSources()
  t.is(merge.active, 0)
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
  t.is((await rejectionOf(broken.flush())).message, 'reset')
  t.is((await rejectionOf(broken.write(Buffer.alloc(1)))).message, 'reset')
})
