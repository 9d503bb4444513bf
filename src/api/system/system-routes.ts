/** `version`, `info` and `ports`, which describe this node. */
import { infoJson } from './info-json.ts'
import { versionJson } from './version-json.ts'
import { DATA_PATH_PORT } from '../swarm/swarm-json.ts'
import type { ApiComponents } from '../components.ts'
import { json } from '../../http/reply.ts'
import { route, skeinRoute, type Route } from '../../http/router.ts'
import { listContainers } from '../containers/container-routes.ts'
import type { Declared } from '../../http/skein-routes.ts'

export function systemRoutes(components: ApiComponents): readonly Route[] {
  return [
    route('GET', '/version', 'read', () => json(versionJson(components.describe()))),
    route('GET', '/info', 'read', async ({ apiVersion }) => {
      const images = await components.images.list()
      const containers = await listContainers(components)
      return json(infoJson(components, { containers, imageCount: images.length, apiVersion }))
    }),
    skeinRoute('GET /skein/ports', 'read', () => json(portsJson(components))),
  ]
}

/** Returns the ports on which this node receives traffic from other nodes, for `skein doctor`. */
function portsJson(components: ApiComponents): Declared<'GET /skein/ports', 'response'> {
  const context = components.context()
  const addresses = context?.store.get('nodes', context.nodeId)?.addresses ?? []
  const ports = addresses.flatMap((address) => /\/tcp\/(\d+)$/.exec(address)?.[1] ?? [])
  return {
    MeshPorts: [...new Set(ports)].map(Number),
    DataPathPort: context?.store.cluster()?.dataPathPort ?? DATA_PATH_PORT,
  }
}
