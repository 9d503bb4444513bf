/** Builds the error for a command that does not exist, with the one that was probably meant. */
import { suggestionText } from '../../base/suggestions.ts'
import { shellWord } from '../../base/wording.ts'
import { COMMANDS, GROUPS, groupNamed } from '../commands.ts'
import type { Arguments } from './arguments.ts'
import { CommandError } from './command.ts'
import { isDestructiveVerb } from './destructive-commands.ts'
import { findEntry } from './entry.ts'
import { findGuess, type Guess } from './guesses.ts'
import { HELP_TOPICS } from './help-topics.ts'

/** @param words the command line without its global flags and without `help` */
export function unknownCommand(words: readonly string[], globals: Arguments): CommandError {
  const guess = findGuess(words)
  if (guess !== undefined) return guessError(guess, globals)
  const [first = '', second = ''] = words
  const group = groupNamed(first)
  if (group === undefined) return unknown(first, suggestTopLevel(first), 'skein')
  const suggestion = suggestName(second, Object.keys(group.entries), `skein ${first} `)
  return unknown(`${first} ${second}`, suggestion, `skein ${first}`)
}

function guessError({ typed, line, notes }: Guess, globals: Arguments): CommandError {
  // Without these flags, the suggested command would act on another swarm.
  const hostFlags = ['host', 'context'].flatMap((name) => {
    const value = globals.text(name)
    return value === undefined ? [] : [`--${name}`, shellWord(value)]
  })
  const suggestion = `\nDid you mean '${['skein', ...hostFlags, line].join(' ')}'?`
  const [first = '', second = ''] = line.split(' ')
  const path = Object.hasOwn(GROUPS, first) ? `skein ${first} ${second}` : `skein ${first}`
  return unknown(typed, [suggestion, ...notes].join('\n'), first === 'help' ? 'skein' : path)
}

function suggestTopLevel(word: string): string {
  const similar =
    suggestName(word, [...Object.keys(COMMANDS), ...Object.keys(GROUPS)], 'skein ') ||
    suggestionText(word, HELP_TOPICS.keys(), 'skein help ')
  if (similar !== '' || isDestructiveVerb(word)) return similar
  const [parent] = Object.entries(GROUPS).find(([, { entries }]) => findEntry(entries, word)) ?? []
  return parent === undefined ? '' : `\nDid you mean 'skein ${parent} ${word}'?`
}

function suggestName(word: string, names: readonly string[], prefix: string): string {
  const harmless = names.filter((name) => !isDestructiveVerb(name))
  return suggestionText(word, harmless, prefix)
}

function unknown(typed: string, suggestion: string, helpPath: string): CommandError {
  return new CommandError(
    `skein: unknown command: skein ${typed}${suggestion}\n\nRun '${helpPath} --help' for more information`,
  )
}
