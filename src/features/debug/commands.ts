import type { CliFeature } from '../../cli/feature.ts'

export const debug: CliFeature = {
  commands: {
    debug: {
      short: 'Open a shell next to a task, even if its image has none',
      load: async () => (await import('./cli/debug.ts')).debug,
    },
  },
  doctorChecks: [
    {
      name: 'debug',
      order: 6,
      run: async (name, _clock, dataDirectory) =>
        (await import('./doctor-check.ts')).checkBusybox(name, dataDirectory),
    },
  ],
}
