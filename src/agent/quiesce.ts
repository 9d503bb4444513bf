/**
 * Before a task gets its stop signal, load balancers must stop sending it new connections.
 * `network/drain/` determines whether they have stopped. This module decides which balancers matter
 * and which store index they must have reached.
 *
 * Other nodes learn from the store that a task should stop, just as this node does. But only this
 * node knows when a task becomes unhealthy, so it must report the task's health before it waits for
 * the balancers. A node with no link to any other node skips both steps.
 */
import { delay, type Clock } from '../base/clock.ts'
import type { Service } from '../store/tables/services.ts'
import type { StoreView } from '../store/view.ts'
import type { TaskRecord } from '../runtime/task-directory.ts'

/** How long to wait for the cluster to record that a task is unhealthy before stopping it. */
const REPORT_TIMEOUT_MS = 2_000
const REPORT_POLL_MS = 20

/** The load balancers, on this node and on others, that send connections to this node's tasks. */
export interface Balancers {
  /** Whether any other node is currently reachable. */
  hasPeers(): boolean
  /**
   * Resolves once no balancer sends new connections to tasks that were marked for stopping at or
   * before store index `index`, or after a timeout. With reach `node`, only this node is checked.
   * @throws the signal's reason
   */
  waitUntilDrained(
    index: number,
    options: { readonly reach: 'node' | 'swarm'; readonly signal: AbortSignal },
  ): Promise<void>
}

export interface QuiesceComponents {
  readonly clock: Clock
  readonly store: Pick<StoreView, 'index' | 'get'>
  /** Omit this if no balancer sends connections to this node. */
  readonly balancers?: Balancers | undefined
  readonly signal: AbortSignal
}

/**
 * Waits until balancers no longer use a task that is about to stop.
 * @throws the reason of `components.signal`
 */
export async function quiesce(
  components: QuiesceComponents,
  record: () => TaskRecord,
): Promise<void> {
  const { clock, store, balancers, signal } = components
  const reach = drainScope(record(), store)
  if (balancers === undefined || reach === 'none') return
  if (reach === 'swarm') {
    const deadlineMs = clock.monotonicMs() + REPORT_TIMEOUT_MS
    while (isUnreported(record()) && balancers.hasPeers() && clock.monotonicMs() < deadlineMs) {
      await delay(clock, REPORT_POLL_MS, signal)
    }
  }
  await balancers.waitUntilDrained(record().seenIndex, { reach, signal })
}

/**
 * Returns which balancers send connections to a task. For a removed service there are none, because
 * its ports and addresses refuse connections regardless of its tasks.
 */
export function drainScope(
  { task, seenIndex }: TaskRecord,
  store: Pick<StoreView, 'index' | 'get'>,
): 'none' | 'node' | 'swarm' {
  const service = store.get('services', task.serviceId)
  if (service !== undefined) return serviceDrainScope(service)
  // A replica that is older than the record may not have the service yet.
  const isReplicaCurrent = store.index >= seenIndex
  return isReplicaCurrent || task.ports.length + (task.networks ?? []).length === 0
    ? 'none'
    : 'swarm'
}

function serviceDrainScope({ endpoint }: Service): 'none' | 'node' | 'swarm' {
  const { ports = [], virtualAddresses = [] } = endpoint ?? {}
  const hasIngressPort = ports.some(({ publishMode }) => publishMode === 'ingress')
  if (virtualAddresses.length > 0 || hasIngressPort) return 'swarm'
  return ports.length > 0 ? 'node' : 'none'
}

/** Whether the task is unhealthy but this node's replica does not show that yet. */
function isUnreported({ status, task }: TaskRecord): boolean {
  const shouldRun = task.desiredState === 'running'
  return shouldRun && status.health === 'unhealthy' && task.status.health !== 'unhealthy'
}
