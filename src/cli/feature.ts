import type { Entry, Group } from './parser/entry.ts'

/**
 * What an optional feature adds to the CLI. Every run of `skein` loads it, so its file must import
 * everything except types lazily.
 */
export interface CliFeature {
  /** Top-level commands, such as `skein trace`. */
  readonly commands?: Readonly<Record<string, Entry>>
  /** New groups, such as `skein alert`. */
  readonly groups?: Readonly<Record<string, Group>>
  /** Commands for existing groups, by the name of the group, such as `copy` in `volume`. */
  readonly subcommands?: Readonly<Record<string, Group['entries']>>
}
