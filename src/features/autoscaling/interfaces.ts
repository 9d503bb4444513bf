/** What the autoscaler needs from the rest of the node, and what it reports. */
import type { ResourceLoad } from '../../store/audit/scaling-decision.ts'

export interface TaskReading {
  /** The task's ID. */
  readonly id: string
  /** CPU time since the container started. */
  readonly cpuNs: number
  /** The working set. */
  readonly memoryBytes: number
}

export interface TaskReadings {
  /** The node's monotonic time. It can only be compared with other readings of the same node. */
  readonly atMs: number
  readonly containers: readonly TaskReading[]
}

/** Measures the running tasks of some services on any node. */
export interface TaskUsage {
  /** @throws SwarmError if the node is unreachable or runs an older release */
  read(
    nodeId: string,
    options: { readonly serviceIds: readonly string[]; readonly signal: AbortSignal },
  ): Promise<TaskReadings>
}

/** The leader's latest assessment of a service. It is never stored. */
export interface AutoscalingStatus {
  /** Why the service is or is not being scaled. */
  readonly reason: string
  /** The averages of the `measured` replicas. Empty if there are none. */
  readonly loads: readonly ResourceLoad[]
  readonly measured: number
  /** Time since the assessment. */
  readonly ageMs: number
}
