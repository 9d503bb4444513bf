/** Finds the channels that cannot be read, or whose newest version is not applied. */
import type { Problem } from '../../../api/problems/problem.ts'
import { wallTimeText } from '../../../base/clock.ts'
import { STACK_LABEL } from '../../../store/specs/spec.ts'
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

/** A channel is not checked during an update, so one that never ends holds up later versions. */
function overdueUpdate(
  store: StoreView,
  { id, spec, status: { update } }: Channel,
  nowMs: number,
): Omit<Problem, 'SubjectID' | 'Subject'> | undefined {
  const start =
    store.get('rollbackPoints', id) ?? store.get('deployments', update?.deploymentId ?? '')
  const Since = start?.meta.createdAt
  if (update === undefined || Since === undefined || spec.AlertAfterMs === 0) return undefined
  if (nowMs - Date.parse(Since) < spec.AlertAfterMs) return undefined
  const canary = store
    .list('services')
    .find((each) => each.canary !== undefined && each.spec.Labels?.[STACK_LABEL] === spec.Name)
    ?.spec.Name
  const delay = canary === undefined ? 'has not finished' : `waits for the canaries of ${canary}`
  const Advice =
    canary === undefined
      ? `to see its progress: skein bundle status ${spec.Name}`
      : `roll ${canary} back, or continue: skein service promote ${canary}`
  const Reason = `the update to version ${update.version} ${delay}, so the channel is not checked`
  return { Kind: 'channel-behind', State: 'updating', Reason, Advice, Since }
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
    const overdue = overdueUpdate(store, channel, nowMs)
    if (overdue !== undefined) problems.push({ ...subject, ...overdue })
    else if (setback !== undefined) {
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
