import type { CliFeature } from '../../cli/feature.ts'

export const policy: CliFeature = {
  groups: {
    policy: {
      short: "Manage the swarm's admission and network rules",
      entries: {
        apply: {
          short: 'Replace the policy with the rules in a file',
          load: async () => (await import('./cli/policy.ts')).apply,
        },
        check: {
          short: 'List the services that violate the policy, or the rules in a file',
          load: async () => (await import('./cli/policy.ts')).check,
        },
        rm: {
          short: 'Remove the policy, with all its rules',
          aliases: ['remove'],
          load: async () => (await import('./cli/policy.ts')).remove,
        },
        show: {
          short: 'Print the policy in a form that can be applied again',
          aliases: ['inspect'],
          load: async () => (await import('./cli/policy.ts')).show,
        },
      },
    },
  },
}
