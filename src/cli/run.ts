/**
 * Runs one invocation of the CLI: parses the global flags, finds the command and turns errors into
 * a message and an exit code.
 */
import { errorText, isSwarmError } from '../base/errors.ts'
import type { Arguments } from './parser/arguments.ts'
import {
  NO_COLOUR_FLAG,
  checkArgumentCount,
  parseArguments,
  unusedFlagWarnings,
} from './parser/parse-arguments.ts'
import { supportsColour } from './output/colours.ts'
import { CommandError, type Command, type Console } from './parser/command.ts'
import { COMMANDS, GROUPS, groupNamed } from './commands.ts'
import { findEntry, type Entry } from './parser/entry.ts'
import { ApiError, ConnectionError } from '../client/connection.ts'
import {
  commandHelp,
  commandList,
  commandsHelp,
  groupHelp,
  programHelp,
  usageLine,
} from './parser/help.ts'
import { connectAndRun } from './connect.ts'
import { isDestructive } from './parser/destructive-commands.ts'
import { HELP_TOPICS } from './parser/help-topics.ts'
import { safeConsole } from './output/safe-console.ts'
import { processEnvironment, type CliEnvironment } from './environment.ts'

/** The top-level program, with the global flags that precede the command. */
export const PROGRAM: Command = {
  usage: '[OPTIONS] COMMAND [ARG...]',
  short: 'A decentralised container orchestrator for unattended machines',
  flags: [
    {
      name: 'host',
      short: 'H',
      kind: 'string',
      help:
        'Daemon to connect to: unix:///path, ssh://[USER@]HOST or, with SKEIN_KEY, ' +
        'skein://HOST[:PORT] (overrides SKEIN_HOST and DOCKER_HOST)',
    },
    {
      name: 'context',
      short: 'c',
      kind: 'string',
      help: 'Name of the context to use to connect to the daemon (overrides SKEIN_CONTEXT)',
    },
    NO_COLOUR_FLAG,
    { name: 'version', short: 'v', kind: 'boolean', help: 'Print version information and quit' },
  ],
  minimum: 0,
  flagsFirst: true,
  run: () => Promise.resolve(0),
}

/** Runs a command line and resolves to its exit code. */
export async function run(
  args: readonly string[],
  processContext: CliEnvironment = processEnvironment(),
): Promise<number> {
  const cli = { ...processContext, console: safeConsole(processContext.console) }
  try {
    return await dispatch(args, cli)
  } catch (error) {
    return reportError(error, cli.console)
  }
}

async function dispatch(args: readonly string[], cli: CliEnvironment): Promise<number> {
  const { console } = cli
  const globals = parseGlobalFlags(args)
  const words = globals.positionals
  const [first, second] = words
  if (globals.flag('version')) {
    const { packageVersion } = await import('../host/program-files.ts')
    console.write(`Skein version ${packageVersion()}\n`)
    return 0
  }
  if (first === undefined || first === 'help' || globals.flag('help')) {
    console.write(await helpText(first === 'help' ? words.slice(1) : words, globals))
    return 0
  }
  const entry = findEntry(COMMANDS, first)
  if (entry !== undefined && !hasSubcommand(entry, second)) {
    return runCommand(`skein ${first}`, entry, { globals, skip: 1, cli })
  }
  const group = groupNamed(first) ?? (await refuseUnknown(words, globals))
  if (second === undefined || ['help', '-h', '--help'].includes(second)) {
    console.write(await helpText([first, ...words.slice(2)], globals))
    return 0
  }
  const subcommand = findEntry(group.entries, second) ?? (await refuseUnknown(words, globals))
  return runCommand(`skein ${first} ${second}`, subcommand, { globals, skip: 2, cli })
}

/**
 * Returns the help text for the program, a topic, a group or a command.
 * @throws CommandError if the command is unknown
 */
async function helpText(words: readonly string[], globals: Arguments): Promise<string> {
  const [first, second] = words
  if (first === undefined || ['help', '-h', '--help'].includes(first)) {
    return programHelp(PROGRAM, topLevelEntries())
  }
  const topic = HELP_TOPICS.get(first)
  if (topic !== undefined) {
    const topics = commandSummaries(Object.fromEntries(HELP_TOPICS))
    return topic.load(() => commandsHelp(PROGRAM, topLevelEntries(), topics))
  }
  const entry = findEntry(COMMANDS, first)
  if (entry !== undefined && !hasSubcommand(entry, second)) {
    return entryHelp(`skein ${first}`, entry, await entry.load())
  }
  const { short, entries } = groupNamed(first) ?? (await refuseUnknown(words, globals))
  if (second === undefined) {
    return groupHelp(`skein ${first}`, { short, entries: commandSummaries(entries) })
  }
  const subcommand = findEntry(entries, second) ?? (await refuseUnknown(words, globals))
  return commandHelp(`skein ${first} ${second}`, await subcommand.load())
}

function hasSubcommand({ subcommands }: Entry, word: string | undefined): boolean {
  return subcommands !== undefined && word?.startsWith('-') === false
}

function entryHelp(path: string, { subcommands }: Entry, command: Command): string {
  const help = commandHelp(path, command)
  if (subcommands === undefined) return help
  return `${help}\n${commandList(path, commandSummaries(subcommands))}`
}

async function runCommand(
  path: string,
  entry: Entry,
  options: { readonly globals: Arguments; readonly skip: number; readonly cli: CliEnvironment },
): Promise<number> {
  const command = await entry.load()
  const { globals, cli } = options
  const { environment } = cli
  let { console } = cli
  const args = globals.positionals.slice(options.skip)
  try {
    const parsed = parseArguments(command, args)
    if (parsed.flag('help')) {
      console.write(entryHelp(path, entry, command))
      return 0
    }
    checkArgumentCount(command, path, parsed)
    for (const text of unusedFlagWarnings(command, parsed)) console.writeError(`WARNING: ${text}\n`)
    const hostChoice = { host: globals.text('host'), context: globals.text('context') }
    if (globals.has('host') || globals.has('context')) {
      const { consoleWithHostChoice } = await import('./output/printed-commands.ts')
      console = consoleWithHostChoice(console, hostChoice, { path, args: parsed })
    }
    const isColourDisabled = globals.flag('no-color') || parsed.flag('no-color')
    const hasColours = !isColourDisabled && supportsColour(environment, console.isTerminal)
    return await connectAndRun(
      { path, command, args: parsed, words: args },
      {
        ...cli,
        console: { ...console, hasColours },
        hostChoice,
        isDestructive: isDestructive(path, parsed),
      },
    )
  } catch (error) {
    return reportError(withUsage(error, path, command), console)
  }
}

/**
 * Parses the global flags. The command and its arguments are returned as positionals.
 * @throws CommandError
 */
function parseGlobalFlags(args: readonly string[]): Arguments {
  try {
    return parseArguments(PROGRAM, args)
  } catch (error) {
    throw withUsage(error, 'skein', PROGRAM)
  }
}

/** @throws CommandError always */
async function refuseUnknown(words: readonly string[], globals: Arguments): Promise<never> {
  throw (await import('./parser/unknown-command.ts')).unknownCommand(words, globals)
}

function commandSummaries(
  entries: Readonly<Record<string, { readonly short: string }>>,
): ReadonlyMap<string, string> {
  return new Map(Object.entries(entries).map(([name, entry]) => [name, entry.short]))
}

function topLevelEntries(): ReadonlyMap<string, string> {
  const groups = Object.entries(GROUPS).map(([name, group]) => [name, group.short] as const)
  const commands = Object.entries(COMMANDS)
    .filter(([, entry]) => entry.isHidden !== true)
    .map(([name, entry]) => [name, entry.short] as const)
  return new Map([...groups, ...commands].toSorted(([a], [b]) => (a < b ? -1 : 1)))
}

function withUsage(error: unknown, path: string, command: Command): unknown {
  if (!(error instanceof CommandError) || !error.showUsage) return error
  return new CommandError(
    `${error.message}\n\n${usageLine(path, command)}\n\nRun '${path} --help' for more information`,
    { exitCode: error.exitCode },
  )
}

function reportError(error: unknown, console: Console): number {
  if (error instanceof CommandError) {
    if (error.message !== '') console.writeError(`${error.message}\n`)
    return error.exitCode
  }
  if (error instanceof ApiError) {
    console.writeError(`Error response from daemon: ${error.message}\n`)
    return 1
  }
  if (error instanceof ConnectionError) {
    console.writeError(`${error.message}\n`)
    return 1
  }
  if (isSwarmError(error)) {
    console.writeError(`skein: ${errorText(error)}\n`)
    return 1
  }
  throw error
}
