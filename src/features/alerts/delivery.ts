/**
 * Sends the queue of one webhook, in order, until the receiver has accepted all of it. A delivery
 * is recorded after the response, so a crash in between repeats the message. A failed attempt
 * writes nothing.
 */
import { backoffMs } from '../../base/backoff.ts'
import { delay, type Timer } from '../../base/clock.ts'
import { errorText, isSwarmError } from '../../base/errors.ts'
import type { Webhook } from '../../store/tables/webhooks.ts'
import { batchSize } from './bodies.ts'
import type { MessageSender } from './message-sender.ts'
import type { OutboxStorage } from './outbox-storage.ts'
import { noticeOf, type Notice } from './message.ts'
import { firingAlerts, queuedEvents, withDelivery } from './outbox.ts'
import { requestedDelayMs } from './http-status-error.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** The longest wait for further alerts, so that one incident causes few messages. */
const BATCH_DELAY_MAX_MS = 10_000

/** The pause between the messages of a backlog. Slack accepts one message per second. */
const BACKLOG_INTERVAL_MS = 1_000

const BACKOFF = { minMs: 1_000, maxMs: 60_000 }

/** A receiver that rejects messages is reachable, so each attempt costs traffic on the uplink. */
const REJECTED_BACKOFF = { minMs: 1_000, maxMs: 5 * 60_000 }

/** Alertmanager forgets its alerts when it restarts, and expects them to be repeated. */
export const REPEAT_INTERVAL_MS = 5 * 60_000

export interface DeliveryComponents extends ClockAndLog {
  readonly outboxes: OutboxStorage
  readonly sender: Pick<MessageSender, 'send'>
  /** Returns the `reporter` of each message. */
  readonly reporter: () => string
  /** Aborts when this node must stop sending, such as when it loses the leadership. */
  readonly signal: AbortSignal
}

export class Delivery {
  readonly #components: DeliveryComponents
  readonly #webhook: Pick<Webhook, 'id' | 'spec'>
  readonly #stop = new AbortController()
  readonly #signal: AbortSignal
  /** The loop in progress. It never rejects. */
  #running: Promise<void> | undefined
  #repeatTimer: Timer | undefined
  #isRepeatDue: boolean
  #lastError = ''

  constructor(components: DeliveryComponents, webhook: Pick<Webhook, 'id' | 'spec'>) {
    this.#components = components
    this.#webhook = webhook
    this.#signal = AbortSignal.any([components.signal, this.#stop.signal])
    this.#isRepeatDue = webhook.spec.Type === 'alertmanager'
  }

  /** Why the last attempt failed, or '' if it did not. */
  get lastError(): string {
    return this.#lastError
  }

  /** Starts sending if anything is waiting. */
  wake(): void {
    if (this.#running === undefined && this.#hasWork()) this.#running = this.#run()
  }

  async stop(): Promise<void> {
    this.#stop.abort()
    await this.#running
    this.#repeatTimer?.cancel()
  }

  #hasWork(): boolean {
    if (this.#signal.aborted) return false
    const outbox = this.#components.outboxes.read(this.#webhook.id)
    return queuedEvents(outbox).length > 0 || (this.#isRepeatDue && outbox.alerts.length > 0)
  }

  async #run(): Promise<void> {
    const signal = this.#signal
    const batchDelayMs = Math.min(BATCH_DELAY_MAX_MS, this.#webhook.spec.ForMs / 4)
    let waitMs = batchDelayMs
    let failures = 0
    do {
      try {
        await delay(this.#components.clock, waitMs, signal)
        const hasBacklog = await this.#sendNext()
        this.#setError('')
        failures = 0
        waitMs = hasBacklog ? BACKLOG_INTERVAL_MS : batchDelayMs
      } catch (error) {
        if (signal.aborted) break
        this.#setError(errorText(error))
        const isRejected = isSwarmError(error, 'FAILED_PRECONDITION')
        const range = isRejected ? REJECTED_BACKOFF : BACKOFF
        waitMs = Math.max(backoffMs(failures, range), requestedDelayMs(error))
        failures += 1
      }
    } while (this.#hasWork())
    this.#running = undefined
  }

  /** Resolves to whether the message was full. */
  async #sendNext(): Promise<boolean> {
    const { outboxes } = this.#components
    const { id, spec } = this.#webhook
    const outbox = outboxes.read(id)
    const queued = queuedEvents(outbox)
    const batch = queued.slice(0, batchSize(spec.Type, queued.map(noticeOf)))
    const last = batch.at(-1)
    if (last === undefined) {
      const firing = firingAlerts(outbox).map((alert) => noticeOf({ status: 'firing', alert }))
      if (this.#isRepeatDue && firing.length > 0) await this.#send(firing, 0)
      this.#scheduleRepeat()
      return false
    }
    const { dropped } = outbox.queue
    await this.#send(batch.map(noticeOf), dropped)
    const receipt = { sequence: last.sequence, dropped }
    await outboxes.update(id, (current) => withDelivery(current, receipt), this.#signal)
    const isComplete = firingAlerts(outbox).every(({ began }) => {
      return began.sequence > outbox.queue.delivered && began.sequence <= last.sequence
    })
    // A message that contains every firing alert serves as a repetition.
    if (isComplete) this.#scheduleRepeat()
    return batch.length < queued.length
  }

  async #send(notices: readonly Notice[], dropped: number): Promise<void> {
    const { sender, reporter } = this.#components
    const message = { notices, dropped, reporter: reporter() }
    await sender.send({ webhookId: this.#webhook.id, message }, this.#signal)
  }

  #scheduleRepeat(): void {
    if (this.#webhook.spec.Type !== 'alertmanager') return
    this.#isRepeatDue = false
    this.#repeatTimer?.cancel()
    this.#repeatTimer = this.#components.clock.after(REPEAT_INTERVAL_MS, () => {
      this.#isRepeatDue = true
      this.wake()
    })
  }

  /** Logs only the first of a series of failures, and the recovery. */
  #setError(err: string): void {
    const { log } = this.#components
    const webhook = this.#webhook.spec.Name
    if (err !== '' && this.#lastError === '') log.warn({ webhook, err }, 'could not deliver alerts')
    if (err === '' && this.#lastError !== '') log.info({ webhook }, 'alerts are delivered again')
    this.#lastError = err
  }
}
