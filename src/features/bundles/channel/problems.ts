/** Finds the channels that cannot be read, or whose newest version is not applied. */
import type { Problem } from '../../../api/problems/problem.ts'
import { wallTimeText } from '../../../base/clock.ts'
import { bundleId } from '../../../store/tables/bundles.ts'
import type { Channel, ChannelOutcome, ChannelResult } from '../../../store/tables/channels.ts'
import type { StoreView } from '../../../store/view.ts'

export function adviceFor(outcome: ChannelOutcome, name: string): string {
  return {
    applied: '',
    failed: `publish a corrected version, or try this one again: skein bundle retry ${name}`,
    refused: `publish a valid bundle; to check again now: skein bundle check ${name}`,
    postponed: `fix the cause; it is tried again on schedule, or with: skein bundle check ${name}`,
  }[outcome]
}

/** Returns the result that keeps the stack behind, until another bundle has been applied. */
export function setbackOf(store: StoreView, { spec, status }: Channel): ChannelResult | undefined {
  const applied = store.get('bundles', bundleId(spec.Name))
  const isStuck = status.update !== undefined || status.stuckAt === (applied?.digest ?? '')
  return isStuck && status.stuckAt !== undefined ? status.result : undefined
}

export function channelProblems(store: StoreView, nowMs: number): Problem[] {
  return store.list('channels').flatMap((channel) => {
    const {
      id,
      spec,
      status: { unreachable },
    } = channel
    const subject = {
      SubjectID: id,
      Subject: spec.Name,
      ...(spec.Paused && { Intended: true as const }),
    }
    const problems: Problem[] = []
    const setback = setbackOf(store, channel)
    if (setback !== undefined) {
      problems.push({
        ...subject,
        Kind: 'channel-behind',
        State: setback.outcome,
        Reason: setback.message,
        Advice: adviceFor(setback.outcome, spec.Name),
        Since: wallTimeText(setback.atMs),
      })
    }
    if (unreachable && spec.AlertAfterMs > 0 && nowMs - unreachable.sinceMs >= spec.AlertAfterMs) {
      problems.push({
        ...subject,
        Kind: 'channel-unreachable',
        State: 'unreachable',
        Reason: `the channel ${spec.Source} cannot be read: ${unreachable.reason}`,
        Advice: `to check it again: skein bundle check ${spec.Name}`,
        Since: wallTimeText(unreachable.sinceMs),
      })
    }
    return problems
  })
}
