/**
 * Repeats the user's `--host` or `--context` in the commands that Skein suggests, which would
 * otherwise act on the default swarm. The daemon cannot add them, because it does not know them.
 * Only Skein's own messages are changed, never logs, tables, JSON or templates.
 */
import { shellWord } from '../../base/wording.ts'
import { isNodeLocal } from '../client/failover/node-local.ts'
import { COMMANDS, groupNamed } from '../commands.ts'
import { Arguments } from '../parser/arguments.ts'
import type { Console, HostChoice } from '../parser/command.ts'
import { findEntry } from '../parser/entry.ts'

/** A command follows a quote, a colon, an operator or a word that presents it. */
const PUNCTUATION = /^ *|(?<!^skein: |too old for )[`'"(]|(?:(?<!^Usage):|[|\u2192$]|&&) /
const WORD = /\b(?:[Rr]un|[Uu]se|[Ss]ee|with|or|then|and|in) /
const COMMAND = new RegExp(
  `(?<=${PUNCTUATION.source}|${WORD.source})skein (?=([a-z][^\`;|)\\n]*))`,
  'gm',
)
/** The output of a task, which a message about its failure quotes. */
const QUOTED_OUTPUT =
  /((?<=^ *(?:Last log lines|Output of the last health check).*:\n)(?: .*\n?)+)/m

/** These need no daemon, or are meant for a machine that is not in the swarm yet. */
const WITHOUT_SWARM = `completion, context, daemon, doctor, logout, machine init, stack config,
  swarm join, bundle inspect, bundle publish, trust keygen`.split(/,\s+/)

/** The commands whose standard output is prose, unless they are given a format. */
const WITH_PROSE = `explain, machine, task, bundle check, bundle follow, bundle pause, bundle retry,
  identity rotate, identity show, identity update, policy apply, policy check, swarm backup,
  swarm init, swarm update, swarm unlock-key, swarm upgrade, trust import, trust init,
  trust publish, trust rotate`.split(/,\s+/)

/** Whether `names` contains the command or its group. */
function isAmong(names: readonly string[], command: string): boolean {
  return names.some((name) => `${command} `.startsWith(`${name} `))
}

/** Returns the global flags that select a daemon, as words for a shell. */
function hostWords({ host, context }: HostChoice = {}): string[] {
  if (host !== undefined) return ['--host', shellWord(host)]
  return context === undefined ? [] : ['--context', shellWord(context)]
}

/** Adds the user's choice of a daemon to the commands in one of Skein's messages. */
export function withHostChoice(text: string, choice: HostChoice | undefined): string {
  const program = ['skein', ...hostWords(choice), ''].join(' ')
  if (program === 'skein ' || !text.includes('skein ')) return text
  // A command for "that node" must not be sent to the selected one.
  const namesPlace = /\b(?:on (?!this )|there\b)/i.test(text)
  const rewrite = (prose: string): string =>
    prose.replaceAll(COMMAND, (unchanged, line: string, offset: number) => {
      const clause =
        (prose
          .slice(0, offset)
          .split(/[;\n]|\. /)
          .at(-1) ?? '') + line
      const isElsewhere = /\bon (?:a|another) (?:manager|machine)/i.test(clause)
      return isElsewhere || !usesSelectedDaemon(line, namesPlace) ? unchanged : program
    })
  const parts = text.split(QUOTED_OUTPUT)
  return parts.map((part, index) => (index % 2 === 0 ? rewrite(part) : part)).join('')
}

function usesSelectedDaemon(line: string, namesPlace: boolean): boolean {
  const [first = '', ...rest] = line.match(/[\w-]+/g) ?? []
  const isNested = findEntry(groupNamed(first)?.entries ?? {}, rest[0] ?? '') !== undefined
  if (!isNested && findEntry(COMMANDS, first) === undefined) return false
  const name = isNested ? `${first} ${rest.shift()}` : first
  if (isAmong(WITHOUT_SWARM, name) || rest[0] === '--help') return false
  const flags = rest.filter((word) => word.startsWith('--'))
  const args = new Arguments(new Map(flags.map((flag) => [flag.slice(2), ['true']])), rest)
  const isLocal = isNodeLocal(name, args) || (name === 'volume backup' && !args.has('node'))
  return !(isLocal && namesPlace)
}

/** Returns a console that applies {@link withHostChoice} to a command's messages. */
export function consoleWithHostChoice(
  console: Console,
  choice: HostChoice,
  { path, args }: { readonly path: string; readonly args: Arguments },
): Console {
  const rewriting =
    (write: Console['write']): Console['write'] =>
    (text, mode) =>
      write(mode === 'verbatim' ? text : withHostChoice(text, choice), mode)
  const isProse = isAmong(WITH_PROSE, path.replace('skein ', '')) && !args.has('format')
  return {
    ...console,
    ...(isProse && { write: rewriting((text, mode) => console.write(text, mode)) }),
    writeError: rewriting((text, mode) => console.writeError(text, mode)),
  }
}
