/**
 * Runs the image copy planner (`copy-plan.ts`) on the leader. It is separate from the control loop
 * because copies are never urgent. A pass runs a short delay after each change, which gives tasks
 * time to fetch their own images. Passes also run periodically, because a deadline can expire
 * without any change to the store.
 */
import type { Clock, Timer } from '../../base/clock.ts'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import { RetryLoop } from '../../base/retry-loop.ts'
import { TimeSlices } from '../../base/time-slices.ts'
import { features } from '../../store/features.ts'
import type { Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { planCopies } from './copy-plan.ts'

/** Delay between a change and the next planning pass. Later changes are batched into that pass. */
export const COPY_DEBOUNCE_MS = 2_000

const BACKOFF = { backoffMinMs: COPY_DEBOUNCE_MS, backoffMaxMs: 5_000 }

/** Interval between passes when nothing changes. */
const POLL_INTERVAL_MS = 60_000

/**
 * How long a node may be down before its copies are replaced. This is long enough to ride out a
 * brief power cut.
 */
export const LOST_AFTER_MS = 10 * 60_000

interface Components {
  readonly store: StoreView
  readonly proposer: Proposer
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

/** The loop that plans and proposes image copies while this node is the leader. */
export class CopyLoop {
  readonly #components: Components
  readonly #loop: RetryLoop
  readonly #stop = new AbortController()
  /** Node ID → monotonic time at which this leader first saw the node down. */
  readonly #downSinceMs = new Map<string, number>()
  /** Whether anything changed since the last pass. */
  #isDirty = false
  #unsubscribe: () => void = () => {}
  #timer: Timer | undefined

  constructor(components: Components) {
    this.#components = components
    this.#loop = new RetryLoop(components, BACKOFF, {
      isNeeded: () => this.#isDirty && !this.#stop.signal.aborted,
      attempt: () => this.#attempt(),
    })
  }

  start(): void {
    this.#unsubscribe = this.#components.store.onCommit(() => this.#schedulePass())
    this.#poll()
  }

  async stop(): Promise<void> {
    this.#unsubscribe()
    this.#timer?.cancel()
    this.#stop.abort(new SwarmError('NOT_LEADER', 'this node is no longer the leader'))
    this.#loop.stop()
    await this.#loop.settled()
  }

  #schedulePass(): void {
    this.#isDirty = true
    this.#loop.scheduleWithin(COPY_DEBOUNCE_MS)
  }

  #poll(): void {
    this.#schedulePass()
    this.#timer = this.#components.clock.after(POLL_INTERVAL_MS, () => this.#poll())
  }

  async #attempt(): Promise<void> {
    const { store, proposer, clock, log } = this.#components
    this.#isDirty = false
    this.#trackDownNodes()
    if (!features(store).imageCopies) return
    const isLost = (nodeId: string): boolean => {
      const sinceMs = this.#downSinceMs.get(nodeId) ?? Number.POSITIVE_INFINITY
      return clock.monotonicMs() - sinceMs >= LOST_AFTER_MS
    }
    const context = { wallMs: clock.wallMs(), isLost }
    const actions = await planCopies(store, context, new TimeSlices(clock))
    if (actions.length === 0) return
    try {
      await proposer.propose(actions, { signal: this.#stop.signal })
      log.info({ changes: actions.length }, 'planned image copies')
    } catch (error) {
      if (!isSwarmError(error)) throw error
      this.#isDirty = true
      log.debug({ err: error }, 'image copy plan failed; replanning')
    }
  }

  #trackDownNodes(): void {
    const { store, clock } = this.#components
    const down = store.list('nodes').filter(({ status }) => status.state === 'down')
    const ids = new Set(down.map(({ id }) => id))
    for (const id of this.#downSinceMs.keys()) if (!ids.has(id)) this.#downSinceMs.delete(id)
    for (const id of ids) {
      if (!this.#downSinceMs.has(id)) this.#downSinceMs.set(id, clock.monotonicMs())
    }
  }
}
