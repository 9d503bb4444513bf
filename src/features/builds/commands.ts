import type { CliFeature } from '../../cli/feature.ts'

export const builds: CliFeature = {
  commands: {
    build: {
      short: 'Build an image from a Dockerfile',
      load: async () => (await import('./cli/build.ts')).build,
    },
  },
  groups: {
    builder: {
      short: 'Manage builds',
      entries: {
        prune: {
          short: 'Remove the build cache of this node',
          load: async () => (await import('./cli/prune.ts')).prune,
        },
      },
    },
  },
  subcommands: {
    image: {
      build: {
        short: 'Build an image from a Dockerfile',
        load: async () => (await import('./cli/build.ts')).build,
      },
    },
  },
}
