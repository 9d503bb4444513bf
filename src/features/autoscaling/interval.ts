/** Chooses how often an autoscaled service is measured. */
import type { AutoscalePolicy } from '../../store/specs/autoscale-policy.ts'
import { isMetered } from '../../store/specs/node-labels.ts'
import type { StoreView } from '../../store/view.ts'
import { shouldRun } from '../../control/model/task-state.ts'

const INTERVAL_MS = 15_000

/** A multiple of {@link INTERVAL_MS}, so that services with either interval share requests. */
const METERED_INTERVAL_MS = 120_000

/** Unless the label sets the interval, it is longer for a service that runs on a metered node. */
export function measurementIntervalMs(
  store: StoreView,
  serviceId: string,
  policy: AutoscalePolicy,
): number {
  if (policy.intervalMs !== undefined) return policy.intervalMs
  const usesMeteredNode = store.find('tasks', 'serviceId', serviceId).some((task) => {
    const node = store.get('nodes', task.nodeId)
    return shouldRun(task) && node !== undefined && isMetered(node)
  })
  return usesMeteredNode ? METERED_INTERVAL_MS : INTERVAL_MS
}
