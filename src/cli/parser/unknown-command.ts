/** Builds the error for a command that does not exist, with the one that was probably meant. */
import { suggestionText } from '../../base/suggestions.ts'
import { COMMANDS, GROUPS, groupNamed } from '../commands.ts'
import { withHostChoice } from '../output/printed-commands.ts'
import type { Arguments } from './arguments.ts'
import { CommandError } from './command.ts'
import { isDestructiveVerb } from './destructive-commands.ts'
import { findEntry } from './entry.ts'
import { findGuess, type Guess } from './guesses.ts'
import { HELP_TOPICS } from './help-topics.ts'

/** @param words the command line without its global flags and without `help` */
export function unknownCommand(words: readonly string[], globals: Arguments): CommandError {
  const choice = { host: globals.text('host'), context: globals.text('context') }
  const { typed, suggestion, helpPath } = diagnose(words)
  return new CommandError(
    `skein: unknown command: skein ${typed}${withHostChoice(suggestion, choice)}\n\n` +
      `Run '${helpPath} --help' for more information`,
  )
}

type Diagnosis = Readonly<Record<'typed' | 'suggestion' | 'helpPath', string>>

function diagnose(words: readonly string[]): Diagnosis {
  const guess = findGuess(words)
  if (guess !== undefined) return diagnoseGuess(guess)
  const [first = '', second = ''] = words
  const group = groupNamed(first)
  if (group === undefined)
    return { typed: first, suggestion: suggestTopLevel(first), helpPath: 'skein' }
  const suggestion = suggestName(second, Object.keys(group.entries), `skein ${first} `)
  return { typed: `${first} ${second}`, suggestion, helpPath: `skein ${first}` }
}

function diagnoseGuess({ typed, line, notes }: Guess): Diagnosis {
  const suggestion = [`\nDid you mean '${['skein', line].join(' ')}'?`, ...notes].join('\n')
  const [first = '', second = ''] = line.split(' ')
  const path = Object.hasOwn(GROUPS, first) ? `skein ${first} ${second}` : `skein ${first}`
  return { typed, suggestion, helpPath: first === 'help' ? 'skein' : path }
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
