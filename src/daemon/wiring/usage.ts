import type { SwarmUsage } from '../../api/stats/ports.ts'
import type { ApiComponents } from '../../api/ports.ts'
import type { NodeComponents } from './node.ts'
import type { Startup } from './startup.ts'

export function openUsage(
  _startup: Startup,
  _node: NodeComponents,
  _api: ApiComponents,
): SwarmUsage {
  return { read: () => Promise.resolve({ atMs: 0, containers: [] }) }
}
