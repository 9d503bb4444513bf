/** The content of one request to a webhook, before it is formatted for the webhook's type. */
import type { Description, QueuedEvent } from './outbox.ts'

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

/** The kinds that mean that something is out of service. */
const CRITICAL_KINDS: ReadonlySet<string> = new Set([
  'quorum-lost',
  'no-leader',
  'node-error',
  'node-down',
  'crash-loop',
  'replicas-missing',
])

/** Whether the problem's subject is out of service. */
export function isOutage({ kind }: Description): boolean {
  return CRITICAL_KINDS.has(kind) || kind === 'job-failed' || kind === 'service-held'
}

export function severityOf({ kind }: Notice): 'critical' | 'warning' | 'info' {
  if (kind === TEST_KIND) return 'info'
  return CRITICAL_KINDS.has(kind) ? 'critical' : 'warning'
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
