/** The core's `/skein/` routes. Each feature declares its own in its `api-types.ts`. */
import type { CatalogueImage } from './images/catalogue-json.ts'
import type { StatusReport } from './problems/status-report.ts'

declare module '../http/skein-routes.ts' {
  interface SkeinRoutes {
    /** Report the health of the swarm and its current problems. */
    'GET /skein/status': { access: 'read'; response: StatusReport }
    /** List the images in the swarm, and the nodes that have them. */
    'GET /skein/images': { access: 'read'; response: readonly CatalogueImage[] }
  }
}
