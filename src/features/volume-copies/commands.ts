import type { CliFeature } from '../../cli/feature.ts'

export const volumeCopies: CliFeature = {
  subcommands: {
    service: {
      'accept-volumes': {
        short: 'Dismiss notices about volumes, or choose the data that a service continues with',
        load: async () => (await import('./cli/accept-volumes.ts')).acceptVolumes,
      },
    },
    volume: {
      copy: {
        short: 'Copy a volume to another node',
        aliases: ['cp'],
        load: async () => (await import('./cli/copy.ts')).copy,
      },
    },
  },
  doctorChecks: [
    {
      name: 'reflinks',
      order: 5,
      run: async (name, _clock, dataDirectory) =>
        (await import('./doctor-check.ts')).checkReflinks(name, dataDirectory),
    },
  ],
}
