/** The records of `skein trace`, which `docs/reference/monitoring.md` describes. */

/** All present and future tasks of a service, or one task. */
export type TraceTarget = { readonly serviceId: string } | { readonly taskId: string }

interface TaskSlot {
  readonly TaskID: string
  /** 0 for a task of a global service. */
  readonly Slot: number
}

/** The process that an event is about. The IDs are the host's. */
interface ProcessEvent extends TaskSlot {
  /** An RFC 3339 timestamp from the clock of the task's node. */
  readonly Time: string
  readonly PID: number
  readonly ParentPID: number
  readonly UID: number
  /** The process name, which the kernel limits to 15 bytes. */
  readonly Command: string
}

interface ExecEvent extends ProcessEvent {
  readonly Type: 'exec'
  readonly Path: string
  readonly Args: readonly string[]
  /** Whether `Path` or `Args` is incomplete. */
  readonly Truncated: boolean
}

interface ConnectEvent extends ProcessEvent {
  readonly Type: 'connect'
  readonly Protocol: string
  readonly Address: string
  readonly Port: number
}

/** The process is the victim, which need not be the one that asked for memory. */
interface OutOfMemoryEvent extends ProcessEvent {
  readonly Type: 'oom'
}

export type TraceEvent = ExecEvent | ConnectEvent | OutOfMemoryEvent

/** A node's report about one of its tasks. */
export type TaskReport =
  | TraceEvent
  | (TaskSlot & { readonly Type: 'attached' })
  | (TaskSlot & { readonly Type: 'untraceable'; readonly Reason: string })

/** A node's report about itself. */
export type NodeReport =
  | { readonly Type: 'ready' }
  | { readonly Type: 'lost'; readonly Count: number }

export interface NodeName {
  readonly NodeID: string
  readonly Node: string
}

/** One line of the response. */
export type TraceRecord =
  | (TaskReport & NodeName & { readonly Task: string })
  | (NodeReport & NodeName)
  | (NodeName & { readonly Type: 'unavailable'; readonly Reason: string })
  /** No task has started yet. */
  | { readonly Type: 'waiting' }

declare module '../../http/skein-routes.ts' {
  interface SkeinRoutes {
    /** Stream the programs, connections and OOM kills of a service or task, such as `web.1`. */
    'GET /skein/trace/{target}': {
      access: 'change'
      lines: TraceRecord | { readonly error: string }
    }
  }
}
