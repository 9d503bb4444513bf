/** One run of the client: global flags, the command tree, errors as text and exit code. */
import { errorText, isSwarmError } from '../base/errors.ts'
import type { Arguments } from './parser/arguments.ts'
import { NO_COLOUR_FLAG, checkCount, parseArguments } from './parser/parse-arguments.ts'
import { mayColour } from './output/colours.ts'
import { CommandError } from './parser/command.ts'
import type { Command, Console } from './parser/command.ts'
import { COMMANDS, GROUPS } from './commands.ts'
import { findEntry } from './parser/entry.ts'
import type { Entry, Group } from './parser/entry.ts'
import { ApiClient, ApiError, ConnectionError } from './client/connection.ts'
import { defaultSocketPath } from './default-paths.ts'
import { commandHelp, groupHelp, optionsText, usageLine } from './parser/help.ts'
import { chosenHost } from './client/hosts.ts'
import { meantText } from './parser/suggestions.ts'
import { safeConsole } from './output/safe-console.ts'
import { processEnvironment } from './environment.ts'
import type { CliEnvironment } from './environment.ts'
import { packageVersion } from '../host/program-files.ts'

/** What stands before the command. */
const PROGRAM: Command = {
  usage: '[OPTIONS] COMMAND [ARG...]',
  short: 'A decentralised swarm orchestrator for machines that nobody operates',
  flags: [
    {
      name: 'host',
      short: 'H',
      kind: 'string',
      help: 'Daemon, unix:///path or ssh://[USER@]HOST (also SKEIN_HOST, DOCKER_HOST)',
    },
    {
      name: 'context',
      short: 'c',
      kind: 'string',
      help: 'Daemon, by the name that `skein context create` gave it (also SKEIN_CONTEXT)',
    },
    NO_COLOUR_FLAG,
    { name: 'version', short: 'v', kind: 'boolean', help: 'Print version and quit' },
  ],
  minimum: 0,
  flagsFirst: true,
  run: () => Promise.resolve(0),
}

/** Runs the command line; resolves to the exit code. */
export async function run(
  args: readonly string[],
  surroundings: CliEnvironment = processEnvironment(),
): Promise<number> {
  const around = { ...surroundings, console: safeConsole(surroundings.console) }
  try {
    return await dispatch(args, around)
  } catch (error) {
    return report(error, around.console)
  }
}

async function dispatch(args: readonly string[], around: CliEnvironment): Promise<number> {
  const { console } = around
  const globals = globalFlags(args)
  const words = globals.positionals
  const [first, second] = words
  if (globals.flag('version')) {
    console.write(`Skein version ${packageVersion()}\n`)
    return 0
  }
  if (first === undefined || first === 'help' || globals.flag('help')) {
    console.write(await helpOf(first === 'help' ? words.slice(1) : words))
    return 0
  }
  const entry = findEntry(COMMANDS, first)
  if (entry !== undefined) return runCommand(`skein ${first}`, entry, { globals, skip: 1, around })
  const group = groupOf(first)
  if (second === undefined || ['help', '-h', '--help'].includes(second)) {
    console.write(await helpOf([first, ...words.slice(2)]))
    return 0
  }
  const member = memberOf(first, group, second)
  return runCommand(`skein ${first} ${second}`, member, { globals, skip: 2, around })
}

/** Help of what the words name. @throws CommandError */
async function helpOf([first, second]: readonly string[]): Promise<string> {
  if (first === undefined) {
    const short = `${PROGRAM.short}\n\nGlobal options, before the command:\n${optionsText(PROGRAM)}`
    return groupHelp('skein', { short, entries: topEntries() })
  }
  const entry = findEntry(COMMANDS, first)
  if (entry !== undefined) return commandHelp(`skein ${first}`, await entry.load())
  const group = groupOf(first)
  if (second === undefined) {
    return groupHelp(`skein ${first}`, { short: group.short, entries: shorts(group) })
  }
  return commandHelp(`skein ${first} ${second}`, await memberOf(first, group, second).load())
}

async function runCommand(
  path: string,
  entry: Entry,
  at: { readonly globals: Arguments; readonly skip: number; readonly around: CliEnvironment },
): Promise<number> {
  const command = await entry.load()
  const { globals, around } = at
  const { console, environment } = around
  const args = globals.positionals.slice(at.skip)
  try {
    const given = parseArguments(command, args)
    if (given.flag('help')) {
      console.write(commandHelp(path, command))
      return 0
    }
    checkCount(command, path, given)
    const host = hostFor(command, globals, environment)
    using link = await linkTo(host)
    const client = new ApiClient(host, path.replace('skein ', ''), link?.socketPath)
    const isPlain = globals.flag('no-color') || given.flag('no-color')
    const hasColours = !isPlain && mayColour(environment, console.isTerminal)
    const context = { ...around, client, console: { ...console, hasColours } }
    try {
      return await command.run(context, given)
    } catch (error) {
      throw await withMeant(error, client)
    }
  } catch (error) {
    throw withUsage(error, path, command)
  }
}

/** The way to another machine, if the daemon is on one. */
async function linkTo(host: string): Promise<(Disposable & { socketPath: string }) | undefined> {
  if (!host.startsWith('ssh:')) return undefined
  return await (await import('./client/ssh-connection.ts')).openSshLink(host)
}

/** What stands before the command, which is left among the positionals. @throws CommandError */
function globalFlags(args: readonly string[]): Arguments {
  try {
    return parseArguments(PROGRAM, args)
  } catch (error) {
    throw withUsage(error, 'skein', PROGRAM)
  }
}

/** @throws CommandError */
function hostFor(
  command: Command,
  globals: Arguments,
  environment: CliEnvironment['environment'],
): string {
  const choice = { host: globals.text('host'), context: globals.text('context') }
  return command.needsNoDaemon === true
    ? `unix://${defaultSocketPath(environment)}`
    : chosenHost(choice, environment)
}

/** @throws CommandError when no commands stand under this word */
function groupOf(name: string): Group {
  const group = Object.hasOwn(GROUPS, name) ? GROUPS[name] : undefined
  if (group !== undefined) return group
  const near = meantText(name, [...Object.keys(COMMANDS), ...Object.keys(GROUPS)], 'skein ')
  const home = Object.keys(GROUPS).find((word) => findEntry(GROUPS[word]?.entries ?? {}, name))
  const below = home === undefined ? '' : `\nDid you mean 'skein ${home} ${name}'?`
  throw unknownCommand(`skein ${name}`, 'skein', near || below)
}

/** @throws CommandError when the group has no such command */
function memberOf(first: string, { entries }: Group, second: string): Entry {
  const member = findEntry(entries, second)
  if (member !== undefined) return member
  const meant = meantText(second, Object.keys(entries), `skein ${first} `)
  throw unknownCommand(`skein ${first} ${second}`, `skein ${first}`, meant)
}

function shorts(group: Group): ReadonlyMap<string, string> {
  return new Map(Object.entries(group.entries).map(([name, entry]) => [name, entry.short]))
}

function topEntries(): ReadonlyMap<string, string> {
  const groups = Object.entries(GROUPS).map(([name, group]) => [name, group.short] as const)
  const commands = Object.entries(COMMANDS)
    .filter(([, entry]) => entry.isHidden !== true)
    .map(([name, entry]) => [name, entry.short] as const)
  return new Map([...groups, ...commands].toSorted(([a], [b]) => (a < b ? -1 : 1)))
}

function unknownCommand(path: string, parent: string, meant: string): CommandError {
  return new CommandError(
    `skein: unknown command: ${path}${meant}\n\nRun '${parent} --help' for more information`,
  )
}

/** The error with the name that was probably meant, if it is about one that does not exist. */
async function withMeant(error: unknown, client: ApiClient): Promise<unknown> {
  const isRefusal = error instanceof ApiError && error.status === 404
  if (!isRefusal && !(error instanceof CommandError)) return error
  const { meantObject } = await import('./parser/object-names.ts')
  const meant = await meantObject(client, error.message)
  if (meant === '') return error
  if (error instanceof ApiError) return new ApiError(error.status, error.message + meant)
  return new CommandError(error.message + meant, error)
}

function withUsage(error: unknown, path: string, command: Command): unknown {
  if (!(error instanceof CommandError) || !error.showUsage) return error
  return new CommandError(
    `${error.message}\n\n${usageLine(path, command)}\n\nRun '${path} --help' for more information`,
    { exitCode: error.exitCode },
  )
}

function report(error: unknown, console: Console): number {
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
