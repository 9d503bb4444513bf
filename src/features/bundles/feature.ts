/**
 * Exports and imports the images of bundles, records the applied ones, and follows channels.
 *
 * See docs/internals/features.md#bundles.
 *
 * Known weaknesses:
 * - A channel's stack is loaded in the daemon's process, without the limits for posted stacks. Only
 *   verified bundles get that far.
 * - A version is postponed, instead of failing, if its task fails for any reason on a node whose
 *   disk is nearly full.
 * - Only the importing manager has the platforms that no node has fetched yet.
 * - A power cut while a split bundle replaces another can mix their parts. Readers refuse that.
 */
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
    kinds: [
      // The channel's newest version has failed, was refused or postponed, or is taking too long. →
      // Run `skein bundle status STACK`.
      'channel-behind',
      // The channel could not be read for the time of `--alert-after`. → Fix the uplink, the server
      // or the credentials.
      'channel-unreachable',
    ],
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
