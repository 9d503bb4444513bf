/**
 * Storage for outboxes. The leader's outboxes are replicated, so the next leader can read them.
 *
 * Every write is conditional on the webhook's version, so a former leader cannot add to a queue.
 */
import { proposeContended } from '../../store/transactions/contended-proposal.ts'
import { TRANSACTION_ACTIONS_MAX, putAction } from '../../store/transactions/transaction.ts'
import type { Action, Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { EMPTY_OUTBOX, type Outbox } from './outbox.ts'

export interface OutboxStorage {
  read(webhookId: string): Outbox
  /** Applies `change` atomically. It may be called more than once. */
  update(webhookId: string, change: (outbox: Outbox) => Outbox, signal: AbortSignal): Promise<void>
  /** Removes the outboxes of webhooks that no longer exist. */
  prune(signal: AbortSignal): Promise<void>
}

/**
 * Every change also updates the webhook's row, on condition of its version. A change by a former
 * leader therefore fails unless it is based on the current outbox.
 */
export class ReplicatedOutboxStorage implements OutboxStorage {
  readonly #store: StoreView
  readonly #proposer: Proposer

  /** `store` must not be the decrypted store. */
  constructor({ store, proposer }: { readonly store: StoreView; readonly proposer: Proposer }) {
    this.#store = store
    this.#proposer = proposer
  }

  read(webhookId: string): Outbox {
    const queue = this.#store.get('webhooks', webhookId)?.queue
    if (queue === undefined) return EMPTY_OUTBOX
    const rows = this.#store.find('alerts', 'webhookId', webhookId)
    return { queue, alerts: rows.map(({ meta: _meta, ...alert }) => alert) }
  }

  async update(
    webhookId: string,
    change: (outbox: Outbox) => Outbox,
    signal: AbortSignal,
  ): Promise<void> {
    const propose: Proposer['propose'] = async (actions) =>
      actions.length === 0 ? this.#store : await this.#proposer.propose(actions, { signal })
    await proposeContended({ propose }, () => this.#actions(webhookId, change))
  }

  async prune(signal: AbortSignal): Promise<void> {
    const store = this.#store
    const removals = store
      .list('alerts')
      .filter(({ webhookId }) => store.get('webhooks', webhookId) === undefined)
      .map(({ id }) => removal(id))
    while (removals.length > 0) {
      await this.#proposer.propose(removals.splice(0, TRANSACTION_ACTIONS_MAX), { signal })
    }
  }

  #actions(webhookId: string, change: (outbox: Outbox) => Outbox): readonly Action[] {
    const stored = this.#store.get('webhooks', webhookId)
    const before = this.read(webhookId)
    const after = change(before)
    if (stored === undefined || after === before) return []
    const { meta, ...webhook } = stored
    const unchanged = new Set(before.alerts)
    const keptIds = new Set(after.alerts.map(({ id }) => id))
    const writes = after.alerts
      .filter((alert) => !unchanged.has(alert))
      .map((object) => putAction('alerts', object, this.#store.get('alerts', object.id)))
    const object = { ...webhook, queue: after.queue }
    return [
      { type: 'update', table: 'webhooks', object, version: meta.version },
      ...writes,
      ...before.alerts.filter(({ id }) => !keptIds.has(id)).map(({ id }) => removal(id)),
    ]
  }
}

function removal(id: string): Action {
  return { type: 'remove', table: 'alerts', id }
}
