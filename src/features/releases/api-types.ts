/** The routes of rollouts and of their executables. */
import type { RolloutState } from '../../store/tables/release-rollout.ts'

/** A node's phase in a rollout. */
export type NodePhase =
  /** The node has not begun to fetch the release, or has not answered yet. */
  | 'pending'
  | 'fetching'
  /** The node has the release and waits to be upgraded. */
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
  /** `Digests` maps `x64` or `arm64` to the executable's digest, in the form `sha256:HEX`. */
  readonly Release?:
    | { readonly Version: string; readonly Digests: Readonly<Record<string, string>> }
    | undefined
  /** Whether to resume a stopped rollout. */
  readonly Retry?: boolean | undefined
  /** The names or IDs of the nodes to leave out. */
  readonly Skip?: readonly string[] | undefined
  /** The time after which a node rolls back an unhealthy daemon. Initially 4 minutes. */
  readonly TrialTimeoutMs?: number | undefined
  /** How long a new daemon must stay healthy. Initially 10 seconds. */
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

interface UploadQuery {
  readonly version: string
  /** `x64` or `arm64`. */
  readonly architecture: string
}

interface IndexQuery extends UploadQuery {
  /** The digests of earlier executables, which the manager fetches to reuse their chunks. */
  readonly base?: readonly string[]
}

declare module '../../http/skein-routes.ts' {
  interface SkeinRoutes {
    /** Show the progress of the latest rollout. */
    'GET /skein/rollout': { access: 'read'; response: { readonly Rollout: RolloutJson | null } }
    /** Plan a rollout without changing anything. */
    'POST /skein/rollout/plan': {
      access: 'change'
      request: RolloutRequestJson
      response: RolloutPlanJson
    }
    /** Start, change or resume a rollout. */
    'POST /skein/rollout': { access: 'change'; request: RolloutRequestJson }
    /** Cancel the rollout. */
    'POST /skein/rollout/cancel': { access: 'change' }
    /**
     * Check that this node has the executable `sha256:HEX`. The status is 204 if so, or else 404.
     */
    'GET /skein/executables/{digest}': { access: 'change' }
    /** Begin the upload of a signed executable by sending its chunk index. */
    'POST /skein/executables/{digest}/index': {
      access: 'change'
      query: IndexQuery
      consumes: 'application/octet-stream'
      response: UploadJson
    }
    /** Upload the chunks of an executable that the manager lacks. */
    'POST /skein/executables/{digest}/chunks': {
      access: 'change'
      query: UploadQuery
      consumes: 'application/octet-stream'
    }
  }
}
