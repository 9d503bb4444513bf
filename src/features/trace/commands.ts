import type { CliFeature } from '../../cli/feature.ts'

export const trace: CliFeature = {
  commands: {
    trace: {
      short: 'Stream the programs, connections and OOM kills of a service or task',
      load: async () => (await import('./cli/trace.ts')).trace,
    },
  },
  doctorChecks: [
    {
      name: 'tracing',
      order: 3,
      run: async (name, clock) => (await import('./doctor-check.ts')).checkTracing(name, clock),
    },
  ],
}
