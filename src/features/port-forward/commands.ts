import type { CliFeature } from '../../cli/feature.ts'

export const portForward: CliFeature = {
  commands: {
    'port-forward': {
      short: 'Forward local ports to a service or task on any node',
      load: async () => (await import('./cli/port-forward.ts')).portForward,
    },
  },
}
