import type { Alerts } from '../../api/alerts/ports.ts'
import type { ApiComponents } from '../../api/ports.ts'
import type { NodeComponents } from './node.ts'
import type { Startup } from './startup.ts'

export function openAlerts(_startup: Startup, _node: NodeComponents, _api: ApiComponents): Alerts {
  return { test: () => Promise.resolve() }
}
