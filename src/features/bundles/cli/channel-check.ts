/** Follows a check that the leader carries out, and reports its result. */
import { setTimeout as sleep } from 'node:timers/promises'
import { printableLine } from '../../../base/printable.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import { CommandError, type CommandContext, type Flag } from '../../../cli/parser/command.ts'
import { EXIT_AWAITING_PROMOTION } from '../../../stack/progress/canary-progress.ts'
import type { ChannelJson, ChannelRequestJson } from '../api-types.ts'
import { withProgress } from './progress.ts'

const POLL_INTERVAL_MS = 150

/** How long the leader may stay silent. It covers an election. */
const SILENCE_MS_MAX = 60_000

const EXIT_INTERRUPTED = 130

export const CHECK_FLAGS: readonly Flag[] = [
  { name: 'detach', short: 'd', kind: 'boolean', help: 'Exit without waiting for the check' },
  {
    name: 'download-only',
    kind: 'boolean',
    help: 'Download and verify now, but apply at the next scheduled time',
  },
  { name: 'quiet', short: 'q', kind: 'boolean', help: 'Suppress progress output' },
]

export async function fetchChannel({ client }: CommandContext, name: string): Promise<ChannelJson> {
  const channel = (await client.request('GET /skein/channels')).find(({ Name }) => Name === name)
  if (channel !== undefined) return channel
  throw new CommandError(`stack ${name} follows no channel; see: skein bundle ls`)
}

/** Resolves to the exit code. */
export async function awaitCheck(
  context: CommandContext,
  args: Arguments,
  request: ChannelRequestJson,
): Promise<number> {
  const { console } = context
  const hint = `To see the result: skein bundle status ${request.Name}`
  const signal = context.interruption()
  const channel = args.flag('detach')
    ? undefined
    : await poll(context, args, { ...request, signal })
  if (channel === undefined) {
    console.write(`The check continues in the background. ${hint}\n`)
    return signal.aborted ? EXIT_INTERRUPTED : 0
  }
  return report(context, channel)
}

function report({ console }: CommandContext, channel: ChannelJson): number {
  const { Name: name, Progress: progress, LastCheck: check } = channel
  for (const warning of channel.Warnings) console.writeError(`${printableLine(warning)}\n`)
  if (progress?.AwaitsPromotion === true) {
    console.write(`The update has not finished. ${progress.Status}\n`)
    return EXIT_AWAITING_PROMOTION
  }
  if (channel.Paused)
    throw new CommandError(`channel ${name} is paused; to continue: skein bundle resume ${name}`)
  if (check === null)
    throw new CommandError(`the leader has changed; see: skein bundle status ${name}`)
  if (!check.OK) throw new CommandError(`channel ${name}: ${check.Message}`)
  console.write(`Channel ${name}: ${printableLine(check.Message)}.\n`)
  return 0
}

/** Resolves to undefined after Ctrl-C. */
function poll(
  context: CommandContext,
  args: Arguments,
  { Name, Request, signal }: ChannelRequestJson & { readonly signal: AbortSignal },
): Promise<ChannelJson | undefined> {
  return withProgress(context, { quiet: args.flag('quiet') }, async (onProgress) => {
    for (let activeMs = context.now(); !signal.aborted; await sleep(POLL_INTERVAL_MS)) {
      const channel = await fetchChannel(context, Name)
      const { Progress: progress, LastCheck: check } = channel
      if (channel.Answered >= Request || progress?.AwaitsPromotion === true) return channel
      if (progress !== null) {
        activeMs = context.now()
        onProgress({
          status: progress.Status,
          doneBytes: progress.Done,
          totalBytes: progress.Total,
        })
      } else if (context.now() - activeMs > SILENCE_MS_MAX) {
        const reason = check?.OK === false ? check.Message : 'the leader does not answer'
        throw new CommandError(
          `channel ${Name}: the check is delayed: ${reason}; see: skein status`,
        )
      }
    }
    return undefined
  })
}
