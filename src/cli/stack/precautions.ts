/** Warns about mounts that are probably mistakes, and lets a user at a terminal stop in time. */
import { CommandError } from '../../base/command-error.ts'
import { rejectOnAbort } from '../../base/deadline.ts'
import { indentedMessage, printableText } from '../../base/printable.ts'
import { mountWarnings } from '../../stack/mounts/mount-warnings.ts'
import type { StackPlan } from '../../stack/plan.ts'
import { NOTHING_DEPLOYED } from '../../stack/validation.ts'
import { promptLine } from '../client/prompt.ts'
import type { CommandContext } from '../parser/command.ts'

/** @throws CommandError if the user does not want to continue */
export async function takePrecautions(
  context: CommandContext,
  plan: StackPlan,
  { isDryRun }: { readonly isDryRun: boolean },
): Promise<void> {
  const canAsk = !isDryRun && context.console.isTerminal && process.stdin.isTTY
  const { warnings, losesData } = await mountWarnings(context, plan, {
    proceeds: !isDryRun && !canAsk,
  })
  for (const text of warnings) {
    context.console.writeError(`WARNING: ${indentedMessage(printableText(text))}\n`)
  }
  if (canAsk && losesData && !(await agrees(context))) {
    throw new CommandError(NOTHING_DEPLOYED)
  }
}

/** A build may have begun to catch Ctrl-C, which then has to end the prompt. */
async function agrees(context: CommandContext): Promise<boolean> {
  const signal = context.interruption()
  try {
    const answer = promptLine(context, 'Deploy without this data? [y/N] ')
    return /^y(?:es)?$/i.test(await rejectOnAbort(signal, answer))
  } catch (error) {
    if (!signal.aborted) throw error
    process.stdin.pause()
    return false
  }
}
