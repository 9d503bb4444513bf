/**
 * Makes volume routes available for any node, under `/skein/nodes/{node}/volumes`. The server
 * relays such a request to its node (`nodes/node-requests.ts`), where the ordinary handler runs.
 *
 * The node is in the path, because an older daemon would ignore a query parameter and act on its
 * own volume.
 */
import type { Route } from '../../http/router.ts'

/**
 * Returns the route and its counterpart for any node. The route's group must have the area
 * `skein/nodes`, and be listed in `VOLUME_ROUTES`.
 */
export function onAnyNode(local: Route): readonly Route[] {
  const pattern = local.pattern.replace(/^(?:\/skein)?/, '/skein/nodes/{node}')
  return [local, { ...local, pattern }]
}
