/** The bodies of `/skein/rollout`. */
import type { RolloutState } from '../../store/tables/release-rollout.ts'

/** A node's phase in a rollout. */
export type NodePhase =
  /** The node has not begun to fetch the release, or has not answered yet. */
  | 'pending'
  | 'fetching'
  /** The node has the release and waits for its turn. */
  | 'ready'
  | 'restarting'
  | 'on-trial'
  | 'upgraded'
  | 'offline'
  | 'skipped'
  /** The node cannot be upgraded through the mesh. */
  | 'blocked'
  /** The node has stopped the rollout. */
  | 'failed'

export interface NodeProgressJson {
  readonly ID: string
  readonly Name: string
  readonly Role: 'leader' | 'manager' | 'worker'
  readonly Version: string
  readonly Phase: NodePhase
  readonly Detail: string
}

export interface RolloutJson {
  readonly Version: string
  readonly State: RolloutState
  /** Why the rollout is stopped, or what it is waiting for. */
  readonly Reason: string
  /** Whether nothing more happens until a node returns or the operator acts. */
  readonly Settled: boolean
  readonly Nodes: readonly NodeProgressJson[]
}

/** Starts a rollout, or changes the current one if it has the same release or none is given. */
export interface RolloutRequestJson {
  readonly Release?:
    | { readonly Version: string; readonly Digests: Readonly<Record<string, string>> }
    | undefined
  /** Whether to resume a stopped rollout. */
  readonly Retry?: boolean | undefined
  /** The names or IDs of the nodes to leave out. */
  readonly Skip?: readonly string[] | undefined
  readonly TrialTimeoutMs?: number | undefined
  readonly MonitorMs?: number | undefined
}

export interface RolloutPlanJson {
  /** Whether the request changes anything. */
  readonly Changes: boolean
  /** Whether the swarm already has a rollout of this release. */
  readonly Exists: boolean
  /** The architectures whose executables the manager needs before the rollout can start. */
  readonly Uploads: readonly string[]
  readonly Warnings: readonly string[]
  /** The rollout after the request. The nodes to upgrade come first, in their likely order. */
  readonly Rollout: RolloutJson
}

/** The response to an executable's index. */
export interface UploadJson {
  /** A bitmap of the chunks that need not be sent, in base64. Null if nothing has to be sent. */
  readonly Held: string | null
}
