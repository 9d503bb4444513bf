/** Gives the autoscaler, which runs among the leader's loops, its source of measurements. */
import type { SwarmUsage } from '../../api/stats/ports.ts'
import type { NodeComponents } from '../../daemon/wiring/node.ts'
import type { Startup } from '../../daemon/wiring/startup.ts'

export function openAutoscaling(_startup: Startup, node: NodeComponents, usage: SwarmUsage): void {
  node.hooks.add((member) => {
    member.measureTasksWith(usage)
    return undefined
  })
}
