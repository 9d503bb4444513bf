/**
 * The alerts of one webhook, and the queue that they form. The beginning and the end of an alert
 * each get the next sequence number, and everything after `queue.delivered` is waiting to be sent.
 * An alert is removed once its end has been delivered. All functions are pure.
 */
import { problemKey, type Decision, type Description } from '../../api/problems/damper.ts'
import { wallTimeText } from '../../base/clock.ts'
import { printableLine } from '../../base/printable.ts'
import { isNotice, type Alert as StoredAlert } from '../../store/tables/alerts.ts'
import { EMPTY_QUEUE, type QueueState } from '../../store/tables/webhooks.ts'
import type { Draft } from '../../store/transactions/transaction.ts'

export type Alert = Draft<StoredAlert>

export interface Outbox {
  readonly queue: QueueState
  readonly alerts: readonly Alert[]
}

export const EMPTY_OUTBOX: Outbox = { queue: EMPTY_QUEUE, alerts: [] }

/** @limit monitoring Firing alerts of one webhook. Further problems wait until one ends. */
export const FIRING_MAX = 400

/** The kind of the alert that reports that problems are waiting. It is exempt from the limit. */
export const TOO_MANY_PROBLEMS = 'too-many-problems'

/**
 * Beyond this number of alerts, each new one displaces the oldest that has both begun and ended
 * without being delivered. No other alert is ever discarded, so a receiver is always notified of
 * current problems, and of the end of every alert that it has received. The hard limit is therefore
 * twice `FIRING_MAX + 1`.
 */
export const ALERTS_MAX = 500

/** Each change may displace another alert, and all must fit in one transaction. */
const CHANGES_MAX = 90

/** Maximum length of an alert's text fields, in characters, because every node stores them. */
const TEXT_LENGTH_MAX = 300

/** The beginning or end of an alert, as it is sent. */
export interface QueuedEvent {
  readonly sequence: number
  readonly status: 'firing' | 'resolved'
  readonly alert: Alert
}

interface DecisionContext {
  readonly webhookId: string
  readonly wallMs: number
  readonly newId: () => string
}

export function firingAlerts({ alerts }: Outbox): readonly Alert[] {
  return alerts.filter(({ ended }) => ended === undefined)
}

/** Returns the events that have not been delivered, oldest first. */
export function queuedEvents({ queue, alerts }: Outbox): readonly QueuedEvent[] {
  return alerts
    .flatMap((alert): readonly QueuedEvent[] => {
      const { began, ended } = alert
      const firing = { sequence: began.sequence, status: 'firing', alert } as const
      if (ended === undefined || isNotice(alert)) return [firing]
      return [firing, { sequence: ended.sequence, status: 'resolved', alert }]
    })
    .filter(({ sequence }) => sequence > queue.delivered)
    .toSorted((a, b) => a.sequence - b.sequence)
}

/**
 * Applies the first `CHANGES_MAX` decisions that have an effect. A decision that was already
 * applied has none. Returns `outbox` itself if nothing changes.
 */
export function withDecisions(
  outbox: Outbox,
  decisions: readonly Decision[],
  { webhookId, wallMs, newId }: DecisionContext,
): Outbox {
  const alerts = new Map(outbox.alerts.map((alert) => [alert.id, alert]))
  const firing = new Set(firingAlerts(outbox).map(problemKey))
  let { sequence } = outbox.queue
  for (const decision of decisions) {
    if (sequence - outbox.queue.sequence === CHANGES_MAX) break
    const transition = { sequence: sequence + 1, at: wallTimeText(wallMs - decision.agoMs) }
    if (decision.type === 'end') {
      const alert = alerts.get(decision.alertId)
      if (alert === undefined || alert.ended !== undefined) continue
      alerts.set(alert.id, { ...alert, ended: transition })
      firing.delete(problemKey(alert))
    } else {
      const { problem, recurrences } = decision
      const isBlocked = firing.size >= FIRING_MAX && problem.kind !== TOO_MANY_PROBLEMS
      if (isBlocked || firing.has(problemKey(problem))) continue
      const id = newId()
      alerts.set(id, { id, webhookId, ...shortened(problem), recurrences, began: transition })
      firing.add(problemKey(problem))
    }
    sequence += 1
  }
  if (sequence === outbox.queue.sequence) return outbox
  const next = { queue: { ...outbox.queue, sequence }, alerts: [...alerts.values()] }
  return withoutOldest(next, alerts.size - Math.max(ALERTS_MAX, outbox.alerts.length))
}

/** Records that the receiver has accepted the events up to `sequence`, and a count of drops. */
export function withDelivery(
  outbox: Outbox,
  { sequence, dropped }: Pick<QueueState, 'sequence' | 'dropped'>,
): Outbox {
  const { queue, alerts } = outbox
  if (sequence <= queue.delivered) return outbox
  return {
    queue: { ...queue, delivered: sequence, dropped: Math.max(0, queue.dropped - dropped) },
    alerts: alerts.filter(({ ended }) => ended === undefined || ended.sequence > sequence),
  }
}

function withoutOldest({ queue, alerts }: Outbox, count: number): Outbox {
  const discarded = new Set(
    alerts
      .filter(({ began, ended }) => ended !== undefined && began.sequence > queue.delivered)
      .toSorted((a, b) => a.began.sequence - b.began.sequence)
      .slice(0, Math.max(0, count)),
  )
  return {
    queue: { ...queue, dropped: queue.dropped + discarded.size },
    alerts: alerts.filter((alert) => !discarded.has(alert)),
  }
}

function shortened({ kind, subjectId, subject, state, reason, advice }: Description): Description {
  return {
    kind,
    subjectId,
    subject: shortLine(subject),
    state: shortLine(state),
    reason: shortLine(reason),
    advice: shortLine(advice),
  }
}

function shortLine(text: string): string {
  const line = printableLine(text)
  const short = line.length > TEXT_LENGTH_MAX ? `${line.slice(0, TEXT_LENGTH_MAX - 1)}…` : line
  return short.toWellFormed()
}
