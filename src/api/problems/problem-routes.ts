/** `GET /skein/status`, which every node answers, whether or not it is in a swarm. */
import { json } from '../../http/reply.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import type { ApiComponents } from '../ports.ts'
import { statusReport } from './list-problems.ts'
import { loadPolicyChecks } from './policy-problems.ts'

export function problemRoutes(components: ApiComponents): readonly Route[] {
  return [
    skeinRoute('GET /skein/status', 'read', async () => {
      await loadPolicyChecks(components.context()?.store)
      return json(statusReport(components))
    }),
  ]
}
