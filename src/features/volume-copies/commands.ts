import type { CliFeature } from '../../cli/feature.ts'

export const volumeCopies: CliFeature = {
  subcommands: {
    volume: {
      copy: {
        short: 'Copy a volume to another node',
        aliases: ['cp'],
        load: async () => (await import('./cli/copy.ts')).copy,
      },
    },
  },
}
