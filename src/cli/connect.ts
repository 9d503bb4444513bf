/** Selects the daemon that a command talks to, connects to it and runs the command. */
import { at } from '../base/assert.ts'
import { shellWord } from '../base/wording.ts'
import { ApiClient, ApiError, ConnectionError } from '../client/connection.ts'
import { isDaemonAbsent, type RequestLine } from '../client/connection-errors.ts'
import { DEFAULT_CONTEXT, readContexts, suggestContext } from './client/contexts.ts'
import type { ContextHosts } from './client/failover/context-hosts.ts'
import { hostFlag, resolveHost, selectedAddress, selectedContext } from './client/hosts.ts'
import type { SshTunnel } from './client/ssh-connection.ts'
import { featureHooks } from './commands.ts'
import { defaultSocketPath } from './default-paths.ts'
import type { Arguments } from './parser/arguments.ts'
import { CommandError, type Command, type CommandContext } from './parser/command.ts'

interface Invocation {
  /** The command as it was typed, such as `skein service ls`. */
  readonly path: string
  readonly command: Command
  readonly args: Arguments
  /** The words that were parsed into `args`. */
  readonly words: readonly string[]
}

type Surroundings = Omit<CommandContext, 'client'>

/** A client that adds a line of advice to its connection errors. */
class AdvisingClient extends ApiClient {
  advise: (error: NodeJS.ErrnoException) => string | undefined = () => undefined

  override toConnectionError(error: NodeJS.ErrnoException, request?: RequestLine): ConnectionError {
    const lines = [super.toConnectionError(error, request).message, this.advise(error) ?? []]
    return new ConnectionError(lines.flat().join('\n'), { cause: error })
  }
}

export async function connectAndRun(
  invocation: Invocation,
  context: Surroundings,
): Promise<number> {
  const { path, command, args } = invocation
  const overallExitCode = await command.runOnAllContexts?.(context, args)
  if (overallExitCode !== undefined) return overallExitCode
  const name = path.replace('skein ', '')
  await using keyClient = command.needsNoDaemon ? undefined : await openKeyClient(context, name)
  if (keyClient !== undefined) return await runWith(invocation, { ...context, client: keyClient })
  let host: string
  try {
    host = selectHost(invocation, context)
  } catch (error) {
    throw await withSuggestion(error, context)
  }
  const hosts = command.needsNoDaemon === true ? undefined : await contextHosts(context)
  if (hosts !== undefined) {
    const { isNodeLocal } = await import('./client/failover/node-local.ts')
    if (!isNodeLocal(name, args)) return await runOnAnyManager(invocation, context, hosts)
  }
  using tunnel = await openTunnel(host, command)
  const client = new AdvisingClient(host, name, tunnel?.socketPath)
  client.advise = (error) =>
    hosts === undefined ? firstStepAdvice(name, context, error) : nodeLocalAdvice(invocation, hosts)
  const exitCode = await runWith(invocation, { ...context, client, login: tunnel?.login })
  if (exitCode === 0) {
    hosts?.rememberFirst({ hasEnteredSwarm: /^swarm (?:init|join|restore)$/.test(name) })
  }
  return exitCode
}

/** Returns a client that uses `SKEIN_KEY`, if that is set. @throws CommandError */
export async function openKeyClient(
  context: Surroundings,
  command: string,
): Promise<(ApiClient & AsyncDisposable) | undefined> {
  const { deployKey: key } = context
  if (key === undefined) return undefined
  return await at(featureHooks('keyClient'), 0)(context, { key, command })
}

async function runWith({ command, args }: Invocation, context: CommandContext): Promise<number> {
  try {
    return await command.run(context, args)
  } catch (error) {
    throw await withSuggestion(error, context, context.client)
  }
}

/** Returns the hosts of the selected context, unless it can have only one. */
async function contextHosts(context: Surroundings): Promise<ContextHosts | undefined> {
  const name = selectedContext(context.hostChoice ?? {}, context.environment)
  const stored = name !== DEFAULT_CONTEXT && readContexts(context.environment).contexts[name]
  if (!stored) return undefined
  const { ContextHosts } = await import('./client/failover/context-hosts.ts')
  const hosts = new ContextHosts(context, name, stored)
  return hosts.mayHaveOthers ? hosts : undefined
}

async function runOnAnyManager(
  invocation: Invocation,
  context: Surroundings,
  hosts: ContextHosts,
): Promise<number> {
  const { ManagerFailover } = await import('./client/failover/manager-failover.ts')
  const { isLocalObject, namedObjects } = await import('./client/failover/node-local.ts')
  const command = invocation.path.replace('skein ', '')
  const { isLongLived = false } = invocation.command
  using failover = new ManagerFailover(hosts, context.console, { command, isLongLived })
  const client = new ApiClient(hosts.first, command, failover)
  for (const { name, path } of namedObjects(command, invocation.args)) {
    await failover.socketPath()
    if (client.host === hosts.first || !(await isLocalObject(client, path))) continue
    const problem = command.startsWith('volume ')
      ? `"${name}" is not the one live volume of a service, so it depends on the node, and`
      : `"${name}" is local to ${client.host}, but`
    const advice = command.startsWith('volume ')
      ? `To choose a node, add --node; see: skein volume ls --all-nodes`
      : `To use it anyway, run: ${commandOn(client.host, invocation)}`
    throw new CommandError(`${problem} context "${hosts.name}" means ${hosts.first}. ${advice}`)
  }
  return await runWith(invocation, {
    ...context,
    client,
    get login() {
      return failover.login
    },
  })
}

function nodeLocalAdvice(invocation: Invocation, hosts: ContextHosts): string | undefined {
  const other = hosts.ordered().find((host) => host !== hosts.first)
  if (other === undefined) return undefined
  return (
    `This command acts on one machine, so it does not switch to another manager. ` +
    `To run it on another one, name that: ${commandOn(other, invocation)}`
  )
}

/** Returns the user's command for another host. Secrets must not be copied into a log. */
function commandOn(host: string, { path, args, words }: Invocation): string {
  const rest = ['env', 'token', 'opt'].some((flag) => args.has(flag))
    ? ['...']
    : words.map(shellWord)
  return [path.replace(' ', () => ` -H ${shellWord(host)} `), ...rest].join(' ')
}

/** Helps a user who has neither a local daemon nor a selected swarm. */
function firstStepAdvice(
  command: string,
  { hostChoice = {}, environment }: Surroundings,
  error: NodeJS.ErrnoException,
): string | undefined {
  // The output of `dial-stdio` is read on another machine, by a user who has selected this one.
  if (!isDaemonAbsent(error) || command === 'system dial-stdio') return undefined
  if (selectedAddress(hostChoice, environment) !== undefined) return undefined
  if (selectedContext(hostChoice, environment) !== DEFAULT_CONTEXT) return undefined
  const [saved] = Object.keys(readContexts(environment).contexts)
  if (saved !== undefined) return `To use one of your contexts, run: skein context use ${saved}`
  return (
    'To install Skein on a machine and create a swarm there, run: skein machine init USER@HOST\n' +
    'To use an existing swarm, run: skein context create NAME --host ssh://USER@HOST'
  )
}

/** Opens an SSH tunnel if the daemon is on another machine. */
async function openTunnel(
  host: string,
  { isLongLived = false }: Command,
): Promise<SshTunnel | undefined> {
  if (!host.startsWith('ssh:')) return undefined
  return await (await import('./client/ssh-connection.ts')).openSshTunnel(host, { isLongLived })
}

/**
 * Returns the address of the daemon to connect to.
 * @throws CommandError
 */
function selectHost(
  { path, command }: Invocation,
  { hostChoice = {}, environment, console }: Surroundings,
): string {
  if (command.needsNoDaemon !== true) return resolveHost(hostChoice, environment)
  const flag = hostFlag(hostChoice)
  if (flag !== undefined && command.readsHostChoice !== true) {
    console.writeError(`WARNING: ${path} acts on this machine and does not use ${flag}\n`)
  }
  return `unix://${defaultSocketPath(environment)}`
}

/** Appends a suggestion to an error that reports an unknown object name. */
async function withSuggestion(
  error: unknown,
  context: Surroundings,
  client?: ApiClient,
): Promise<unknown> {
  const isNotFound = error instanceof ApiError && error.status === 404
  if (context.isDestructive === true || (!isNotFound && !(error instanceof CommandError)))
    return error
  const { suggestObject } = await import('./parser/object-names.ts')
  const suggestion =
    suggestContext(context.environment, error.message) ||
    (client === undefined ? '' : await suggestObject(client, error.message))
  if (suggestion === '') return error
  if (error instanceof ApiError) return new ApiError(error.status, error.message + suggestion)
  return new CommandError(error.message + suggestion, error)
}
