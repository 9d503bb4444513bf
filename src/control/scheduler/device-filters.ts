/** The scheduler's rules for tasks that have devices, privileges or a Workload API socket. */
import { pluralise } from '../../base/wording.ts'
import {
  devicesText,
  hostAccessText,
  missingDevices,
  needsHostAccess,
  offersHostAccess,
} from '../../store/tables/node-devices.ts'
import { runtimeFor } from '../../store/tables/node-runtimes.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Observations } from '../plan/observations.ts'
import type { Plan } from '../plan/plan.ts'
import type { NodeUsage } from '../plan/node-usage.ts'

/** Time for nodes to report a device that a new task asks for. */
const REPORT_WAIT_MS = 1_000

/** The part of a task's requirements that these filters use. */
interface Requirements {
  readonly task: Task
}

interface Rejection {
  readonly requirements: Requirements
  readonly usages: readonly NodeUsage[]
}

/** Other filters reject a missing or broken runtime, and the node checks one that is untried. */
export const hostAccess = {
  name: 'host-access',
  isRelevant: ({ task }: Requirements): boolean => needsHostAccess(task.spec),
  accepts({ task }: Requirements, { node }: NodeUsage): boolean {
    const runtime = needsHostAccess(task.spec) ? runtimeFor(task.spec, node.description) : undefined
    return runtime?.state !== 'ready' || offersHostAccess(runtime)
  },
  explain: (nodes: number, { requirements: { task } }: Rejection): string =>
    `the runtime on ${pluralise(nodes, 'node')} cannot ${hostAccessText(task.spec)}`,
}

export const devices = {
  name: 'device',
  isRelevant: ({ task }: Requirements): boolean => task.spec.RunOptions?.devices !== undefined,
  accepts: ({ task }: Requirements, { node }: NodeUsage): boolean => !lacksDevices(task, node),
  explain(nodes: number, { requirements: { task }, usages }: Rejection): string {
    const missing = new Set(
      usages.flatMap(({ node }) => missingDevices(task.spec, node.description)),
    )
    return `${devicesText([...missing].toSorted())} not found on ${pluralise(nodes, 'node')}`
  },
}

export function lacksDevices({ spec }: Pick<Task, 'spec'>, { description }: Node): boolean {
  return spec.RunOptions?.devices !== undefined && missingDevices(spec, description).length > 0
}

/**
 * Returns the monotonic time until which a pending task waits for more nodes to report its devices,
 * or undefined if it can be placed now. Without the wait, the first node to report would get all
 * the replicas of a new service.
 */
export function reportDeadlineMs(
  plan: Plan,
  observations: Observations,
  task: Task,
): number | undefined {
  if (task.spec.RunOptions?.devices === undefined) return undefined
  const { nowMs } = plan.context
  const isNew = plan.store.get('tasks', task.id) === undefined
  const deadlineMs = (isNew ? nowMs : observations.firstSeenMs(task.id)) + REPORT_WAIT_MS
  const mayReport = (node: Node): boolean =>
    node.status.state === 'ready' && lacksDevices(task, node)
  return nowMs < deadlineMs && plan.store.list('nodes').some(mayReport) ? deadlineMs : undefined
}
