/** Turns successive readings of a service's tasks into their current usage. */
import type { ScaledResource } from '../../store/specs/autoscale-policy.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { TaskReading } from './interfaces.ts'

/** A node's readings by task ID, or the reason why it could not be measured. */
export type NodeResult =
  | { readonly atMs: number; readonly tasks: ReadonlyMap<string, TaskReading> }
  | { readonly hostname: string; readonly error: string }

/** The state of one replica. `usage` is in billionths of a core and in bytes. */
export type Replica =
  | { readonly type: 'measured'; readonly usage: Readonly<Record<ScaledResource, number>> }
  | { readonly type: 'unplaced' }
  | { readonly type: 'unmeasured'; readonly reason: string }

/** One round of measurements. */
export interface Round {
  /** The leader's monotonic time. */
  readonly nowMs: number
  readonly nodes: ReadonlyMap<string, NodeResult>
}

interface TaskHistory {
  /** When this leader first saw the task's container running. */
  readonly sinceMs: number
  /** The previous reading, if it was taken after the warm-up. `atMs` is the node's time. */
  readonly last?: { readonly atMs: number; readonly cpuNs: number }
}

const MS_PER_SECOND = 1_000

export class TaskMeter {
  /** Holds only the tasks of the latest round. */
  #histories = new Map<string, TaskHistory>()

  /** Returns the state of each of `tasks`, which are the service's tasks that should be running. */
  update(tasks: readonly Task[], round: Round, warmupMs: number): Replica[] {
    const results = tasks.map((task) => {
      return { id: task.id, ...measure(task, this.#histories.get(task.id), round, warmupMs) }
    })
    this.#histories = new Map(results.flatMap(({ id, next }) => (next ? [[id, next]] : [])))
    return results.map(({ replica }) => replica)
  }
}

function measure(
  task: Task,
  history: TaskHistory | undefined,
  { nowMs, nodes }: Round,
  warmupMs: number,
): { readonly replica: Replica; readonly next?: TaskHistory | undefined } {
  const unmeasured = (reason: string, next?: TaskHistory) => {
    const name = `${task.serviceName}.${task.slot}`
    return { replica: { type: 'unmeasured', reason: `${name} ${reason}` } as const, next }
  }
  if (task.nodeId === '') return { replica: { type: 'unplaced' } }
  if (task.status.state !== 'running') return unmeasured('is not running')
  const node = nodes.get(task.nodeId)
  if (node === undefined) return unmeasured('has just started')
  // The next CPU figure must not be an average over the whole outage, so the reading is dropped.
  const withoutReading = history && { sinceMs: history.sinceMs }
  if ('error' in node) {
    return unmeasured(`cannot be measured on ${node.hostname}: ${node.error}`, withoutReading)
  }
  const reading = node.tasks.get(task.id)
  if (reading === undefined) return unmeasured('was not reported by its node')
  const { sinceMs, last } = history ?? { sinceMs: nowMs }
  if (last !== undefined && (reading.cpuNs < last.cpuNs || node.atMs <= last.atMs)) {
    return unmeasured('has restarted', { sinceMs: nowMs })
  }
  if (nowMs - sinceMs < warmupMs) return unmeasured('is warming up', { sinceMs })
  const next = { sinceMs, last: { atMs: node.atMs, cpuNs: reading.cpuNs } }
  if (last === undefined) return unmeasured('needs a second reading', next)
  const cpu = (MS_PER_SECOND * (reading.cpuNs - last.cpuNs)) / (node.atMs - last.atMs)
  return { replica: { type: 'measured', usage: { cpu, memory: reading.memoryBytes } }, next }
}
