/** Polls for a condition, and shows what is still missing. */
import { setTimeout as sleep } from 'node:timers/promises'
import { CommandError, invalidFlag, type CommandContext } from '../../cli/parser/command.ts'
import type { Arguments } from '../../cli/parser/arguments.ts'
import { EXIT_INTERRUPTED, type Reporter } from './progress.ts'
import { NS_PER_MS } from '../../base/numbers.ts'

const POLL_MS = 300

/** The time limit for a node to settle after a change, which normally takes a few seconds. */
const SETTLE_TIMEOUT_MS = 300_000

/**
 * Waits until `obstacle` resolves to undefined. Until then, it describes what is being waited for.
 * @throws CommandError with that description and `advice` if time runs out
 */
export async function waitUntilClear(
  reporter: Reporter,
  obstacle: () => Promise<string | undefined>,
  { timeoutMs = SETTLE_TIMEOUT_MS, advice = 'Run the command again to continue.' } = {},
): Promise<void> {
  const deadlineMs = performance.now() + timeoutMs
  for (let text = await obstacle(); text !== undefined; text = await obstacle()) {
    if (performance.now() > deadlineMs) {
      throw new CommandError(`timed out waiting for ${text}. ${advice}`)
    }
    reporter.status(`Waiting for ${text}`)
    await sleep(POLL_MS)
  }
}

/** Returns the value of `--timeout`. @throws CommandError */
export function timeoutFlagMs(args: Arguments, defaultMs: number): number {
  const nanoseconds = args.number('timeout', 'duration')
  if (nanoseconds === undefined) return defaultMs
  if (nanoseconds > 0) return nanoseconds / NS_PER_MS
  throw invalidFlag('timeout', args.text('timeout') ?? '', 'must be positive')
}

/** Makes Ctrl-C run the exit handlers, which close the SSH logins. */
export function exitOnInterrupt(context: CommandContext): void {
  context.interruption().addEventListener('abort', () => {
    context.console.writeError('\nInterrupted. Run the command again to continue.\n')
    process.exit(EXIT_INTERRUPTED)
  })
}
