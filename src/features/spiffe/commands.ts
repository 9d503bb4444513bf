import type { CliFeature } from '../../cli/feature.ts'

export const spiffe: CliFeature = {
  groups: {
    identity: {
      short: 'Manage the SPIFFE identities of services',
      entries: {
        bundle: {
          short: 'Print the trust bundle',
          load: async () => (await import('./cli/identity.ts')).bundle,
        },
        rotate: {
          short: 'Replace the root that signs identities',
          load: async () => (await import('./cli/identity.ts')).rotate,
        },
        show: {
          short: 'Show the settings, the roots and the ID of each service',
          aliases: ['inspect'],
          load: async () => (await import('./cli/identity.ts')).show,
        },
        update: {
          short: 'Set the trust domain or the lifetime of certificates',
          load: async () => (await import('./cli/identity.ts')).update,
        },
      },
    },
  },
}
