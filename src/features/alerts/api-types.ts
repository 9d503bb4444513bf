/** The response of `GET /skein/alerts`. */

export interface WebhookJson {
  readonly ID: string
  readonly Name: string
  readonly Type: string
  /** Masked, except for the scheme, host and port. */
  readonly URL: string
  /** In nanoseconds. */
  readonly For: number
  readonly CreatedAt: string
  readonly Firing: number
  readonly Queued: number
  readonly Dropped: number
  readonly LastError: string
}

/** With `?alerts=1`, each webhook also lists its firing alerts. */
export interface WebhookWithAlertsJson extends WebhookJson {
  readonly Alerts?: readonly AlertJson[]
}

/** Describes the problem as it was when the alert began. */
export interface AlertJson {
  readonly ID: string
  readonly Kind: string
  readonly Subject: string
  readonly State: string
  readonly Reason: string
  readonly Advice: string
  readonly StartedAt: string
}
