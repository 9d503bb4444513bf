/** `GET /skein/explain?name=SERVICE|TASK`, a Skein extension. Any manager can answer it. */
import { skeinRoute, type Route } from '../../http/router.ts'
import type { ApiComponents } from '../components.ts'

export function explainRoutes(components: ApiComponents): readonly Route[] {
  return [
    skeinRoute('GET /skein/explain', 'read', async (request) => {
      const { explainRequest } = await import('./explain.ts')
      return await explainRequest(components, request)
    }),
  ]
}
