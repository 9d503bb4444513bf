/** The command that runs a job outside its schedule. */
import type { CliFeature } from '../../cli/feature.ts'

export const schedules: CliFeature = {
  subcommands: {
    service: {
      run: { short: 'Run a job now', load: async () => (await import('./cli/run.ts')).run },
    },
  },
}
