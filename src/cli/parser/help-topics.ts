/** Pages of `skein help` that are not about a command. */

export interface HelpTopic {
  readonly short: string
  readonly load: () => Promise<string>
}

export const HELP_TOPICS: ReadonlyMap<string, HelpTopic> = new Map([
  [
    'labels',
    {
      short: 'The skein.* labels, which turn on backups, schedules and more',
      load: async () => (await import('./labels-help.ts')).labelsHelp(),
    },
  ],
])
