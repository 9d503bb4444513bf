import type { CliFeature } from '../../cli/feature.ts'

export const backups: CliFeature = {
  subcommands: {
    volume: {
      snapshots: {
        short: 'List the snapshots of scheduled backups',
        load: async () => (await import('./cli/snapshots.ts')).snapshots,
      },
    },
  },
  doctorChecks: [
    {
      name: 'backups',
      order: 2,
      run: async (name) => (await import('./doctor-check.ts')).checkBackups(name),
    },
  ],
}
