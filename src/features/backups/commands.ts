import type { CliFeature } from '../../cli/feature.ts'

export const backups: CliFeature = {
  subcommands: {
    service: {
      resume: {
        short: 'Start restored services that are waiting for their volumes',
        load: async () => (await import('./cli/swarm-backup.ts')).resume,
      },
    },
    swarm: {
      backup: {
        short: 'Back up services, networks, configs, secrets and webhooks to an encrypted file',
        load: async () => (await import('./cli/swarm-backup.ts')).backup,
      },
      restore: {
        short: 'Restore missing objects from a backup',
        load: async () => (await import('./cli/swarm-backup.ts')).restore,
      },
    },
    volume: {
      restore: {
        short: 'Replace the contents of a volume with a snapshot or a tar archive',
        load: async () => (await import('./cli/volume-restore.ts')).restore,
      },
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
      run: async (name, _clock, dataDirectory) =>
        (await import('./doctor-check.ts')).checkBackups(name, dataDirectory),
    },
  ],
}
