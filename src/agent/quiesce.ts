/**
 * Runs before a task gets its stop signal: balancers must stop sending new connections to it.
 * `network/drain/` finds out whether they have; this module decides which balancers matter and from
 * which entry of the store on.
 *
 * Other nodes read from the store that a task is to stop, as this node does. That a task is
 * unhealthy is known here first, so this node reports it. A node without a link to any other
 * neither reports nor waits.
 */
import { delay } from '../base/clock.ts'
import type { Clock } from '../base/clock.ts'
import type { Service } from '../store/tables/services.ts'
import type { StoreView } from '../store/view.ts'
import type { TaskRecord } from '../runtime/task-directory.ts'

/** Milliseconds that the cluster may take to hear that a task is unhealthy before it is stopped. */
const TELL_MS_MAX = 2_000
const TELL_POLL_MS = 20

/** The balancers that send connections to this node's tasks: its own and other nodes'. */
export interface Balancers {
  /** Whether any other node can be reached now. */
  hasPeers(): boolean
  /**
   * Resolves when no balancer sends new connections to a task that is to stop by the store's entry
   * `index` or an earlier one, or when that has taken too long. With reach `node` only this node is
   * asked.
   * @throws the signal's reason
   */
  passed(
    index: number,
    wish: { readonly reach: 'node' | 'swarm'; readonly signal: AbortSignal },
  ): Promise<void>
}

/** What quiescing needs of the agent. */
export interface QuiesceParts {
  readonly clock: Clock
  readonly store: Pick<StoreView, 'index' | 'get'>
  /** Absent: no balancer sends connections here. */
  readonly balancers?: Balancers | undefined
  readonly signal: AbortSignal
}

/**
 * Waits until balancers no longer use a task that is to stop. @throws the reason of `parts.signal`
 */
export async function quiesce(parts: QuiesceParts, record: () => TaskRecord): Promise<void> {
  const { clock, store, balancers, signal } = parts
  const reach = reachOf(record(), store)
  if (balancers === undefined || reach === 'nobody') return
  if (reach === 'swarm') {
    const deadlineMs = clock.monotonicMs() + TELL_MS_MAX
    while (isUntold(record()) && balancers.hasPeers() && clock.monotonicMs() < deadlineMs) {
      await delay(clock, TELL_POLL_MS, signal)
    }
  }
  await balancers.passed(record().seenIndex, { reach, signal })
}

/**
 * Which balancers send connections to a task. None for a removed service: its ports and addresses
 * refuse connections whatever its tasks do.
 */
export function reachOf(
  { task, seenIndex }: TaskRecord,
  store: Pick<StoreView, 'index' | 'get'>,
): 'nobody' | 'node' | 'swarm' {
  const service = store.get('services', task.serviceId)
  if (service !== undefined) return reachOfService(service)
  // A replica that is older than the record may not know the service yet.
  const isKnown = store.index >= seenIndex
  return isKnown || task.ports.length + (task.networks ?? []).length === 0 ? 'nobody' : 'swarm'
}

function reachOfService({ endpoint }: Service): 'nobody' | 'node' | 'swarm' {
  const { ports = [], virtualAddresses = [] } = endpoint ?? {}
  const isEverywhere = ports.some(({ publishMode }) => publishMode === 'ingress')
  if (virtualAddresses.length > 0 || isEverywhere) return 'swarm'
  return ports.length > 0 ? 'node' : 'nobody'
}

/** Whether this node's replica does not know yet that the task is unhealthy. */
function isUntold({ status, task }: TaskRecord): boolean {
  const isWanted = task.desiredState === 'running'
  return isWanted && status.health === 'unhealthy' && task.status.health !== 'unhealthy'
}
