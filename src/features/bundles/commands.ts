import type { CliFeature } from '../../cli/feature.ts'

export const bundles: CliFeature = {
  groups: {
    bundle: {
      short: 'Deliver stacks as signed files',
      entries: {
        apply: {
          short: 'Verify a bundle and deploy its stack',
          load: async () => (await import('./cli/apply.ts')).apply,
        },
        create: {
          short: 'Write a stack and its images to a signed file',
          load: async () => (await import('./cli/create.ts')).create,
        },
        inspect: {
          short: 'Show what a bundle contains and what it needs',
          load: async () => (await import('./cli/inspect.ts')).inspect,
        },
        ls: {
          short: 'List the bundles that have been applied',
          aliases: ['list'],
          load: async () => (await import('./cli/list.ts')).list,
        },
        publish: {
          short: 'Add bundles to a channel that sites follow',
          load: async () => (await import('./cli/publish.ts')).publish,
        },
      },
    },
  },
}
