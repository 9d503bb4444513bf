/** Exchanges heartbeats with one partner, and probes the network when they stop. */
import type { BaseComponents } from '../../base/components.ts'
import { isSwarmError } from '../../base/errors.ts'
import { UNUSED } from '../../store/branch-use.ts'
import { HEARTBEAT_MS, SILENCE_MS, type PairMessage } from '../../store/takeover-rule.ts'
import { HEARTBEAT_METHOD } from './heartbeat-method.ts'
import type { PartnerProbes, PartnerSupport } from './interfaces.ts'
import type { PairSide } from './pair-side.ts'

/** A standby checks its network routinely, so that users learn of a problem before an outage. */
const CHECK_INTERVAL_MS = 300_000
const RECHECK_INTERVAL_MS = 5_000

export interface LinkComponents extends BaseComponents {
  readonly mesh: PartnerSupport['mesh']
  readonly probes: PartnerProbes
}

interface Partner {
  readonly nodeId: string
  readonly signal: AbortSignal
  sides(): readonly PairSide[]
  onChange(): void
}

type Job = 'heartbeat' | 'probe'

export class PartnerLink {
  readonly #components: LinkComponents
  readonly #partner: Partner
  readonly #jobs = new Map<Job, Promise<unknown>>()
  #calledMs = -Infinity
  #checkDueMs = -Infinity
  #isAlone = false

  constructor(components: LinkComponents, partner: Partner) {
    this.#components = components
    this.#partner = partner
  }

  get isAlone(): boolean {
    return this.#isAlone
  }

  tick(): void {
    const nowMs = this.#components.clock.monotonicMs()
    const rules = this.#partner.sides().map(({ rule }) => rule)
    // One call serves both directions.
    if (nowMs - this.#calledMs >= HEARTBEAT_MS) this.announce()
    if (rules.some((rule) => rule.needsProbe(nowMs))) this.#run('probe', () => this.#probe())
    else if (nowMs >= this.#checkDueMs && rules.some(({ isPrimary }) => !isPrimary))
      this.#run('probe', () => this.#check())
  }

  announce(): void {
    this.#run('heartbeat', () => this.#call())
  }

  onCall(messages: readonly PairMessage[]): PairMessage[] {
    this.#calledMs = this.#components.clock.monotonicMs()
    this.#hear(messages)
    return this.#messages()
  }

  async settled(): Promise<void> {
    await Promise.all(this.#jobs.values())
  }

  #messages(): PairMessage[] {
    return this.#partner.sides().map(({ message }) => message)
  }

  /**
   * A partner whose replica lacks a pair is still alive. But it may have found a new partner since,
   * so its answer does not end a primary's wait after a boot.
   */
  #hear(messages: readonly PairMessage[]): void {
    const nowMs = this.#components.clock.monotonicMs()
    for (const { pair, rule } of this.#partner.sides()) {
      const message = messages.find(({ id }) => id === pair.id)
      if (message === undefined && rule.isPrimary) continue
      rule.onMessage(message ?? { id: pair.id, turn: 0, activity: 'idle', use: UNUSED }, nowMs)
    }
    this.#partner.onChange()
  }

  async #call(): Promise<void> {
    const { mesh } = this.#components
    const { nodeId, signal } = this.#partner
    const options = { signal, timeoutMs: SILENCE_MS }
    try {
      this.#hear(await mesh.request(nodeId, HEARTBEAT_METHOD, this.#messages(), options))
    } catch (error) {
      // The rule acts on the silence.
      if (!isSwarmError(error, 'UNAVAILABLE', 'TIMED_OUT')) throw error
    }
  }

  async #probe(): Promise<void> {
    const { clock, probes } = this.#components
    const { nodeId, signal } = this.#partner
    const startedMs = clock.monotonicMs()
    // The partner's silence counts only if the network works both before and after it.
    const wasConnected = await this.#check()
    const pairIds = this.#partner.sides().map(({ pair }) => pair.id)
    const [machine, served] = await Promise.all([
      probes.machineOf(nodeId, signal),
      probes.servedPairs(nodeId, pairIds, signal),
    ])
    const probe = {
      startedMs,
      isPartnerUp: machine === 'up',
      isPartnerRefusing: machine === 'refusing',
      isConnected: wasConnected && (await this.#check()),
    }
    for (const { pair, rule } of this.#partner.sides())
      rule.onProbe({ ...probe, isPartnerServing: served.has(pair.id) }, clock.monotonicMs())
    this.#partner.onChange()
  }

  async #check(): Promise<boolean> {
    const { clock, probes } = this.#components
    let isConnected = false
    try {
      isConnected = await probes.isConnected(this.#partner.nodeId, this.#partner.signal)
      return isConnected
    } finally {
      this.#isAlone = !isConnected
      const intervalMs = isConnected ? CHECK_INTERVAL_MS : RECHECK_INTERVAL_MS
      this.#checkDueMs = clock.monotonicMs() + intervalMs
    }
  }

  /** Does nothing while the job's previous run is in progress. */
  #run(job: Job, work: () => Promise<unknown>): void {
    const { nodeId, signal } = this.#partner
    if (this.#jobs.has(job) || signal.aborted) return
    const done = work().catch((error: unknown) => {
      if (!signal.aborted)
        this.#components.log.warn({ err: error, node: nodeId }, `a standby’s ${job} failed`)
    })
    this.#jobs.set(
      job,
      done.finally(() => this.#jobs.delete(job)),
    )
  }
}
