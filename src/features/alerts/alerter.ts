/**
 * Turns problems into alerts for every webhook:
 *
 *   problems ──► damper ──decisions──► outbox ──► delivery ──► webhook
 *
 * Each webhook has its own damper, outbox and delivery, so one that is down affects no other.
 */
import { Damper, type Description, type ObservedProblem } from '../../api/problems/damper.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import type { Random } from '../../base/random.ts'
import type { StoreView } from '../../store/view.ts'
import { Delivery, type DeliveryComponents } from './delivery.ts'
import { FIRING_MAX, TOO_MANY_PROBLEMS, firingAlerts, withDecisions } from './outbox.ts'
import type { Outbox } from './outbox.ts'
import type { LoopBody, LoopContext, NextPass } from '../../store/loops/loop.ts'

/** Finding the problems reads every task, so changes trigger it at most this often. */
const THROTTLE_MAX_MS = 5_000

const RETRY_MS = 5_000

interface Components extends LoopContext, DeliveryComponents {
  readonly store: Pick<StoreView, 'list'>
  /** Resolves to undefined if the problems cannot be determined at the moment. */
  readonly findProblems: () => Promise<readonly ObservedProblem[] | undefined>
  readonly random: Random
}

interface Channel {
  readonly damper: Damper
  readonly delivery: Delivery
}

export class Alerter implements LoopBody {
  readonly #components: Components
  readonly #pollMs: number
  readonly #channels = new Map<string, Channel>()
  #throttleMs = THROTTLE_MAX_MS

  /** With `pollMs`, the alerter also checks for problems at that interval if nothing changes. */
  constructor(components: Components, { pollMs = Number.POSITIVE_INFINITY } = {}) {
    this.#components = components
    this.#pollMs = pollMs
  }

  /** Any change to the store or to a link may begin or end a problem. */
  onChange(): void {
    this.#components.requestPass(this.#throttleMs)
  }

  /** Returns why the last attempt failed, or '' if it did not, by the ID of the webhook. */
  lastErrors(): Record<string, string> {
    return Object.fromEntries(
      [...this.#channels].map(([id, { delivery }]) => [id, delivery.lastError]),
    )
  }

  async stop(): Promise<void> {
    await Promise.all(this.#channels.values().map(({ delivery }) => delivery.stop()))
  }

  async pass(): Promise<NextPass> {
    const { outboxes, findProblems, signal } = this.#components
    await this.#syncChannels()
    await outboxes.prune(signal)
    if (this.#channels.size === 0) return Number.POSITIVE_INFINITY
    const found = await findProblems()
    if (found === undefined) return RETRY_MS
    const { length } = found.filter(({ isReportedElsewhere }) => isReportedElsewhere !== true)
    const problems = length > FIRING_MAX ? [overflowProblem(length), ...found] : found
    for (const [id, channel] of this.#channels) await this.#decide(id, channel, problems)
    return this.#pollMs
  }

  async #syncChannels(): Promise<void> {
    const webhooks = this.#components.store.list('webhooks')
    this.#throttleMs = Math.min(THROTTLE_MAX_MS, ...webhooks.map(({ spec }) => spec.ForMs / 4))
    for (const { id, spec } of webhooks) {
      const channel = this.#channels.get(id) ?? {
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
    const { outboxes, clock, random, signal, requestPass } = this.#components
    const firing = firingAlerts(outboxes.read(webhookId))
    const { decisions, nextInMs } = damper.observe(problems, firing, clock.monotonicMs())
    requestPass(nextInMs)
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
