/** Checks a command line with the CLI's own command tree and parser, without running it. */
import { deepStrictEqual } from 'node:assert'
import { COMMANDS, GROUPS, groupNamed } from '../commands.ts'
import type { Arguments } from '../parser/arguments.ts'
import { findEntry, type Entry } from '../parser/entry.ts'
import { HELP_TOPICS } from '../parser/help-topics.ts'
import {
  checkArgumentCount,
  parseArguments,
  unusedFlagWarnings,
} from '../parser/parse-arguments.ts'
import { PROGRAM } from '../run.ts'

/** Every command, by its words after `skein`. */
export const ENTRIES = new Map<string, Entry>([
  ...Object.entries(COMMANDS),
  ...Object.keys({ ...COMMANDS, ...GROUPS }).flatMap((group) =>
    Object.entries(groupNamed(group)?.entries ?? {}).map(
      ([name, entry]) => [`${group} ${name}`, entry] as const,
    ),
  ),
])

/**
 * How much of a command is quoted: all of it, a `start` that may stop before the first argument,
 * or an `unknown` part, because a sentence continues after it.
 */
export type Extent = 'whole' | 'start' | 'unknown'

/**
 * Parses the words after `skein`, and returns the name of the command or group.
 * @throws if the CLI would reject the command's name, its flags or its number of arguments
 */
export async function parseCommand(
  words: readonly string[],
  extent: Extent = 'whole',
): Promise<string> {
  const [first, ...rest] = parseArguments(PROGRAM, words).positionals
  if (first === undefined) return ''
  const [second = '--help'] = rest
  if (first === 'help') return HELP_TOPICS.has(second) ? first : parseCommand(rest, 'start')
  const group = groupNamed(first)
  const isNested = group !== undefined && !second.startsWith('-')
  const path = isNested ? `${first} ${second}` : first
  const entry = isNested ? findEntry(group.entries, second) : findEntry(COMMANDS, first)
  if (entry === undefined) {
    if (group !== undefined && ['-h', '--help'].includes(second)) return first
    throw new Error(`skein ${path}: no such command`)
  }
  const command = await entry.load()
  const args = parseArguments(command, rest.slice(isNested ? 1 : 0))
  if (hasAllArguments(args, extent)) checkArgumentCount(command, `skein ${path}`, args)
  if (extent === 'whole') deepStrictEqual(unusedFlagWarnings(command, args), [])
  return path
}

function hasAllArguments(args: Arguments, extent: Extent): boolean {
  if (args.flag('help') || extent === 'unknown') return false
  return extent === 'whole' || args.positionals.length > 0
}
