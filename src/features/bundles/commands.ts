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
        check: {
          short: 'Check a channel for updates now',
          load: async () => (await import('./cli/channel-commands.ts')).check,
        },
        create: {
          short: 'Write a stack and its images to a signed file',
          load: async () => (await import('./cli/create.ts')).create,
        },
        follow: {
          short: 'Keep a stack up to date from a channel',
          load: async () => (await import('./cli/follow.ts')).follow,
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
        pause: {
          short: 'Stop checking a channel for now',
          load: async () => (await import('./cli/channel-commands.ts')).pause,
        },
        publish: {
          short: 'Add bundles to a channel that sites follow',
          load: async () => (await import('./cli/publish.ts')).publish,
        },
        resume: {
          short: 'Check a paused channel again',
          load: async () => (await import('./cli/channel-commands.ts')).resume,
        },
        retry: {
          short: "Apply a channel's newest version again",
          load: async () => (await import('./cli/channel-commands.ts')).retry,
        },
        status: {
          short: 'Show the state of a channel',
          load: async () => (await import('./cli/channel-commands.ts')).status,
        },
        unfollow: {
          short: 'Stop following a channel',
          load: async () => (await import('./cli/channel-commands.ts')).unfollow,
        },
      },
    },
  },
}
