/** The routes that say which nodes have a volume, and which of them has the live data. */
import { json } from '../../http/reply.ts'
import { flag, parameter } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import type { ApiComponents } from '../components.ts'
import { currentTaskFilter } from '../standbys/standby-view.ts'
import { onAnyNode } from './any-node.ts'
import type { LocationsJson } from './location-json.ts'
import { describeVolumes, takeInventory } from './node-inventory.ts'
import { listSwarmVolumes } from './swarm-volumes.ts'
import { volumeFacts } from './volume-facts.ts'
import { locateVolume } from './volume-locations.ts'

export function volumeLocationRoutes(components: ApiComponents): readonly Route[] {
  return [
    skeinRoute('GET /skein/volumes', 'read', async (request) => {
      return json(await listSwarmVolumes(components, request))
    }),
    skeinRoute('GET /skein/nodes/{node}/volumes', 'read', async (request) => {
      const options = { withSizes: flag(request, 'size'), signal: request.signal }
      return json(await takeInventory(components, options))
    }),
    ...onAnyNode(
      skeinRoute('GET /skein/volumes/{name}/locations', 'read', async (request) => {
        return json(await findLocations(components, parameter(request, 'name')))
      }),
    ),
  ]
}

/** Answers from this node's disk and replica, so it also works on a worker and without a leader. */
async function findLocations(components: ApiComponents, name: string): Promise<LocationsJson> {
  const { swarm, volumes } = components
  const volume = await volumes.find(name)
  const [disk] = await describeVolumes(components, volume === undefined ? [] : [volume])
  const { store, nodeId = '' } = components.context() ?? {}
  const shown = await currentTaskFilter(components)
  const facts = (store && volumeFacts(store, shown).get(name)) ?? []
  const { controlAvailable, state } = swarm.status()
  return {
    NodeID: nodeId,
    IsManager: controlAvailable,
    IsCurrent: store === undefined ? state === 'inactive' : swarm.freshness().isCurrent,
    Locations: locateVolume(store, { name, facts, disks: new Map([[nodeId, disk]]) }),
  }
}
