/** The entry point to the limits of deploy keys, which are loaded when a key first calls. */
import type { Reply } from '../../http/reply.ts'
import type { ApiRequest } from '../../http/request.ts'
import type { Route } from '../../http/router.ts'
import type { ApiComponents } from '../components.ts'

export interface AdmittedRequest {
  /** The request for the handler, with the key's limits. */
  readonly request: ApiRequest
  /** Removes from the reply what the key may not see. */
  readonly view: (reply: Reply) => Reply
}

/**
 * Refuses a key's request unless its route and parameters are allowed. Other callers pass. `isStep`
 * is set for the steps of a deployment or of a dry run.
 * @throws PERMISSION_DENIED, NOT_FOUND, NOT_MANAGER
 */
export async function admitKeyRequest(
  components: ApiComponents,
  route: Route,
  request: ApiRequest,
  { isStep }: { readonly isStep: boolean },
): Promise<AdmittedRequest> {
  const keyId = request.caller?.keyId
  if (keyId === undefined) return { request, view: (reply) => reply }
  const [{ KeyAccess }, { admitRoute }] = await Promise.all([
    import('./key-access.ts'),
    import('./key-routes.ts'),
  ])
  const key = new KeyAccess(components, request, keyId)
  return { request: { ...request, key }, view: admitRoute(key, route, { request, isStep }) }
}
