/** Runs a command without sending its writes, and asks the daemon what they would do. */
import { indentedMessage } from '../../base/printable.ts'
import { printObject } from '../commands/inspect.ts'
import type { Arguments } from '../parser/arguments.ts'
import type { Command, CommandContext } from '../parser/command.ts'
import { predictionText } from '../../stack/prediction-text.ts'
import { EXIT_CHANGED } from './flags.ts'
import { RecordingClient } from '../../stack/recording-client.ts'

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
  const result = await client.predict()
  for (const warning of result.Warnings) console.writeError(`${indentedMessage(warning)}\n`)
  if (!(await printObject(context, args, result))) console.write(predictionText(result))
  return result.Changed ? EXIT_CHANGED : 0
}
