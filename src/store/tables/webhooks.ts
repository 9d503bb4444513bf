/**
 * The table of webhooks that receive alerts. A webhook's URL is sealed like the content of a
 * secret, but no task ever gets its key, so only managers can read it.
 */
import { preconditionError } from '../../base/errors.ts'
import { byteArray, fields, identifier, natural, oneOf, text } from '../transactions/shape.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { requiredFormat } from '../features.ts'
import type { SealedContent } from './secrets.ts'

/**
 * Each webhook has its own rows in the `alerts` table, so this also limits that table.
 * @limit monitoring Webhooks.
 */
export const WEBHOOKS_MAX = 8

export const WEBHOOK_TYPES = ['json', 'slack', 'ntfy', 'alertmanager', 'discord', 'teams'] as const

export type WebhookType = (typeof WEBHOOK_TYPES)[number]

export interface WebhookSpec {
  readonly Name: string
  readonly Type: WebhookType
  /** How long a problem must last before its alert begins, and be gone before the alert ends. */
  readonly ForMs: number
}

/** The position of a webhook's queue. The beginning and the end of each alert get a number. */
export interface QueueState {
  /** The last number that was assigned. */
  readonly sequence: number
  /** The receiver has accepted everything up to this number. */
  readonly delivered: number
  /** Number of alerts that a full queue has discarded since the receiver was last notified. */
  readonly dropped: number
}

export const EMPTY_QUEUE: QueueState = { sequence: 0, delivered: 0, dropped: 0 }

/** A webhook. Its sealed content is the URL. Only the leader changes `queue`. */
export interface Webhook extends StoredObject, SealedContent {
  readonly spec: WebhookSpec
  readonly queue: QueueState
}

export const queueShape = fields({ sequence: natural, delivered: natural, dropped: natural })

export const webhooks: TableDefinition<Webhook, 'name'> = {
  since: requiredFormat('alerts'),
  indexes: { name: (webhook) => webhook.spec.Name },
  unique: {
    index: 'name',
    conflictMessage: (webhook) => `webhook ${webhook.spec.Name} already exists`,
  },
  shape: fields({
    id: identifier,
    spec: fields({ Name: text, Type: oneOf(WEBHOOK_TYPES), ForMs: natural }),
    keyId: identifier,
    box: byteArray,
    queue: queueShape,
  }),
  check({ written, allStored }) {
    const kept = allStored().filter(({ id }) => !written.has(id))
    const others = [...written.values()].filter((webhook) => webhook !== undefined)
    if (kept.length + others.length <= WEBHOOKS_MAX) return
    throw preconditionError(
      `a swarm can have at most ${WEBHOOKS_MAX} webhooks; remove one with: skein alert rm WEBHOOK`,
    )
  },
}
