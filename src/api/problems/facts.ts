/**
 * The input from which problems are derived. Each type is a subset of the API's JSON, so that the
 * CLI can pass the responses of an older daemon, which has no `/skein/status`, to the same code.
 * The daemon builds the facts from its store, and adds the fields that are marked "daemon only".
 */
import type { ServiceState } from '../../control/state/service-state.ts'
import type { NodeSpec, ServiceSpec, TaskSpec } from '../../store/specs/spec.ts'
import type { DrainJson } from '../nodes/drain-json.ts'
import type { ServiceJson } from '../services/service-json.ts'

/** The node that answers the request. */
export interface LocalFacts {
  readonly Name: string
  readonly Swarm: {
    readonly NodeID: string
    readonly LocalNodeState: string
    readonly Error: string
    readonly RemoteManagers: readonly { readonly Addr: string }[] | null
  }
  /** Daemon only. */
  readonly isLowOnDisk?: boolean
  /** Daemon only. */
  readonly isDiskFull?: boolean
  /** Daemon only. */
  readonly identityProblem?: string | undefined
}

export interface NodeFacts {
  readonly ID: string
  readonly UpdatedAt?: string
  readonly Spec: NodeSpec
  readonly Description: { readonly Hostname: string }
  readonly Status: {
    readonly State: string
    readonly Message?: string | undefined
    readonly Refuses?: string | undefined
  }
  readonly ManagerStatus?: { readonly Leader?: boolean; readonly Reachability: string } | undefined
  /** Daemon only. */
  readonly isLowOnDisk?: boolean
  /** Daemon only. */
  readonly isDiskFull?: boolean
  /** Daemon only. */
  readonly unlockProblem?: string | undefined
  /** Daemon only: what has yet to leave the node, if it is drained. */
  readonly drain?: Pick<DrainJson, 'Tasks' | 'Moving' | 'Waiting'> | undefined
  /** Daemon only: the addresses of two machines that both run as this node. */
  readonly duplicateAddresses?: readonly string[] | undefined
  /** Daemon only. */
  readonly identityProblem?: string | undefined
}

export interface ServiceFacts extends Pick<
  ServiceJson,
  'SkeinHold' | 'SkeinSchedule' | 'SkeinRebalance'
> {
  readonly ID: string
  readonly UpdatedAt?: string
  readonly Spec: ServiceSpec
  readonly Endpoint: { readonly Ports?: readonly object[] }
  readonly ServiceStatus?:
    | { readonly RunningTasks: number; readonly DesiredTasks: number }
    | undefined
  readonly UpdateStatus?:
    | { readonly State: string; readonly Message: string; readonly StartedAt?: string }
    | undefined
  readonly JobStatus?: { readonly JobIteration: { readonly Index?: number } } | undefined
  /** Daemon only. It examines every task, so it is called only if something has gone wrong. */
  readonly state?: () => ServiceState
  /** Daemon only: whether the swarm, and not a user, started the latest rollback. */
  readonly wasRolledBack?: boolean
  /** Daemon only: whether the update is paused only for the nodes that missed it. */
  readonly hasFailedLate?: boolean
  /** Daemon only: the progress of a job that runs at each site. */
  readonly siteRun?: { readonly completed: number; readonly total: number } | undefined
}

export interface TaskFacts {
  readonly ID: string
  readonly CreatedAt: string
  readonly Spec: Pick<TaskSpec, 'RestartPolicy'>
  readonly ServiceID: string
  readonly Slot?: number | undefined
  readonly NodeID?: string | undefined
  readonly DesiredState: string
  readonly JobIteration?: { readonly Index?: number } | undefined
  readonly SkeinVolumeMove?: { readonly Message: string; readonly NodeID: string } | undefined
  readonly SkeinWait?: { readonly Rule: string; readonly Reason: string } | undefined
  /** The commands that remove the volumes that were set aside. */
  readonly volumeRemovals?: readonly string[] | undefined
  readonly Status: {
    readonly Timestamp: string
    readonly State: string
    readonly Message: string
    readonly Err?: string | undefined
    /** Present once the task's program has started. */
    readonly ContainerStatus?: object | undefined
  }
  /** Daemon only: the task's position in the order of creation, which depends on no clock. */
  readonly position?: number
  /** Daemon only. */
  readonly specVersion?: number
  /** Daemon only: the site that the task is bound to. */
  readonly site?: string | undefined
  /** Daemon only: how many failures in its slot led up to this task. */
  readonly restarts?: number
  /** Daemon only: how long the task has been running, corrected for its node's clock. */
  readonly uptimeMs?: number | undefined
}
