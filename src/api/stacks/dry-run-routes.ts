/** `POST /skein/dry-run`, with which `stack deploy` validates a stack in advance. */
import { route } from '../http/router.ts'
import type { Route } from '../http/router.ts'
import type { ApiComponents } from '../ports.ts'

/**
 * The dry run has its own route, because an older daemon would ignore a query parameter on the real
 * routes and make the change. It needs write access, because it reveals whether a secret has a
 * given content.
 */
export function dryRunRoutes(components: ApiComponents): readonly Route[] {
  return [
    route('POST', '/skein/dry-run', 'change', async (request) => {
      const { dryRun } = await import('./dry-run.ts')
      return await dryRun(components, request)
    }),
  ]
}
