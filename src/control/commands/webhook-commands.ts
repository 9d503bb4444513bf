/** Creates the webhooks that receive alerts, reads their URLs, and queues notices for them. */
import { identifierFrom } from '../../base/identifiers.ts'
import { requiredFormat } from '../../store/features.ts'
import { isNotice, type Alert } from '../../store/tables/alerts.ts'
import { sealedContent, unsealed } from '../../store/tables/secrets.ts'
import { EMPTY_QUEUE, type Webhook, type WebhookSpec } from '../../store/tables/webhooks.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { updateAction } from '../model/entry-size.ts'

/** Beyond this number of undelivered notices for a webhook, a new one displaces the oldest. */
const NOTICES_MAX = 50

export interface WebhookDefinition {
  readonly id: string
  readonly spec: WebhookSpec
  readonly url: string
}

/** Returns the `minimumFormat` for proposing a webhook of this type. */
export function webhookFormat(type: WebhookSpec['Type']): number {
  return requiredFormat(type === 'discord' || type === 'teams' ? 'chatWebhooks' : 'alerts')
}

/** The URL is sealed when the actions are proposed. */
export function createWebhook({ id, spec, url }: WebhookDefinition): readonly Action[] {
  const object = { id, spec, queue: EMPTY_QUEUE, ...unsealed(Buffer.from(url)) }
  return [{ type: 'create', table: 'webhooks', object }]
}

/**
 * Returns the URL of a webhook that was read from the decrypted store.
 * @throws UNAVAILABLE while this manager lacks the data key
 */
export function webhookUrl(webhook: Webhook): string {
  return sealedContent(webhook).toString()
}

/**
 * Queues a notice of an event for every webhook. Propose the actions together with those that
 * record the event, so that it is queued exactly once.
 */
export function queueNotice(
  store: StoreView,
  notice: Pick<Alert, 'kind' | 'subjectId' | 'subject' | 'state' | 'reason' | 'advice'>,
  at: string,
): Action[] {
  return store.list('webhooks').flatMap((webhook): Action[] => {
    const displaced = store
      .find('alerts', 'webhookId', webhook.id)
      .filter(isNotice)
      .toSorted((a, b) => b.began.sequence - a.began.sequence)
      .slice(NOTICES_MAX - 1)
    const sequence = webhook.queue.sequence + 1
    const queue = { ...webhook.queue, sequence, dropped: webhook.queue.dropped + displaced.length }
    const id = identifierFrom('notice', `${webhook.id} ${sequence} ${at}`)
    const times = { began: { sequence, at }, ended: { sequence, at } }
    const object = { id, webhookId: webhook.id, ...notice, recurrences: 0, ...times }
    return [
      updateAction('webhooks', { ...webhook, queue }),
      { type: 'create', table: 'alerts', object },
      ...displaced.map((old): Action => ({ type: 'remove', table: 'alerts', id: old.id })),
    ]
  })
}
