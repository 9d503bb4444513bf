import type { ServerStatistics } from './ipvs/statistics.ts'
import type { BalancerFailure, LoadBalancer, VirtualServer } from './interfaces.ts'

/** The state of a node's load balancer, for metrics. */
export interface BalancerReport {
  readonly driver: LoadBalancer['name']
  readonly servers: readonly VirtualServer[]
  readonly failures: readonly BalancerFailure[]
  /** Number of open TCP connections through the userspace driver. */
  readonly proxiedConnections: number
  /** Empty unless the driver is IPVS. */
  readonly kernelCounters: readonly ServerStatistics[]
}
