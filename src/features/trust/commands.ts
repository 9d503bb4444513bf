import type { CliFeature } from '../../cli/feature.ts'

export const trust: CliFeature = {
  prepareSigning: async (...args) => (await import('./cli/sign-stack.ts')).prepareSigning(...args),
  groups: {
    trust: {
      short: 'Sign and verify images and releases',
      entries: {
        export: {
          short: 'Write the repository to a directory',
          load: async () => (await import('./cli/transfer.ts')).exportRepository,
        },
        import: {
          short: 'Update the repository from an exported directory',
          load: async () => (await import('./cli/transfer.ts')).importRepository,
        },
        info: {
          short: "Show the repository's version, expiry and keys",
          load: async () => (await import('./cli/show.ts')).info,
        },
        init: {
          short: 'Create the trust repository, or share an existing root',
          load: async () => (await import('./cli/init.ts')).init,
        },
        keygen: {
          short: 'Create a signing key for another operator or a CI job',
          load: async () => (await import('./cli/init.ts')).keygen,
        },
        ls: {
          short: 'List signed tags, releases and bundles, and revoked digests',
          aliases: ['list'],
          load: async () => (await import('./cli/show.ts')).list,
        },
        publish: {
          short: "Bring the swarm up to date with this machine's signatures",
          load: async () => (await import('./cli/sign.ts')).publish,
        },
        renew: {
          short: 'Extend the expiry of the repository',
          load: async () => (await import('./cli/sign.ts')).publish,
        },
        reset: {
          short: 'Remove the repository, to start over',
          load: async () => (await import('./cli/transfer.ts')).reset,
        },
        revoke: {
          short: 'Permanently refuse images, releases or bundles',
          load: async () => (await import('./cli/sign.ts')).revoke,
        },
        rm: {
          short: 'Remove the signatures of tags, releases or bundles',
          aliases: ['remove'],
          load: async () => (await import('./cli/sign.ts')).remove,
        },
        rotate: {
          short: 'Replace, add or remove keys',
          load: async () => (await import('./cli/rotate.ts')).rotate,
        },
        sign: {
          short: 'Sign images or a release of Skein',
          load: async () => (await import('./cli/sign.ts')).sign,
        },
        verify: {
          short: 'Check the signatures of images or a release',
          load: async () => (await import('./cli/show.ts')).verify,
        },
      },
    },
  },
}
