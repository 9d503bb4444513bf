/**
 * The outboxes of a manager that reports on its own because it has no leader. They are kept in
 * memory. A copy in a file lets the manager report the end of an outage even if recovery requires
 * a restart or `--force-new-cluster`. The file is written only when an outbox changes.
 */
import { readJsonFile, writeJsonFile } from '../../base/json-file.ts'
import type { Logger } from '../../base/log.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { alerts } from '../../store/tables/alerts.ts'
import { queueShape } from '../../store/tables/webhooks.ts'
import { fields, identifier, listOf } from '../../store/transactions/shape.ts'
import type { StoreView } from '../../store/view.ts'
import type { OutboxStorage } from './outbox-storage.ts'
import { EMPTY_OUTBOX, type Outbox } from './outbox.ts'

type SavedOutbox = Outbox & { readonly id: string }

const fileShape = listOf(
  fields({ id: identifier, queue: queueShape, alerts: listOf(alerts.shape) }),
)

interface Components {
  readonly store: Pick<StoreView, 'get'>
  readonly log: Logger
}

export class LocalOutboxStorage implements OutboxStorage {
  readonly #components: Components
  readonly #path: string
  readonly #outboxes: Map<string, Outbox>
  readonly #writes = new SerialQueue()

  private constructor(components: Components, path: string, saved: readonly SavedOutbox[]) {
    this.#components = components
    this.#path = path
    this.#outboxes = new Map(saved.map(({ id, ...outbox }) => [id, outbox]))
  }

  /** A failing disk must not prevent alerts, so an unusable file counts as empty. */
  static async open(components: Components, path: string): Promise<LocalOutboxStorage> {
    const saved = await readJsonFile(path).catch((error: unknown) => {
      components.log.warn({ err: error }, "could not read this manager's own alerts")
    })
    const isValid = fileShape(saved) === undefined
    return new LocalOutboxStorage(
      components,
      path,
      isValid ? (saved as readonly SavedOutbox[]) : [],
    )
  }

  read(webhookId: string): Outbox {
    return this.#outboxes.get(webhookId) ?? EMPTY_OUTBOX
  }

  async update(webhookId: string, change: (outbox: Outbox) => Outbox): Promise<void> {
    const before = this.read(webhookId)
    const after = change(before)
    if (after === before) return
    this.#outboxes.set(webhookId, after)
    await this.#save()
  }

  async prune(): Promise<void> {
    const { store } = this.#components
    const removed = [...this.#outboxes.keys()].filter((id) => !store.get('webhooks', id))
    for (const id of removed) this.#outboxes.delete(id)
    if (removed.length > 0) await this.#save()
  }

  async #save(): Promise<void> {
    const content = [...this.#outboxes].map(([id, outbox]) => ({ id, ...outbox }))
    try {
      await this.#writes.run(() => writeJsonFile(this.#path, content))
    } catch (error) {
      this.#components.log.warn({ err: error }, "could not save this manager's own alerts")
    }
  }
}
