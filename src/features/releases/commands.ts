import type { CliFeature } from '../../cli/feature.ts'

export const releases: CliFeature = {
  subcommands: {
    swarm: {
      upgrade: {
        short: 'Upgrade the nodes to a release, or enable its features',
        load: async () => (await import('./cli/upgrade.ts')).upgrade,
      },
    },
  },
  rollOut: async (...args) => (await import('./cli/release-rollout.ts')).rollOut(...args),
}
