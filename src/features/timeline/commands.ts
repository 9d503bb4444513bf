import type { CliFeature } from '../../cli/feature.ts'

export const timeline: CliFeature = {
  commands: {
    timeline: {
      short: 'Show what has happened: problems, power cuts, deployments and crashes',
      load: async () => (await import('./cli/timeline.ts')).timeline,
    },
  },
}
