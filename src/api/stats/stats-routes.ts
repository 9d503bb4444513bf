import type { Route } from '../http/router.ts'
import type { ApiComponents } from '../ports.ts'

export function statsRoutes(_components: ApiComponents): readonly Route[] {
  return []
}
