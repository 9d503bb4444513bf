import * as z from 'zod'
import { NS_PER_SECOND } from '../../base/numbers.ts'
import { WEBHOOK_TYPES } from '../../store/tables/webhooks.ts'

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

const TYPE_RULE = `must be one of ${WEBHOOK_TYPES.join(', ')}`
const FOR_RULE = 'must be between 1s and 24h'
const NAME_RULE =
  'must be at most 64 letters, digits, dots, dashes or underscores, and start with a letter or digit'

export const createBody = z.looseObject({
  URL: z.string(),
  /** The default is the type, with a number if that name is taken. */
  Name: z
    .string()
    .regex(/^[a-zA-Z0-9][\w.-]{0,63}$/, NAME_RULE)
    .optional(),
  /**
   * `json`, `slack`, `ntfy`, `alertmanager`, `discord` or `teams`. By default, it is guessed from
   * the URL.
   */
  Type: z.string(TYPE_RULE).pipe(z.enum(WEBHOOK_TYPES, TYPE_RULE)).optional(),
  /**
   * How long a problem must last before it causes an alert, in nanoseconds. It must be between 1
   * second and 24 hours, and defaults to 1 minute.
   */
  For: z
    .number()
    .min(NS_PER_SECOND, FOR_RULE)
    .max(24 * 3_600 * NS_PER_SECOND, FOR_RULE)
    .optional(),
})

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
