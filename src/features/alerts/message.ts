/** The content of one request to a webhook, before it is formatted for the webhook's type. */
import type { Description } from '../../api/problems/damper.ts'
import { problemSeverity } from '../../api/problems/severity.ts'
import { CHANNEL_OUTCOMES } from '../../store/tables/channels.ts'
import type { QueuedEvent } from './outbox.ts'

/** The kind of the notice that `skein alert test` sends. */
export const TEST_KIND = 'test'

/** The kind of the notice that reports a notice which the receiver has rejected. */
export const REJECTED_KIND = 'alert-rejected'

/** The beginning or end of an alert. */
export interface Notice extends Description {
  /** The alert's ID. It is the same for the beginning and the end, and in every retry. */
  readonly id: string
  readonly status: 'firing' | 'resolved'
  readonly startedAt: string
  readonly endedAt?: string | undefined
}

export interface Message {
  readonly notices: readonly Notice[]
  /** Number of alerts that a full queue has discarded. */
  readonly dropped: number
  /** The host name of a manager that reports on its own, or '' for the leader's alerts. */
  readonly reporter: string
}

export function severityOf({ kind }: Notice): 'critical' | 'warning' | 'info' {
  return kind === TEST_KIND || kind === 'bundle-applied' ? 'info' : problemSeverity(kind)
}

/** Whether the notice reports the result of a channel's update, which is never resolved. */
export function isResult({ kind }: Pick<Notice, 'kind'>): boolean {
  return CHANNEL_OUTCOMES.some((outcome) => kind === `bundle-${outcome}`)
}

export function noticeOf({ status, alert }: Omit<QueuedEvent, 'sequence'>): Notice {
  const { id, kind, subjectId, subject, state, reason, advice, began, ended } = alert
  const notice = { id, status, kind, subjectId, subject, state, reason, advice }
  const end = status === 'resolved' && ended !== undefined ? { endedAt: ended.at } : {}
  return { ...notice, startedAt: began.at, ...end }
}

/** Reports a rejected notice without any of its text, since that may be the cause. */
export function rejectionNotice({ id, status, kind, startedAt, endedAt }: Notice): Notice {
  const event = status === 'firing' ? 'beginning' : 'end'
  return {
    id: `rejected-${status}-${id}`,
    status: 'firing',
    kind: REJECTED_KIND,
    subjectId: id,
    subject: 'webhook',
    state: 'rejected',
    reason: `this receiver rejected the ${event} of an alert of the kind ${kind}`,
    advice: 'for the current problems: skein status',
    startedAt: endedAt ?? startedAt,
  }
}
