import type { Alert } from '../../store/tables/alerts.ts'

type FiringAlert = Pick<Alert, 'id' | 'kind' | 'subject' | 'state' | 'reason' | 'advice' | 'began'>

/** The delivery status of one webhook. */
export interface DeliveryState {
  /** The alerts that have begun and not ended. */
  readonly firing: readonly FiringAlert[]
  /** Number of beginnings and ends that the receiver has not accepted yet. */
  readonly queued: number
  /** Number of alerts that a full queue has discarded since the last delivery. */
  readonly dropped: number
  /** Why the last attempt failed, or '' if it did not. It never contains any part of the URL. */
  readonly lastError: string
}

/** The API's interface to alerts. Implemented by `monitoring/alerts/`. */
export interface Alerts {
  /**
   * Sends a test message, bypassing the queue. Resolves to the ID of the manager that delivered it.
   * @throws UNAVAILABLE, FAILED_PRECONDITION if the receiver rejects it
   */
  test(webhookId: string, signal: AbortSignal): Promise<string>
  /** Returns the state of each webhook, by ID. */
  states(signal: AbortSignal): Promise<ReadonlyMap<string, DeliveryState>>
}

export interface AlertComponents {
  readonly alerts?: Alerts
}
