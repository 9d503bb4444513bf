/** A `warning` does not prevent connections. An `unchecked` step may or may not. */
export type StepResult = 'ok' | 'warning' | 'unchecked' | 'failed'

export interface StepJson {
  readonly Step: 'name' | 'network' | 'policy' | 'path' | 'replicas' | 'connection'
  readonly Result: StepResult
  readonly Message: string
  /** The suggested remedy. */
  readonly Advice?: string
}

/** The check from one of the client's tasks. */
export interface ClientCheckJson {
  readonly Task: string
  /** The host name of the task's node. */
  readonly Node: string
  /** The worst result of the steps. */
  readonly Result: StepResult
  /** The findings in order, up to the first step that failed. A step may have several. */
  readonly Steps: readonly StepJson[]
}

export interface ConnectivityJson {
  readonly To: string
  /** The worst result of the clients. */
  readonly Result: StepResult
  /** One task for each node, the worst result first. */
  readonly Clients: readonly ClientCheckJson[]
  /** The number of further nodes that run the client, and were left out. */
  readonly SkippedNodes: number
}

declare module '../../http/skein-routes.ts' {
  interface SkeinRoutes {
    /**
     * Check each step of a connection from a service or task to `NAME:PORT[/udp]`. This opens
     * connections from the tasks' network namespaces.
     */
    'POST /skein/connectivity': {
      access: 'change'
      query: { from: string; to: string }
      response: ConnectivityJson
    }
  }
}
