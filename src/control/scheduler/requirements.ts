/** What a task requires of a node, and the form of the filters that check it (`filters.ts`). */
import { enforcedRule, networkRules } from '../../policy/network/restrictions.ts'
import { serviceWorkload } from '../../policy/workload.ts'
import { type Features, features } from '../../store/features.ts'
import type { GenericResource } from '../../store/specs/generic-resources.ts'
import { reservedResources } from '../../store/specs/reserved-resources.ts'
import { isEncrypted } from '../../store/tables/networks.ts'
import type { Service } from '../../store/tables/services.ts'
import { type Task, isOnHostNetwork } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { isOnTrial } from '../model/canaries.ts'
import { type NodeMatcher, expressionMatcher } from '../model/constraints.ts'
import { type NodeUsage, hostPortKeys } from '../plan/node-usage.ts'

/** The requirements of a group of identical tasks, computed once per group. */
export interface TaskRequirements {
  readonly task: Task
  readonly store: StoreView
  readonly features: Features
  /** Matches no node if a constraint is invalid. */
  readonly meetsConstraints: NodeMatcher
  /**
   * The task's service, if the task is on trial. It is the stored service, because the pass that
   * rolls it back may still have such tasks.
   */
  readonly trial: Service | undefined
  readonly hostPorts: readonly string[]
  readonly resources: readonly GenericResource[]
  /** Whether any of the service's networks is encrypted. */
  readonly isEncrypted: boolean
  readonly isOnHostNetwork: boolean
  /** The name of a network rule that the task's node has to enforce, if there is one. */
  readonly networkRule: string | undefined
  /**
   * Whether the service was created before the swarm was upgraded from the format of release 0.1.0.
   */
  readonly predatesUpgrade: boolean
}

/**
 * Builds a task's requirements. The ports come from the service, since the task will inherit them.
 */
export function buildRequirements(
  task: Task,
  service: Service,
  store: StoreView,
): TaskRequirements {
  const { ports = [], networks = [] } = service.endpoint ?? {}
  const raisedVersion = store.cluster()?.raisedVersion ?? Number.MAX_SAFE_INTEGER
  const stored = store.get('services', task.serviceId)
  return {
    task,
    store,
    features: features(store),
    predatesUpgrade: service.meta.createdVersion < raisedVersion,
    meetsConstraints: expressionMatcher(task.spec.Placement?.Constraints),
    trial: stored !== undefined && isOnTrial(stored, task) ? stored : undefined,
    hostPorts: hostPortKeys({ ports }),
    resources: reservedResources(task, store),
    isOnHostNetwork: isOnHostNetwork({ networks }),
    networkRule: enforcedRule(networkRules(store), serviceWorkload(service.spec))?.name,
    isEncrypted: networks.some(({ networkId }) => {
      const network = store.get('networks', networkId)
      return network !== undefined && isEncrypted(network)
    }),
  }
}

/** The nodes that a filter rejected for a task. */
export interface Rejection {
  readonly requirements: TaskRequirements
  readonly usages: readonly NodeUsage[]
}

/** One reason to reject a node. */
export interface Filter {
  /** Identifies the filter in the output of `skein explain`. */
  readonly name: string
  /** Returns false if the filter accepts every node for these requirements. */
  isRelevant?(requirements: TaskRequirements): boolean
  accepts(requirements: TaskRequirements, usage: NodeUsage): boolean
  /** Returns the explanation to show when this filter has rejected `nodes` nodes. */
  explain(nodes: number, rejection: Rejection): string
}
