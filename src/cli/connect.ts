/** Selects the daemon that a command talks to, connects to it and runs the command. */
import { ApiClient, ApiError } from '../client/connection.ts'
import { suggestContext } from './client/contexts.ts'
import { hostFlag, resolveHost } from './client/hosts.ts'
import type { SshTunnel } from './client/ssh-connection.ts'
import { defaultSocketPath } from './default-paths.ts'
import type { Arguments } from './parser/arguments.ts'
import { CommandError, type Command, type CommandContext } from './parser/command.ts'

interface Invocation {
  /** The command as it was typed, such as `skein service ls`. */
  readonly path: string
  readonly command: Command
  readonly args: Arguments
}

export async function connectAndRun(
  invocation: Invocation,
  context: Omit<CommandContext, 'client'>,
): Promise<number> {
  const { path, command, args } = invocation
  let host: string
  try {
    host = selectHost(invocation, context)
  } catch (error) {
    throw await withSuggestion(error, context)
  }
  using tunnel = await openTunnel(host, command)
  const client = new ApiClient(host, path.replace('skein ', ''), tunnel?.socketPath)
  try {
    return await command.run({ ...context, client, login: tunnel?.login }, args)
  } catch (error) {
    throw await withSuggestion(error, context, client)
  }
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
  { hostChoice = {}, environment, console }: Omit<CommandContext, 'client'>,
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
  context: Omit<CommandContext, 'client'>,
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
