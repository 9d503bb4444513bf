/**
 * Lets managers and pairs copy volumes between nodes. The code is loaded on first use.
 *
 * See docs/internals/volumes.md#copies, which has the main weaknesses. These are the others:
 * - Memory grows with the number of files and chunks. The tables are not moved to the disk, because
 *   a volume must be able to leave a node whose disk is full.
 * - One changed file still makes the source list all files twice, and the destination three times.
 * - A first copy is written twice on the destination: as received chunks, and as files.
 * - Sockets and device files are in no manifest, so an update in place leaves the old ones.
 * - A patch creates no holes, so a sparse file can take more space than on the source.
 */
import { join } from 'node:path'
import type { LocalPairs } from '../../agent/standby/interfaces.ts'
import type { NodeChecks } from '../../control/transfers/interfaces.ts'
import { transferLoop } from '../../control/transfers/transfer-loop.ts'
import type { VolumeCopier, CopierComponents } from './interfaces.ts'
import { Lazy } from '../../base/lazy.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import { VolumePauses } from '../../containers/volume-pauses.ts'
import { lazyChannel } from '../../image/peers/channel.ts'
import type { NodeCopies } from './node-copies.ts'
import {
  CHECK_STREAM,
  COPY_METHOD,
  PACK_METHOD,
  PAIR_METHOD,
  REFRESH_METHOD,
  unknownPairError,
} from './methods.ts'
import type { PairCopier } from './pairs/pair-copier.ts'
import type { Feature, FeatureNode } from '../../daemon/feature.ts'

export const volumeCopies: Feature<CopierComponents> = {
  routes: [
    {
      areas: ['skein/volumes'],
      load: async () => (await import('./routes.ts')).volumeCopyRoutes,
    },
    {
      areas: ['skein/services'],
      needsDataKey: true,
      load: async () => (await import('./choice-routes.ts')).volumeChoiceRoutes,
    },
  ],
  open: async (node) => ({ components: await openVolumeCopies(node) }),
}

async function openVolumeCopies(node: FeatureNode): Promise<CopierComponents> {
  const { base, started, engine, api, whileMember } = node
  const { volumes, imagePeers, diskSpace } = engine
  const member = whileMember((current) => current)
  const copies = lazyChannel(imagePeers, 'volume', async (peers) => {
    const module = await import('./node-copies.ts')
    return await module.NodeCopies.open({
      ...base,
      peers,
      volumes,
      diskSpace,
      access: { index: 0 },
      pauses: new VolumePauses({ ...api, volumes }, 'copy'),
      mesh: { request: (...request) => member().mesh.request(...request) },
      waitForIndex: (...request) => member().store.waitForIndex(...request),
    })
  })
  started.defer(async () => await (await copies.peek())?.[Symbol.asyncDispose]())
  whileMember((current, running) => serveCopies(current, running, copies))
  const askPrimary = servePairs(node, copies)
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
          : await member().mesh.request(nodeId, COPY_METHOD, body, options),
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
  return { volumeCopier: lazy, askPrimary }
}

function serveCopies(
  { mesh }: SwarmMember,
  running: AsyncDisposableStack,
  copies: Lazy<NodeCopies>,
): void {
  mesh.handle(COPY_METHOD, async (...request) => (await copies.get()).onRequest(...request))
  mesh.handle(PACK_METHOD, async (...request) => (await copies.get()).onPackRequest(...request))
  running.defer(async () => await (await copies.peek())?.closeSessions())
  running.defer(
    mesh.onPeer(({ nodeId, reachable }) => {
      if (!reachable) void copies.peek().then((loaded) => loaded?.closeSessionsOf(nodeId))
    }),
  )
}

function servePairs(node: FeatureNode, copies: Lazy<NodeCopies>): CopierComponents['askPrimary'] {
  const {
    base,
    engine: { volumes, diskSpace },
    options,
  } = node
  let opened: PairCopier | undefined
  node.addTaskHook((member) => ({
    async openPairCopies(pairs: LocalPairs) {
      const { nodeId, store, mesh, loops } = member
      const mountsOf = member.mountsOf.bind(member)
      const components = { ...base, nodeId, store, mesh, loops, volumes, pairs, mountsOf }
      const module = await import('./pairs/pair-copier.ts')
      opened = await module.PairCopier.open(
        { ...components, diskSpace, loadCopies: () => copies.get() },
        join(options.dataDirectory, 'swarm', 'pair-copies'),
      )
      return opened
    },
  }))
  const copier = (): PairCopier => {
    if (opened === undefined) throw unknownPairError()
    return opened
  }
  const member = node.whileMember((current, running) => {
    running.defer(() => void (opened = undefined))
    current.mesh.handle(PAIR_METHOD, (...request) => copier().onRequest(...request))
    current.mesh.handle(REFRESH_METHOD, ({ pairId, sinceMs }) => copier().refresh(pairId, sinceMs))
    return current
  })
  return async ({ id: pairId, primaryNodeId }, sinceMs, signal) =>
    primaryNodeId === member().nodeId
      ? copier().refresh(pairId, sinceMs)
      : await member().mesh.request(primaryNodeId, REFRESH_METHOD, { pairId, sinceMs }, { signal })
}

/** Serves other managers' checks, and returns the client for this node's own. */
function serveNodeChecks(node: FeatureNode, member: SwarmMember): NodeChecks {
  const checks = new Lazy(async () =>
    (await import('./node-checks/check-streams.ts')).openChecks(node, member),
  )
  member.mesh.handleStream(CHECK_STREAM, async (...request) =>
    (await checks.get()).serve(...request),
  )
  return {
    rejection: async (...request) => await (await checks.get()).client.rejection(...request),
    volumeUse: async (...request) => await (await checks.get()).client.volumeUse(...request),
  }
}
