import type * as z from 'zod'
import type { createBody } from './routes.ts'

declare module '../../http/skein-routes.ts' {
  interface SkeinRoutes {
    /** List the webhooks and their delivery state. */
    'GET /skein/alerts': {
      access: 'read'
      query: {
        /** Set to `1` to list the firing alerts of each webhook. */
        alerts?: string
      }
      response: readonly WebhookWithAlertsJson[]
    }
    /** Add a webhook. */
    'POST /skein/alerts': {
      access: 'change'
      request: z.input<typeof createBody>
      response: Pick<WebhookJson, 'ID' | 'Name' | 'Type'>
    }
    /** Send a test message to a webhook, and name the manager that delivered it. */
    'POST /skein/alerts/{id}/test': {
      access: 'change'
      response: { readonly NodeID: string; readonly Node: string }
    }
    /** Remove a webhook and discard its queued messages. */
    'DELETE /skein/alerts/{id}': { access: 'change' }
  }
}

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
