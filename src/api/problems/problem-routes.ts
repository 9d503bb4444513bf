/** `GET /skein/status`, which every node answers, whether or not it is in a swarm. */
import { json } from '../../http/reply.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import type { ApiComponents } from '../components.ts'
import { statusReport } from './list-problems.ts'
import { loadProblemChecks } from './feature-problems.ts'

export function problemRoutes(components: ApiComponents): readonly Route[] {
  return [
    skeinRoute('GET /skein/status', 'read', async () => {
      await loadProblemChecks(components)
      return json(statusReport(components))
    }),
  ]
}
