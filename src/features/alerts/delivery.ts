/**
 * Sends the queue of one webhook, in order, until the receiver has accepted all of it. A delivery
 * is recorded after the response, so a crash in between repeats the message. A failed attempt
 * writes nothing, but a long series of them is reported once as a failure of this node.
 *
 * A rejected message is halved until it is accepted or has a single notice. That notice is skipped
 * only if the receiver accepts a report of the rejection, and then rejects the notice again. A
 * receiver that rejects everything therefore loses nothing.
 */
import { backoffMs } from '../../base/backoff.ts'
import { delay, type Timer } from '../../base/clock.ts'
import { errorText, isSwarmError } from '../../base/errors.ts'
import { failureOf, type LimitationReporter } from '../../store/tables/node-limitations.ts'
import type { Webhook, WebhookType } from '../../store/tables/webhooks.ts'
import { batchSize } from './bodies.ts'
import type { MessageSender } from './message-sender.ts'
import type { OutboxStorage } from './outbox-storage.ts'
import { noticeOf, rejectionNotice, type Notice } from './message.ts'
import { firingAlerts, queuedEvents, withDelivery, type QueuedEvent } from './outbox.ts'
import { blamesMessage, requestedDelayMs } from './http-status-error.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** The longest wait for further alerts, so that one incident causes few messages. */
const BATCH_DELAY_MAX_MS = 10_000

/** The pause between the messages of a backlog. */
const BACKLOG_INTERVAL_MS = 1_000

/**
 * The shortest time between two requests. Slack accepts one message per second, a Discord channel
 * 30 per minute, and the bot of a Teams workflow 25 in five minutes.
 */
const REQUEST_INTERVALS_MS: { readonly [T in WebhookType]?: number } = {
  slack: 1_000,
  discord: 2_000,
  teams: 12_000,
}

const BACKOFF = { minMs: 1_000, maxMs: 60_000 }

/** A receiver that rejects messages is reachable, so each attempt costs traffic on the uplink. */
const REJECTED_BACKOFF = { minMs: 1_000, maxMs: 5 * 60_000 }

/** This many failures in a row take four to nine minutes, and become a problem in `status`. */
const REPORTED_FAILURES = 10

/** Alertmanager forgets its alerts when it restarts, and expects them to be repeated. */
export const REPEAT_INTERVAL_MS = 5 * 60_000

export interface DeliveryComponents extends ClockAndLog {
  readonly outboxes: OutboxStorage
  readonly limitations: LimitationReporter
  readonly sender: Pick<MessageSender, 'send'>
  /** Returns the `reporter` of each message. */
  readonly reporter: () => string
  /** Aborts when this node must stop sending, such as when it loses the leadership. */
  readonly signal: AbortSignal
}

export class Delivery {
  readonly #components: DeliveryComponents
  readonly #webhook: Pick<Webhook, 'id' | 'spec'>
  /** A leader has two deliveries for each webhook, which differ in their reporter. */
  readonly #topic: string
  readonly #stop = new AbortController()
  readonly #signal: AbortSignal
  /** The loop in progress. It never rejects. */
  #running: Promise<void> | undefined
  #repeatTimer: Timer | undefined
  #isRepeatDue: boolean
  #lastError = ''
  /** The number of attempts that have failed since the last delivery. */
  #failures = 0
  /** Limits the notices in a message. A rejection halves it, and a delivery doubles it. */
  #batchMax = Number.POSITIVE_INFINITY
  /** The sequence number of the last event whose rejection the receiver has been told about. */
  #reportedSequence = 0
  /** The monotonic time from which the receiver's rate limit allows another request. */
  #nextRequestMs = 0

  constructor(components: DeliveryComponents, webhook: Pick<Webhook, 'id' | 'spec'>) {
    this.#components = components
    this.#webhook = webhook
    this.#topic = `webhook ${webhook.id} ${components.reporter()}`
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
    do {
      try {
        await delay(this.#components.clock, waitMs, signal)
        const hasBacklog = await this.#sendNext()
        waitMs = hasBacklog ? BACKLOG_INTERVAL_MS : batchDelayMs
      } catch (error) {
        if (signal.aborted) break
        this.#setError(errorText(error))
        const isRejected = isSwarmError(error, 'FAILED_PRECONDITION')
        const range = isRejected ? REJECTED_BACKOFF : BACKOFF
        waitMs = Math.max(backoffMs(this.#failures, range), requestedDelayMs(error))
        this.#countFailure()
      }
    } while (this.#hasWork())
    this.#resetFailures()
    this.#batchMax = Number.POSITIVE_INFINITY
    this.#running = undefined
  }

  /** Resolves to whether there is more to send. */
  async #sendNext(): Promise<boolean> {
    const { outboxes } = this.#components
    const { id, spec } = this.#webhook
    const outbox = outboxes.read(id)
    const queued = queuedEvents(outbox)
    const batch = queued.slice(
      0,
      batchSize(spec.Type, queued.slice(0, this.#batchMax).map(noticeOf)),
    )
    const last = batch.at(-1)
    if (last === undefined) {
      const firing = firingAlerts(outbox).map((alert) => noticeOf({ status: 'firing', alert }))
      if (this.#isRepeatDue && firing.length > 0) await this.#maybeSend(firing, 0)
      this.#scheduleRepeat()
      return false
    }
    const { dropped } = outbox.queue
    const isAccepted = await this.#maybeSend(batch.map(noticeOf), dropped)
    this.#batchMax = isAccepted ? this.#batchMax * 2 : Math.ceil(batch.length / 2)
    if (!isAccepted && (batch.length > 1 || !(await this.#maybeSkip(last)))) return true
    const receipt = { sequence: last.sequence, dropped: isAccepted ? dropped : 0 }
    await outboxes.update(id, (current) => withDelivery(current, receipt), this.#signal)
    const isComplete = firingAlerts(outbox).every(({ began }) => {
      return began.sequence > outbox.queue.delivered && began.sequence <= last.sequence
    })
    // A message that contains every firing alert serves as a repetition.
    if (isComplete) this.#scheduleRepeat()
    return batch.length < queued.length
  }

  /** Resolves to false if the receiver objects to this message. Other failures are thrown. */
  async #maybeSend(notices: readonly Notice[], dropped: number): Promise<boolean> {
    try {
      await this.#send(notices, dropped)
      this.#setError('')
      this.#resetFailures()
      return true
    } catch (error) {
      if (!blamesMessage(error, this.#failures)) throw error
      this.#setError(errorText(error))
      return false
    }
  }

  /** Reports the first rejection of an event to the receiver, and gives up after the second. */
  async #maybeSkip(event: QueuedEvent): Promise<boolean> {
    const notice = noticeOf(event)
    if (this.#reportedSequence !== event.sequence) {
      await this.#send([rejectionNotice(notice)], 0)
      this.#reportedSequence = event.sequence
      return false
    }
    const { status, kind, subject } = notice
    const fields = { webhook: this.#webhook.spec.Name, status, kind, subject, err: this.#lastError }
    this.#components.log.warn(fields, 'skipped an alert that the receiver rejects')
    this.#lastError = `skipped the alert ${kind} for ${subject}: ${this.#lastError}`
    return true
  }

  async #send(notices: readonly Notice[], dropped: number): Promise<void> {
    const { sender, reporter, clock } = this.#components
    const { id, spec } = this.#webhook
    const waitMs = this.#nextRequestMs - clock.monotonicMs()
    if (waitMs > 0) await delay(clock, waitMs, this.#signal)
    const message = { notices, dropped, reporter: reporter() }
    try {
      await sender.send({ webhookId: id, message }, this.#signal)
    } finally {
      this.#nextRequestMs = clock.monotonicMs() + (REQUEST_INTERVALS_MS[spec.Type] ?? 0)
    }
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

  #countFailure(): void {
    this.#failures += 1
    if (this.#failures !== REPORTED_FAILURES) return
    const failure = failureOf([this.#lastError], {
      effect: `alerts are not delivered to webhook ${this.#webhook.spec.Name}`,
      advice: 'the alerts stay queued; repair or remove the webhook; see: skein alert ls',
    })
    this.#components.limitations.set(this.#topic, failure)
  }

  #resetFailures(): void {
    this.#failures = 0
    this.#components.limitations.set(this.#topic, undefined)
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
