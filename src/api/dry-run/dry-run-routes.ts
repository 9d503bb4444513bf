/** The routes behind `--dry-run`, and behind the validation that precedes `stack deploy`. */
import { skeinRoute, type Route } from '../../http/router.ts'
import type { ApiComponents } from '../components.ts'

/**
 * A dry run has its own routes, because an older daemon would ignore a query parameter on the real
 * routes and make the change. They need write access, because they reveal whether a secret has a
 * given content.
 */
export function dryRunRoutes(components: ApiComponents): readonly Route[] {
  return [
    skeinRoute('POST /skein/validate', 'change', async (request) => {
      const { validate } = await import('./validate.ts')
      return await validate(components, request)
    }),
    skeinRoute('POST /skein/dry-run', 'change', async (request) => {
      const { dryRun } = await import('./dry-run.ts')
      return await dryRun(components, request)
    }),
  ]
}
