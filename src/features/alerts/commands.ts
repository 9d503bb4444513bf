import type { CliFeature } from '../../cli/feature.ts'

export const alerts: CliFeature = {
  groups: {
    alert: {
      short: 'Manage the webhooks that receive alerts',
      entries: {
        add: {
          short: 'Send alerts to a webhook',
          aliases: ['create'],
          load: async () => (await import('./cli/alert.ts')).add,
        },
        ls: {
          short: 'List webhooks and their delivery state',
          aliases: ['list'],
          load: async () => (await import('./cli/alert.ts')).list,
        },
        rm: {
          short: 'Remove one or more webhooks',
          aliases: ['remove'],
          load: async () => (await import('./cli/alert.ts')).remove,
        },
        test: {
          short: 'Send a test message to webhooks',
          load: async () => (await import('./cli/alert.ts')).test,
        },
      },
    },
  },
}
