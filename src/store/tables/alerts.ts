/**
 * The table of alerts, which is also the queue of each webhook. The leader adds a row when an alert
 * begins, and removes it once the webhook has accepted the alert's end.
 */
import { fields, identifier, maybe, natural, text } from '../transactions/shape.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { requiredFormat } from '../features.ts'

/** The beginning or end of an alert. */
interface AlertTransition {
  /** The position in the webhook's queue. */
  readonly sequence: number
  /** RFC 3339 time, for display only. */
  readonly at: string
}

/** One occurrence of a problem, for one webhook. It describes the problem as it began. */
export interface Alert extends StoredObject {
  readonly webhookId: string
  readonly kind: string
  readonly subjectId: string
  readonly subject: string
  readonly state: string
  readonly reason: string
  readonly advice: string
  /** How many times in a row the problem has returned soon after its alert ended. */
  readonly recurrences: number
  readonly began: AlertTransition
  readonly ended?: AlertTransition
}

/** A notice reports an event, such as an applied bundle. It is sent once, without an end. */
export function isNotice({ began, ended }: Pick<Alert, 'began' | 'ended'>): boolean {
  return began.sequence === ended?.sequence
}

const transition = fields({ sequence: natural, at: text })

export const alerts: TableDefinition<Alert, 'webhookId'> = {
  since: requiredFormat('alerts'),
  indexes: { webhookId: (alert) => alert.webhookId },
  shape: fields({
    id: identifier,
    webhookId: identifier,
    kind: text,
    subjectId: text,
    subject: text,
    state: text,
    reason: text,
    advice: text,
    recurrences: natural,
    began: transition,
    ended: maybe(transition),
  }),
}
