import type { CliFeature } from '../../cli/feature.ts'

export const supportBundle: CliFeature = {
  commands: {
    'support-bundle': {
      short: 'Write a file for remote diagnosis, without secrets',
      load: async () => (await import('./cli/support-bundle.ts')).supportBundle,
    },
  },
}
