/** Lets managers copy volumes between nodes. The code is loaded by the first copy. */
import type { ApiComponents } from '../../api/ports.ts'
import type { VolumeCopier } from './interfaces.ts'
import { SwarmError } from '../../base/errors.ts'
import { Lazy } from '../../base/lazy.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import type { NodeContainerOperations } from '../../containers/container-operations.ts'
import { VolumePauses } from '../../containers/volume-pauses.ts'
import { lazyChannel } from '../../image/peers/channel.ts'
import type { NodeCopies } from './node-copies.ts'
import { COPY_METHODS } from './methods.ts'
import { serveNodeChecks } from './node-checks.ts'
import type { NodeComponents } from '../../daemon/wiring/node.ts'
import type { Startup } from '../../daemon/wiring/startup.ts'

type ContainerComponents = Pick<ApiComponents, 'containers'> & {
  readonly operations: NodeContainerOperations
}

export async function openVolumeCopies(
  startup: Startup,
  node: NodeComponents,
  containers: ContainerComponents,
): Promise<VolumeCopier> {
  const { base, started } = startup
  const { engine, swarm, hooks } = node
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
      pauses: new VolumePauses({ ...containers, volumes }, 'copy'),
      mesh: { request: (...request) => member().mesh.request(...request) },
      waitForIndex: (...request) => member().store.waitForIndex(...request),
      isManager: (nodeId) => member().store.get('nodes', nodeId)?.spec.Role === 'manager',
    })
  })
  started.defer(async () => await (await copies.peek())?.[Symbol.asyncDispose]())
  hooks.add((current) => serve(current, copies))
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
  hooks.add((current) => {
    const checks = serveNodeChecks(startup, node, { ...containers, member: current })
    current.copyVolumesWith({ ...lazy, checks })
    return undefined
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
