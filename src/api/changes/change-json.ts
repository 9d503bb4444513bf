/**
 * The frames of `GET /skein/changes`, one line of JSON each. The first frame holds everything, and
 * later ones only what has changed. Summaries never include environment variables or other secrets.
 */
import type { TaskState } from '../../store/tables/tasks.ts'
import type { StatusReport } from '../problems/status-report.ts'

/** A frame is sent at least this often, so that a client can detect a dead connection. */
export const HEARTBEAT_MS = 5_000

export interface ChangeFrame {
  /** The node's wall clock (RFC 3339). Clients compute ages from it instead of their own clock. */
  readonly Time: string
  readonly Freshness: Freshness
  /** If set, the client must discard its nodes, services and tasks before it applies the frame. */
  readonly Reset?: true
  /** Set on a reset if the tasks that have been replaced follow in the next frame. */
  readonly HistoryFollows?: true
  readonly Source?: SourceSummary
  readonly Status?: StatusReport
  readonly Nodes?: Delta<NodeSummary>
  readonly Services?: Delta<ServiceSummary>
  readonly Tasks?: Delta<TaskSummary>
  /** New events, oldest first. The first frame has the most recent ones. */
  readonly Events?: readonly EventSummary[]
}

export interface Delta<T> {
  /** Objects that were created or changed, in full. */
  readonly Put?: readonly T[]
  readonly Removed?: readonly string[]
}

/** Whether the node's replica is receiving updates. */
export interface Freshness {
  /** False while the node has no contact with a leader. */
  readonly IsCurrent: boolean
  /** If the replica is not current, the time since it last was. Absent if that is unknown. */
  readonly AgeMs?: number
}

/** The node that serves the stream. */
export interface SourceSummary {
  /** Empty outside a swarm. */
  readonly NodeID: string
  readonly Name: string
  readonly Version: string
  readonly State: 'inactive' | 'pending' | 'active' | 'error' | 'locked'
  readonly IsManager: boolean
}

export interface NodeSummary {
  readonly ID: string
  readonly Name: string
  readonly Role: 'manager' | 'worker'
  readonly IsLeader: boolean
  readonly Availability: 'active' | 'pause' | 'drain'
  readonly State: 'unknown' | 'ready' | 'down'
  readonly Message: string
  readonly Address: string
  readonly Architecture: string
  readonly NanoCPUs: number
  readonly MemoryBytes: number
  readonly Version: string
  readonly Executor: string
  readonly Labels: Readonly<Record<string, string>>
  readonly IsLowOnDisk: boolean
  readonly UpdatedAt: string
}

export interface ServiceSummary {
  readonly ID: string
  readonly Name: string
  /** Empty if the service does not belong to a stack. */
  readonly Stack: string
  /** Without the digest, if it also has a tag. */
  readonly Image: string
  readonly Mode: 'replicated' | 'global' | 'replicated-job' | 'global-job'
  readonly RunningTasks: number
  readonly DesiredTasks: number
  /** Without a leader, the number of tasks that were running on nodes that are now unreachable. */
  readonly UnknownTasks?: number
  /** Only for jobs. */
  readonly CompletedTasks?: number
  readonly IsAutoscaled: boolean
  /** Present for a job that updates do not run. */
  readonly IsScheduled?: true
  readonly Ports: readonly {
    readonly Published: number
    readonly Target: number
    readonly Protocol: string
    readonly Mode: 'ingress' | 'host'
    /** The addresses and subnets that the port is published on. Absent for all addresses. */
    readonly Addresses?: readonly string[]
  }[]
  /** Changes whenever a user changes the spec. */
  readonly SpecVersion: number
  readonly HasPreviousSpec: boolean
  readonly Update?: {
    readonly State: string
    readonly Message: string
    readonly StartedAt: string
    readonly CompletedAt?: string
    /** The state of the canary phase, while the update has one. */
    readonly Canary?: string
  }
  readonly CreatedAt: string
  readonly UpdatedAt: string
}

/** A current task, or an earlier one that the swarm keeps as history. */
export interface TaskSummary {
  readonly ID: string
  readonly ServiceID: string
  /** Zero for a global service. */
  readonly Slot: number
  /** Empty until the task has been scheduled. */
  readonly NodeID: string
  readonly State: TaskState
  readonly DesiredState: TaskState
  /** When the task entered its state. */
  readonly Timestamp: string
  readonly Message: string
  readonly Err?: string
  readonly Health?: 'starting' | 'healthy' | 'unhealthy'
  readonly ContainerID?: string
  readonly ExitCode?: number
  /** Set if the task does not match its service's current spec. */
  readonly IsOutdated?: true
  readonly CreatedAt: string
}

/** An event of the swarm or of this node's own objects. */
export interface EventSummary {
  readonly Time: string
  /** As in `GET /events`, for example `service` and `update`. */
  readonly Type: string
  readonly Action: string
  readonly ID: string
  readonly Name: string
  /** What changed, such as `replicas 2 → 3`. May be empty. */
  readonly Detail: string
}
