/** Creates the webhooks that receive alerts, and reads their URLs. */
import { requiredFormat } from '../../store/features.ts'
import { noDataKeyError } from '../../store/tables/manager-keys.ts'
import { CONTENT } from '../../store/tables/secrets.ts'
import { EMPTY_QUEUE, type Webhook, type WebhookSpec } from '../../store/tables/webhooks.ts'
import type { Action } from '../../store/transactions/transaction.ts'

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
  const unsealed = { keyId: '', box: new Uint8Array(), [CONTENT]: Buffer.from(url) }
  const object = { id, spec, queue: EMPTY_QUEUE, ...unsealed }
  return [{ type: 'create', table: 'webhooks', object }]
}

/**
 * Returns the URL of a webhook that was read from the decrypted store.
 * @throws UNAVAILABLE while this manager lacks the data key
 */
export function webhookUrl({ [CONTENT]: content }: Webhook): string {
  if (content === undefined) throw noDataKeyError()
  return Buffer.from(content).toString()
}
