import type { CliFeature } from '../../cli/feature.ts'

export const connectivity: CliFeature = {
  explainConnection: async (...args) => (await import('./cli/explain-to.ts')).explainTo(...args),
}
