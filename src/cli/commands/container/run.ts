/** `skein run` creates a standalone container on the daemon's node and starts it. */
import { open, rm } from 'node:fs/promises'
import { errorText, isSwarmError, hasErrno } from '../../../base/errors.ts'
import { startFailureExitCode } from '../../../formats/start-failure.ts'
import { ApiError, ConnectionError } from '../../../client/connection.ts'
import { ContainerApi } from '../../client/container-api.ts'
import { buildRunBody, type RunBody } from '../../flags/run-body.ts'
import { RUN_FLAGS } from '../../flags/run-flags.ts'
import type { Arguments } from '../../parser/arguments.ts'
import { CommandError, invalidFlag } from '../../parser/command.ts'
import type { Command, CommandContext } from '../../parser/command.ts'
import { checkForeground, runInForeground } from './foreground.ts'
import { indentedMessage } from '../../../base/printable.ts'
import { discardedPortsWarning } from '../../flags/run-network.ts'
import { transfer } from '../image/image-transfer.ts'

interface CreatedJson {
  readonly Id: string
  readonly Warnings: readonly string[] | null
}

/** Docker's exit code for a failure that has nothing to do with the command. */
const EXIT_NOT_RUN = 125

export const run: Command = {
  usage: '[OPTIONS] IMAGE [COMMAND] [ARG...]',
  short: 'Create and run a container on this node',
  examples: [
    { help: 'Open a shell in a temporary container', line: 'skein run --rm -it alpine sh' },
    {
      help: 'Run a web server in the background, on port 8080 of this node',
      line: 'skein run -d --name web -p 8080:80 nginx',
    },
  ],
  minimum: 1,
  flagsFirst: true,
  flags: RUN_FLAGS,
  async run(context, args) {
    try {
      return await runContainer(context, args)
    } catch (error) {
      throw withRunExitCode(error)
    }
  },
}

async function runContainer(context: CommandContext, args: Arguments): Promise<number> {
  const body = buildRunBody(args, context.environment)
  const options = {
    hasInput: body.AttachStdin === true,
    hasOutput: body.AttachStdout === true,
    hasErrors: body.AttachStderr === true,
    hasTerminal: args.flag('tty'),
    detachKeys: args.text('detach-keys'),
    forwardsSignals: !args.has('sig-proxy') || args.flag('sig-proxy'),
    isAutoRemoved: args.flag('rm'),
  }
  checkForeground(options)
  const id = await withIdFile(args.text('cidfile'), () => createContainer(context, args, body))
  const container = new ContainerApi(context.client, id)
  const start = async (): Promise<void> => {
    await container.start().catch((error: unknown) => {
      if (!(error instanceof ApiError)) throw error
      throw daemonError(error, startFailureExitCode(error.message) ?? EXIT_NOT_RUN)
    })
    if (!options.hasOutput && !options.hasErrors) context.console.write(`${id}\n`)
  }
  if (!args.flag('detach')) return runInForeground(container, options, start)
  await start()
  return 0
}

/** Claims the file before calling `create`, so that two runs cannot share it. */
async function withIdFile(
  path: string | undefined,
  create: () => Promise<string>,
): Promise<string> {
  if (path === undefined) return create()
  await using file = await open(path, 'wx').catch((error: unknown) => {
    const reason = hasErrno(error, 'EEXIST')
      ? 'the file exists; make sure that the other container is not running, then delete it'
      : errorText(error)
    throw new CommandError(`--cidfile ${path}: ${reason}`)
  })
  try {
    const id = await create()
    await file.writeFile(id)
    return id
  } catch (error) {
    await rm(path, { force: true })
    throw error
  }
}

function daemonError({ message }: ApiError, exitCode: number): CommandError {
  return new CommandError(`skein: Error response from daemon: ${message}`, { exitCode })
}

/** Gives the CLI's own failures an exit code that scripts can distinguish from the usual 1. */
function withRunExitCode(error: unknown): unknown {
  if (error instanceof ApiError) return daemonError(error, EXIT_NOT_RUN)
  const options = { exitCode: EXIT_NOT_RUN }
  if (isSwarmError(error)) return new CommandError(`skein: ${errorText(error)}`, options)
  const isGeneric =
    error instanceof ConnectionError || (error instanceof CommandError && error.exitCode === 1)
  return isGeneric ? new CommandError(error.message, options) : error
}

/**
 * Creates the container for `skein run`. The daemon fetches the image from another node if one has
 * it, so a registry is contacted only after the daemon has reported that the image is missing.
 *
 * Resolves to the container's ID. @throws CommandError, ApiError
 */
async function createContainer(
  context: CommandContext,
  args: Arguments,
  body: RunBody,
): Promise<string> {
  const { client, console } = context
  const policy = args.text('pull') ?? 'missing'
  if (!['always', 'missing', 'never'].includes(policy)) {
    throw invalidFlag('pull', policy, 'must be always, missing or never')
  }
  const query = { name: args.text('name'), platform: args.text('platform') }
  const create = async (): Promise<CreatedJson> =>
    (await client.call('POST', '/containers/create', { query, body })) as CreatedJson
  const reference = /[:@][^/]*$/.test(body.Image) ? body.Image : `${body.Image}:latest`
  if (policy === 'always') await pull(context, args, reference)
  const { Id: id, Warnings: warnings } = await create().catch(async (error: unknown) => {
    if (policy !== 'missing' || !isMissingImage(error)) throw error
    if (!args.flag('quiet')) console.writeError(`Unable to find image '${reference}' locally\n`)
    await pull(context, args, reference)
    return create()
  })
  for (const warning of [...(warnings ?? []), discardedPortsWarning(body.HostConfig)]) {
    if (warning !== undefined) console.writeError(`WARNING: ${indentedMessage(warning)}\n`)
  }
  return id
}

/** A missing network or `--volumes-from` container has the same status. */
function isMissingImage(error: unknown): boolean {
  return error instanceof ApiError && error.status === 404 && /^No such image/i.test(error.message)
}

/** Shows the progress on standard error, because standard output belongs to the container. */
function pull(context: CommandContext, args: Arguments, reference: string): Promise<void> {
  const { isTTY: isTerminal, columns } = process.stderr
  const console = {
    ...context.console,
    isTerminal,
    columns: columns || Infinity,
    write: (text: string, mode?: 'verbatim') => context.console.writeError(text, mode),
  }
  const unlessOffline = args.text('pull') === 'always' ? undefined : '1'
  const query = { fromImage: reference, platform: args.text('platform'), unlessOffline }
  const options = { path: '/images/create', query, reference, quiet: args.flag('quiet') }
  return transfer({ ...context, console }, options)
}
