/** Pages of `skein help` that are not about a command. */

export interface HelpTopic {
  readonly short: string
  /** @param listCommands renders the list of all commands */
  readonly load: (listCommands: () => string) => Promise<string> | string
}

export const HELP_TOPICS: ReadonlyMap<string, HelpTopic> = new Map<string, HelpTopic>([
  ['commands', { short: 'All commands and global options', load: (list) => list() }],
  [
    'labels',
    {
      short: 'The skein.* labels, which turn on backups, schedules and more',
      load: async () => (await import('./labels-help.ts')).labelsHelp(),
    },
  ],
])
