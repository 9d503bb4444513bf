/**
 * Finds the step at which a connection between two services fails, for `skein explain --to`.
 *
 * The manager gathers all the evidence first, and then judges it (`steps.ts`). Only the addresses
 * of tasks and services are probed, and no query goes to an outside DNS server.
 *
 * Known weaknesses: a name that needs a search domain or an outside server is reported as unknown.
 * The resolver is tested only over TCP, and the probes are too small to find MTU problems.
 */
import type { MeshMethod } from '../../base/mesh-method.ts'
import type { Feature } from '../../daemon/feature.ts'
import { PROBE_METHOD, RESOLVE_METHOD, SOCKETS_METHOD } from './methods.ts'
import type { ConnectivityComponents } from './routes.ts'

/** Longer than the probes, which run concurrently. */
const REQUEST_TIMEOUT_MS = 10_000

const load = () => import('./task-probes.ts')

export const connectivity: Feature<ConnectivityComponents> = {
  routes: [
    { areas: ['skein/connectivity'], load: async () => (await import('./routes.ts')).routes },
  ],
  open(node) {
    const nodes = node.whileMember(({ nodeId: ownId, mesh }) => {
      const serve = <Request, Response>(
        method: MeshMethod<Request, Response>,
        handler: NoInfer<(request: Request) => Promise<Response>>,
      ) => {
        mesh.handle(method, handler)
        return (nodeId: string, request: Request, signal: AbortSignal): Promise<Response> =>
          nodeId === ownId
            ? handler(request)
            : mesh.request(nodeId, method, request, { signal, timeoutMs: REQUEST_TIMEOUT_MS })
      }
      return {
        resolve: serve(RESOLVE_METHOD, async (body) => (await load()).resolve(node, body)),
        probe: serve(PROBE_METHOD, async (body) => (await load()).probe(node, body)),
        sockets: serve(SOCKETS_METHOD, async (body) => (await load()).sockets(node, body)),
      }
    })
    return { components: { nodes } }
  },
}
