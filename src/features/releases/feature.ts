/** Upgrades the nodes to signed releases, over the mesh. */
import { openRollouts } from './member-rollout.ts'
import { ReleaseWiring } from './release-wiring.ts'
import type { ReleaseComponents } from './interfaces.ts'
import type { Feature } from '../../daemon/feature.ts'

export const releases: Feature<ReleaseComponents> = {
  routes: [
    {
      areas: ['skein/executables'],
      load: async () => (await import('./executable-routes.ts')).executableRoutes,
    },
    {
      areas: ['skein/rollout'],
      load: async () => (await import('./routes.ts')).rolloutRoutes,
    },
  ],
  async open(node) {
    const wiring = new ReleaseWiring(node)
    const formatLimit = await wiring.readTrial()
    const own = wiring.serve(node)
    const executableUploads = async () => (await (await own.get()).upgrade.store()).uploads
    return {
      components: { rollouts: openRollouts(node, own), executableUploads },
      formatLimit,
      onListening: () => wiring.finish(node),
    }
  },
}
