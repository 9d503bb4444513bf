/**
 * Turns problems into alerts for every webhook:
 *
 *   problems ──► damper ──decisions──► outbox ──► delivery ──► webhook
 *
 * Each webhook has its own damper, outbox and delivery, so one that is down affects no other.
 */
import type { Timer } from '../../base/clock.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import { LatestTask } from '../../base/latest-task.ts'
import type { Random } from '../../base/random.ts'
import type { StoreView } from '../../store/view.ts'
import { Damper, type ObservedProblem } from './damper.ts'
import { Delivery, type DeliveryComponents } from './delivery.ts'
import { FIRING_MAX, TOO_MANY_PROBLEMS, firingAlerts, withDecisions } from './outbox.ts'
import type { Description, Outbox } from './outbox.ts'

/** Finding the problems reads every task, so changes trigger it at most this often. */
const THROTTLE_MAX_MS = 5_000

const RETRY_MS = 5_000

interface Components extends DeliveryComponents {
  readonly store: Pick<StoreView, 'list'>
  /** Resolves to undefined if the problems cannot be determined at the moment. */
  readonly findProblems: () => Promise<readonly ObservedProblem[] | undefined>
  readonly random: Random
}

interface Channel {
  readonly forMs: number
  readonly damper: Damper
  readonly delivery: Delivery
}

export class Alerter {
  readonly #components: Components
  readonly #pollMs: number
  readonly #channels = new Map<string, Channel>()
  readonly #evaluation: LatestTask<void>
  readonly #stop = new AbortController()
  #next: { readonly atMs: number; readonly timer: Timer } | undefined

  /** With `pollMs`, the alerter also checks for problems at that interval if nothing changes. */
  constructor(components: Components, { pollMs = Number.POSITIVE_INFINITY } = {}) {
    this.#components = components
    this.#pollMs = pollMs
    this.#evaluation = new LatestTask(
      () => this.#evaluate(),
      (error) => {
        if (this.#stop.signal.aborted) return
        components.log.warn({ err: error }, 'could not update the alerts')
        this.#scheduleWithin(RETRY_MS)
      },
    )
    this.#evaluation.request()
  }

  /** Call this when the problems or the webhooks may have changed. */
  notify(): void {
    const quarters = this.#channels.values().map(({ forMs }) => forMs / 4)
    this.#scheduleWithin(Math.min(THROTTLE_MAX_MS, ...quarters))
  }

  lastError(webhookId: string): string {
    return this.#channels.get(webhookId)?.delivery.lastError ?? ''
  }

  async stop(): Promise<void> {
    this.#stop.abort()
    this.#next?.timer.cancel()
    const stopping = [...this.#channels.values()].map(({ delivery }) => delivery.stop())
    await Promise.all([...stopping, this.#evaluation.settled()])
  }

  #scheduleWithin(delayMs: number): void {
    const { clock } = this.#components
    const atMs = clock.monotonicMs() + delayMs
    if (this.#stop.signal.aborted || atMs >= (this.#next?.atMs ?? Number.POSITIVE_INFINITY)) return
    this.#next?.timer.cancel()
    const timer = clock.after(Math.ceil(delayMs), () => {
      this.#next = undefined
      this.#evaluation.request()
    })
    this.#next = { atMs, timer }
  }

  async #evaluate(): Promise<void> {
    const { outboxes, findProblems } = this.#components
    if (this.#stop.signal.aborted) return
    await this.#syncChannels()
    await outboxes.prune(this.#stop.signal)
    if (this.#channels.size === 0) return
    const found = await findProblems()
    if (found === undefined) {
      this.#scheduleWithin(RETRY_MS)
      return
    }
    const problems = found.length > FIRING_MAX ? [overflowProblem(found.length), ...found] : found
    for (const [id, channel] of this.#channels) await this.#decide(id, channel, problems)
    this.#scheduleWithin(this.#pollMs)
  }

  async #syncChannels(): Promise<void> {
    const webhooks = this.#components.store.list('webhooks')
    for (const { id, spec } of webhooks) {
      const channel = this.#channels.get(id) ?? {
        forMs: spec.ForMs,
        damper: new Damper(spec.ForMs),
        delivery: new Delivery(this.#components, { id, spec }),
      }
      this.#channels.set(id, channel)
      channel.delivery.wake()
    }
    for (const [id, { delivery }] of this.#channels) {
      if (webhooks.some((webhook) => webhook.id === id)) continue
      this.#channels.delete(id)
      await delivery.stop()
    }
  }

  async #decide(
    webhookId: string,
    { damper, delivery }: Channel,
    problems: readonly ObservedProblem[],
  ): Promise<void> {
    const { outboxes, clock, random } = this.#components
    const { signal } = this.#stop
    const firing = firingAlerts(outboxes.read(webhookId))
    const { decisions, nextInMs } = damper.observe(problems, firing, clock.monotonicMs())
    this.#scheduleWithin(nextInMs)
    if (decisions.length === 0) return
    const context = { webhookId, wallMs: clock.wallMs(), newId: () => newIdentifier(random) }
    const change = (outbox: Outbox): Outbox => withDecisions(outbox, decisions, context)
    // One transaction holds only a limited number of decisions.
    for (let before = -1; before !== outboxes.read(webhookId).queue.sequence;) {
      signal.throwIfAborted()
      before = outboxes.read(webhookId).queue.sequence
      await outboxes.update(webhookId, change, signal)
    }
    delivery.wake()
  }
}

function overflowProblem(count: number): Description {
  return {
    kind: TOO_MANY_PROBLEMS,
    subjectId: 'swarm',
    subject: 'swarm',
    state: `${count} problems`,
    reason: `the swarm has ${count} problems, and only ${FIRING_MAX} are reported at a time`,
    advice: 'for all of them: skein status --json',
  }
}
