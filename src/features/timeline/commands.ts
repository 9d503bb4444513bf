import type { CliFeature } from '../../cli/feature.ts'

export const timeline: CliFeature = {
  commands: {
    timeline: {
      short: 'Show past problems, power cuts, failovers, deployments and crashes',
      load: async () => (await import('./cli/timeline.ts')).timeline,
    },
  },
}
