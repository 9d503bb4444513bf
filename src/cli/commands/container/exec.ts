/**
 * `skein exec` works like `docker exec`, but reaches containers on any node: `skein exec -it web.1
 * sh`.
 */
import type { Arguments } from '../../parser/arguments.ts'
import { CommandError, type Command, type CommandContext } from '../../parser/command.ts'
import { assertTerminal, attachSession } from '../../client/terminal-session.ts'
import { resolveEnvEntry } from '../../flags/service-parts.ts'
import type { ExecJson } from '../../../api/containers/exec.ts'

export const exec: Command = {
  usage: '[OPTIONS] CONTAINER COMMAND [ARG...]',
  short:
    'Execute a command in a running container on any node. Use SERVICE.SLOT to refer to a task.',
  examples: [
    { help: 'Open a shell in the first replica of a service', line: 'skein exec -it web.1 sh' },
    {
      help: 'Feed a local file to a command',
      line: 'skein exec -i db.1 psql -U postgres < schema.sql',
    },
  ],
  minimum: 2,
  flagsFirst: true,
  flags: [
    { name: 'detach', short: 'd', kind: 'boolean', help: 'Run the command in the background' },
    {
      name: 'detach-keys',
      kind: 'string',
      help: 'Override the key sequence for detaching from the command',
    },
    { name: 'env', short: 'e', kind: 'list', help: 'Set environment variables' },
    {
      name: 'interactive',
      short: 'i',
      kind: 'boolean',
      help: 'Keep STDIN open',
      unusedWith: ['detach'],
    },
    { name: 'privileged', kind: 'boolean', help: 'Give the command all privileges of the daemon' },
    { name: 'tty', short: 't', kind: 'boolean', help: 'Allocate a pseudo-TTY' },
    { name: 'user', short: 'u', kind: 'string', value: 'USER[:GROUP]', help: 'Username or UID' },
    { name: 'workdir', short: 'w', kind: 'string', help: 'Working directory inside the container' },
  ],
  async run({ client, environment }, args) {
    const [container = '', ...argv] = args.positionals
    const hasTerminal = args.flag('tty')
    const isDetached = args.flag('detach')
    const hasInput = args.flag('interactive') && !isDetached
    if (hasTerminal && hasInput) assertTerminal()
    const path = `/containers/${encodeURIComponent(container)}/exec`
    const body = buildExecRequest(args, { argv, hasTerminal, hasInput, isDetached, environment })
    const { Id: id } = (await client.call('POST', path, { body })) as { readonly Id: string }
    const startRequest = { Detach: isDetached, Tty: hasTerminal }
    if (isDetached) {
      await client.call('POST', `/exec/${id}/start`, { body: startRequest })
      return 0
    }
    const connection = await client.openSession(`/exec/${id}/start`, { body: startRequest })
    const resize = (rows: number, columns: number): Promise<unknown> => {
      const query = { h: String(rows), w: String(columns) }
      return client.call('POST', `/exec/${id}/resize`, { query })
    }
    await attachSession(connection, { hasInput, hasTerminal, resize })
    const { ExitCode: code } = (await client.get(`/exec/${id}/json`)) as ExecJson
    if (code !== null) return code
    // The command is still running. That is expected only if the user pressed the detach keys,
    // which requires an interactive terminal.
    if (hasTerminal && hasInput) return 0
    throw new CommandError(
      'the connection was lost before the command finished; it may still be running',
    )
  },
}

function buildExecRequest(
  args: Arguments,
  options: {
    readonly argv: readonly string[]
    readonly hasTerminal: boolean
    readonly hasInput: boolean
    readonly isDetached: boolean
    readonly environment: CommandContext['environment']
  },
): object {
  const { isTTY, rows, columns } = process.stdout
  const env = args.list('env').flatMap((entry) => {
    if (entry.startsWith('=')) throw new CommandError(`invalid environment variable: ${entry}`)
    return resolveEnvEntry(entry, options.environment)
  })
  return {
    Cmd: options.argv,
    Env: env,
    User: args.text('user') ?? '',
    WorkingDir: args.text('workdir') ?? '',
    Privileged: args.flag('privileged'),
    DetachKeys: args.text('detach-keys') ?? '',
    Tty: options.hasTerminal,
    AttachStdin: options.hasInput,
    AttachStdout: !options.isDetached,
    AttachStderr: !options.isDetached,
    ...(options.hasTerminal && isTTY && { ConsoleSize: [rows, columns] }),
  }
}
