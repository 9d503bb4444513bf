import type { SwarmUsage } from '../../api/stats/ports.ts'
import type { NodeComponents } from './node.ts'
import type { Startup } from './startup.ts'

export function openAutoscaling(
  _startup: Startup,
  _node: NodeComponents,
  _usage: SwarmUsage,
): void {}
