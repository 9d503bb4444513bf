/** Where commands stand: under a word of their own, or in a group. */
import type { Command } from './command.ts'

/** A command that is loaded when it is run. */
export interface Entry {
  readonly short: string
  /** Other names, not shown in help. */
  readonly aliases?: readonly string[]
  /** Neither help nor completion shows it. */
  readonly isHidden?: boolean
  readonly load: () => Promise<Command>
}

/** Commands under one word. */
export interface Group {
  readonly short: string
  readonly entries: Readonly<Record<string, Entry>>
}

/** The command of this name, or with this alias. */
export function findEntry(
  entries: Readonly<Record<string, Entry>>,
  name: string,
): Entry | undefined {
  if (Object.hasOwn(entries, name)) return entries[name]
  return Object.values(entries).find((entry) => entry.aliases?.includes(name) === true)
}
