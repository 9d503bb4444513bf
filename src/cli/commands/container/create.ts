/**
 * Creates the container for `skein run`. The daemon fetches the image from another node if one has
 * it, so a registry is contacted only after the daemon has reported that the image is missing.
 */
import { indentedMessage } from '../../../base/printable.ts'
import { ApiError } from '../../../client/connection.ts'
import { invalidFlag, type CommandContext } from '../../parser/command.ts'
import type { RunBody } from '../../flags/run-body.ts'
import { discardedPortsWarning } from '../../flags/run-network.ts'
import type { Arguments } from '../../parser/arguments.ts'
import { transfer } from '../image/image-transfer.ts'

interface CreatedJson {
  readonly Id: string
  readonly Warnings: readonly string[] | null
}

/** Resolves to the container's ID. @throws CommandError, ApiError */
export async function createContainer(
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
  const query = { fromImage: reference, platform: args.text('platform') }
  const options = { path: '/images/create', query, reference, quiet: args.flag('quiet') }
  return transfer({ ...context, console }, options)
}
