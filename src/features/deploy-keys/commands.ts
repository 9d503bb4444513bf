import type { CliFeature } from '../../cli/feature.ts'

export const deployKeys: CliFeature = {
  groups: {
    key: {
      short: 'Manage the keys with which CI jobs deploy stacks',
      entries: {
        create: {
          short: 'Create a key that can deploy only the given stacks',
          load: async () => (await import('./cli/key.ts')).create,
        },
        ls: {
          short: 'List deploy keys',
          aliases: ['list'],
          load: async () => (await import('./cli/key.ts')).list,
        },
        rm: {
          short: 'Revoke one or more deploy keys',
          aliases: ['remove'],
          load: async () => (await import('./cli/key.ts')).remove,
        },
        update: {
          short: 'Change what the stacks of a deploy key may use',
          load: async () => (await import('./cli/key.ts')).update,
        },
      },
    },
  },
  keyClient: async (...args) => new (await import('./cli/key-client.ts')).KeyClient(...args),
}
