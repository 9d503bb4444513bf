/**
 * Every route that read-only users may call. `routes.test.ts` compares this list with the route
 * table, and `cluster-tests/security/readers.test.ts` searches the response of each route for
 * secrets. Each feature lists its own routes in `testing/reader-routes.txt`.
 */
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

const CORE = `
  /_ping /version /info /system/df /events /swarm /swarm/unlockkey /nodes /nodes/{id}
  /services /services/{id} /services/{id}/logs /tasks /tasks/{id} /tasks/{id}/logs
  /images/json /images/{name*}/json /images/{name*}/history /distribution/{name*}/json
  /networks /networks/{id} /volumes /volumes/{name} /secrets /secrets/{id} /configs /configs/{id}
  /containers/json /containers/{name}/json /containers/{name}/top /containers/{name}/stats
  /containers/{name}/changes /containers/{name}/logs /exec/{id}/json
  /skein/services/{id}/last-update /skein/stacks/{name}/definition
  /skein/stacks/{name}/logs /skein/stacks/{name}/deployments /skein/deployments/{id}
  /skein/stats /skein/stats/history
  /skein/mesh /skein/nodes/{id}/storage /skein/nodes/{node}/system/df /skein/images
  /skein/volumes /skein/volumes/{name}/locations /skein/nodes/{node}/volumes
  /skein/nodes/{node}/volumes/{name} /skein/nodes/{node}/volumes/{name}/locations
  /plugins /plugins/{name*}/json
  /skein/audit/stream /skein/swarm/labelled-tokens
  /skein/links /skein/ports /skein/images/plan /skein/images/prefetch /skein/audit /skein/explain
  /skein/status /skein/changes`

const files = globSync(join(import.meta.dirname, '../../features/*/testing/reader-routes.txt'))

export const READER_ROUTES = [CORE, ...files.map((path) => readFileSync(path, 'utf8'))].flatMap(
  (list) => list.trim().split(/\s+/),
)
