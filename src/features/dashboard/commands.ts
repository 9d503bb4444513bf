import type { CliFeature } from '../../cli/feature.ts'

export const dashboard: CliFeature = {
  commands: {
    ui: {
      short: 'Serve the web dashboard and print a link to it',
      load: async () => (await import('./cli/ui.ts')).ui,
      subcommands: {
        token: {
          short: 'Create, list or revoke tokens for a dashboard that is served with --ui-addr',
          load: async () => (await import('./cli/ui-token.ts')).token,
        },
      },
    },
  },
}
