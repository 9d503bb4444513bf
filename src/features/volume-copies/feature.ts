/** Lets managers copy volumes between nodes. The code is loaded by the first copy. */
import { transferLoop } from '../../control/volumes/transfer-loop.ts'
import type { VolumeCopier, CopierComponents } from './interfaces.ts'
import { SwarmError } from '../../base/errors.ts'
import { Lazy } from '../../base/lazy.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import { VolumePauses } from '../../containers/volume-pauses.ts'
import { lazyChannel } from '../../image/peers/channel.ts'
import type { NodeCopies } from './node-copies.ts'
import { COPY_METHODS } from './methods.ts'
import { serveNodeChecks } from './node-checks.ts'
import type { Feature, FeatureNode } from '../../daemon/feature.ts'

export const volumeCopies: Feature<CopierComponents> = {
  routes: [
    {
      areas: ['skein/volumes'],
      load: async () => (await import('./routes.ts')).volumeCopyRoutes,
    },
  ],
  async open(node) {
    const volumeCopier = await openVolumeCopies(node)
    return {
      components: { volumeCopier },
      inspectVolumes: (...request) => volumeCopier.inspect(...request),
    }
  },
}

async function openVolumeCopies(node: FeatureNode): Promise<VolumeCopier> {
  const { base, started, engine, swarm, api, whileMember } = node
  const { volumes, imagePeers } = engine
  const member = (): SwarmMember => {
    if (swarm.member !== undefined) return swarm.member
    throw new SwarmError('NOT_SWARM_MEMBER', 'copy: this node is not part of a swarm')
  }
  const copies = lazyChannel(imagePeers, 'volume', async (peers) => {
    const module = await import('./node-copies.ts')
    return await module.NodeCopies.open({
      ...base,
      peers,
      volumes,
      access: { index: 0 },
      pauses: new VolumePauses({ ...api, volumes }, 'copy'),
      mesh: { request: (...request) => member().mesh.request(...request) },
      waitForIndex: (...request) => member().store.waitForIndex(...request),
      isManager: (nodeId) => member().store.get('nodes', nodeId)?.spec.Role === 'manager',
    })
  })
  started.defer(async () => await (await copies.peek())?.[Symbol.asyncDispose]())
  whileMember((current, running) => running.use(serve(current, copies)))
  // The data of an interrupted copy must expire even if no other copy follows.
  if ((await volumes.copies.incomingVolumes()).length > 0) await copies.get()

  const copier = new Lazy(async () => {
    const module = await import('./mesh-copier.ts')
    return new module.MeshCopier({
      ...base,
      logIndex: () => member().store.index,
      hasIdentities: () => volumes.identities.isEnabled,
      hostnameOf: (nodeId) => member().store.get('nodes', nodeId)?.description.hostname ?? nodeId,
      send: async (nodeId, body, options) =>
        nodeId === member().nodeId
          ? await (await copies.get()).onRequest(body, nodeId)
          : await member().mesh.request(nodeId, COPY_METHODS.session, body, options),
    })
  })
  const lazy: VolumeCopier = {
    copy: async (...request) => await (await copier.get()).copy(...request),
    inspect: async (...request) => await (await copier.get()).inspect(...request),
  }
  whileMember((current, running) => {
    const checks = serveNodeChecks(node, current)
    const { store, proposer, loops, leadership } = current
    const sources = { transfers: { ...lazy, checks }, emptyPlan: () => leadership.emptyPlan() }
    running.use(loops.add(transferLoop({ ...base, ...sources, store, proposer })))
  })
  return lazy
}

function serve({ mesh }: SwarmMember, copies: Lazy<NodeCopies>): AsyncDisposable {
  mesh.handle(COPY_METHODS.session, async (...request) =>
    (await copies.get()).onRequest(...request),
  )
  mesh.handle(COPY_METHODS.pack, async (...request) =>
    (await copies.get()).onPackRequest(...request),
  )
  const membership = new AsyncDisposableStack()
  membership.defer(async () => await (await copies.peek())?.closeSessions())
  membership.defer(
    mesh.onPeer(({ nodeId, reachable }) => {
      if (!reachable) void copies.peek().then((loaded) => loaded?.onNodeLost(nodeId))
    }),
  )
  return membership
}
