import type { Route } from '../http/router.ts'
import type { ApiComponents } from '../ports.ts'

export function problemRoutes(_components: ApiComponents): readonly Route[] {
  return []
}
