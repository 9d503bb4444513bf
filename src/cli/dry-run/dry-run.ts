/** Runs a command without sending its writes, and asks the daemon what they would do. */
import type { DryRunJson } from '../../api/dry-run/dry-run.ts'
import { indentedMessage } from '../../base/printable.ts'
import { ApiError } from '../../client/connection.ts'
import { printObject } from '../commands/inspect.ts'
import type { Arguments } from '../parser/arguments.ts'
import type { Command, CommandContext } from '../parser/command.ts'
import { predictionText } from './prediction-text.ts'
import { RecordingClient } from './recording-client.ts'

/** The exit code of a dry run that would change something. */
const EXIT_CHANGED = 10

/** Resolves to the exit code. @throws the error with which the real command would fail */
export async function dryRun(
  command: Command,
  context: CommandContext,
  args: Arguments,
): Promise<number> {
  const { console } = context
  const client = new RecordingClient(context.client)
  const silent = { ...console, write: () => undefined }
  const exitCode = await command.run(
    { ...context, client, console: silent },
    args.withFlag('detach'),
  )
  if (exitCode !== 0) return exitCode
  const body = { Steps: client.steps }
  const result = (await client.call('POST', '/skein/dry-run', { body })) as DryRunJson
  if ('Problem' in result) {
    throw new ApiError(result.Problem.Status, indentedMessage(result.Problem.Message))
  }
  for (const warning of result.Warnings) console.writeError(`${indentedMessage(warning)}\n`)
  if (!(await printObject(context, args, result))) console.write(predictionText(result))
  return result.Changed ? EXIT_CHANGED : 0
}
