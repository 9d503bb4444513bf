/** Keeps a task whose spec has not been promoted on the canary nodes. */
import { pluralise } from '../../base/wording.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { isCanaryNode, isOnTrial } from '../model/canaries.ts'
import type { NodeUsage } from '../plan/node-usage.ts'

export interface CanaryRequirement {
  /** The task's service, if the task is on trial. */
  readonly trial: Service | undefined
}

/** Reads the stored service, because the pass that rolls it back may still have such tasks. */
export function trialOf(store: Pick<StoreView, 'get'>, task: Task): Service | undefined {
  const service = store.get('services', task.serviceId)
  return service !== undefined && isOnTrial(service, task) ? service : undefined
}

export const canary = {
  name: 'canary',
  isRelevant: ({ trial }: CanaryRequirement): boolean => trial !== undefined,
  accepts: ({ trial }: CanaryRequirement, { node }: NodeUsage): boolean =>
    trial === undefined || isCanaryNode(trial, node),
  explain: (nodes: number): string => `the update is not promoted to ${pluralise(nodes, 'node')}`,
}
