/** A manager and a worker with real meshes, log readers and log servers, and scripted logs. */
import type { ExecutionContext } from 'ava'
import { systemClock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { MeshHost } from '../../mesh/mesh.ts'
import { connectAll, waitUntilConnected, loopbackMesh } from '../../mesh/testing/swarm.ts'
import { isAfter } from '../../runtime/output/log-time.ts'
import type { LogLine } from '../../runtime/output/task-log.ts'
import { LATEST_FORMAT } from '../../store/format.ts'
import { Store } from '../../store/store.ts'
import {
  clusterDraft,
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  transactionOf,
} from '../../store/testing/fixtures.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { LogOptions, LogRecord, LogTarget } from '../interfaces.ts'
import { LOGS_METHOD } from '../log-protocol.ts'
import { SwarmLogReader } from '../log-reader.ts'
import { LogServer, type LocalLogs } from '../log-server.ts'

/** Batches are small, so that short logs have several. */
const BATCH_LINES = 3

export const OPTIONS = { stdout: true, stderr: true, follow: false }

export function logLine(text: string, second = 0): LogLine {
  const time = `2026-01-01T00:00:${String(second).padStart(2, '0')}.000000001+00:00`
  return { stream: 'stdout', time, line: text }
}

/** One node's logs, written by the test. */
class ScriptedLogs implements LocalLogs {
  readonly #lines = new Map<string, LogLine[]>()
  readonly #ended = new Set<string>()
  /** Number of reads in progress. */
  reading = 0
  /** Whether to ignore the parts of a query that 0.3.0 does not know. */
  isOld = false

  write(taskId: string, ...lines: readonly LogLine[]): void {
    this.#lines.set(taskId, [...(this.#lines.get(taskId) ?? []), ...lines])
  }

  end(taskId: string): void {
    this.#ended.add(taskId)
  }

  readLogs(
    taskId: string,
    query: Parameters<LocalLogs['readLogs']>[1] = {},
  ): AsyncIterable<readonly LogLine[]> {
    if (!this.#lines.has(taskId)) throw new SwarmError('NOT_FOUND', `task ${taskId}: not here`)
    const { untilMs: _untilMs, onCaughtUp: _onCaughtUp, ...oldQuery } = query
    return this.#read(taskId, this.isOld ? oldQuery : query)
  }

  async *#read(
    taskId: string,
    query: NonNullable<Parameters<LocalLogs['readLogs']>[1]>,
  ): AsyncGenerator<readonly LogLine[]> {
    this.reading += 1
    try {
      const lines = (): LogLine[] =>
        (this.#lines.get(taskId) ?? []).filter((line) => !isAfter(line.time, query.untilMs))
      let position = query.tail === undefined ? 0 : Math.max(0, lines().length - query.tail)
      for (let round = 0; ; round += 1) {
        const { since = '' } = query
        for (let batch; (batch = lines().slice(position, position + BATCH_LINES)).length > 0;) {
          position += batch.length
          yield batch.filter(({ time }) => time >= since)
        }
        if (query.follow !== true || this.#ended.has(taskId)) return
        if (round === 0) await query.onCaughtUp?.()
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
  mesh.handleStream(LOGS_METHOD, (header, stream) =>
    node.server.serve(logs.isOld ? { ...header, acceptsBatches: false } : header, stream),
  )
  return node
}

/** Starts a linked manager and worker that share a store with one service, `service`. */
export async function startCluster(
  t: ExecutionContext,
  format: number = LATEST_FORMAT,
): Promise<TestCluster> {
  const store = new Store()
  const apply = (...actions: readonly Action[]): void => {
    const index = store.index + 1
    const transaction = transactionOf(String(index).padStart(25, '0'), actions)
    const result = store.applyTransaction(transaction, index)
    if (!result.ok) throw new Error(result.message)
  }
  apply({ type: 'create', table: 'cluster', object: clusterDraft({ format }) })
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

export function addTask(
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
export class LogCollector {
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

  async #read(batches: AsyncIterable<readonly LogRecord[]>): Promise<void> {
    for await (const records of batches) {
      this.records.push(...records)
      this.lines.push(...records.map(({ taskId, line }) => `${taskId}: ${line.replace(/\n$/, '')}`))
    }
  }
}

export const SERVICE = { serviceId: 'service' }
