/** Exports and imports the images of bundles, records the applied ones, and follows channels. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { Duplex } from 'node:stream'
import { LeaderQuery } from '../../cluster/leader-query.ts'
import type { Feature } from '../../daemon/feature.ts'
import type { Caller } from '../../http/callers.ts'
import type { ChannelComponents } from './channel/routes.ts'
import { ACTIVITY_METHOD, READ_METHOD } from './methods.ts'
import type { PackComponents } from './pack-routes.ts'

export const bundles: Feature<PackComponents & ChannelComponents> = {
  routes: [
    {
      areas: ['skein/bundles'],
      dryRunRoutes: ['POST /skein/bundles'],
      load: async () => (await import('./routes.ts')).bundleRoutes,
    },
    { areas: ['skein/packs'], load: async () => (await import('./pack-routes.ts')).packRoutes },
    {
      areas: ['skein/channels'],
      needsDataKey: true,
      load: async () => (await import('./channel/routes.ts')).channelRoutes,
    },
  ],
  problems: {
    kinds: ['channel-behind', 'channel-unreachable'],
    load: async (store) =>
      store.list('channels').length > 0
        ? (await import('./channel/problems.ts')).channelProblems
        : () => [],
  },
  open({ base, api, engine, whileMember }) {
    const listening = Promise.withResolvers<(caller: Caller) => Duplex>()
    const directory = join(api.dataDirectory, 'swarm', 'channels')
    const channels = whileMember((member, running) => {
      const { nodeId, store, raft, mesh, loops } = member
      const loop = loops.add({
        name: 'channels',
        runsOn: 'managers',
        wakesOn: ['channels'],
        subscribe: (wake) => raft.onLeadership(wake),
        isNeeded: () => store.list('channels').length > 0 || existsSync(directory),
        async load() {
          const { Followers } = await import('./channel/followers.ts')
          const shared = { ...base, member, directory, diskSpace: engine.diskSpace }
          return new Followers({ ...shared, listening: listening.promise })
        },
      })
      running.use(loop)
      mesh.handle(READ_METHOD, async (request) =>
        (await import('./channel/drive-source.ts')).readPiece(request),
      )
      const answer = () => loop.body?.activities()
      const query = { method: ACTIVITY_METHOD, answer }
      return { member, activities: new LeaderQuery({ ...base, mesh, raft }, nodeId, query) }
    })
    return {
      components: { imagePacks: () => engine.images.packs.get(), channels },
      onListening: listening.resolve,
    }
  },
}
