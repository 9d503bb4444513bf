/** The nodes of the command tree: commands and groups of commands. */
import type { Command } from './command.ts'

/** A command that is loaded when it is run. */
export interface Entry {
  readonly short: string
  /** Alternative names, which the help does not list. */
  readonly aliases?: readonly string[]
  /** Hides the command from help and completion. */
  readonly isHidden?: boolean
  /** Commands below a top-level command, such as `token` in `skein ui token`. */
  readonly subcommands?: Readonly<Record<string, Entry>>
  readonly load: () => Promise<Command>
}

/** A group of subcommands, such as `skein service`. */
export interface Group {
  readonly short: string
  readonly entries: Readonly<Record<string, Entry>>
}

/** Finds a command by name or alias. */
export function findEntry(
  entries: Readonly<Record<string, Entry>>,
  name: string,
): Entry | undefined {
  if (Object.hasOwn(entries, name)) return entries[name]
  return Object.values(entries).find((entry) => entry.aliases?.includes(name) === true)
}
