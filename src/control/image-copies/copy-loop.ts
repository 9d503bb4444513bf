/**
 * Has the leader keep copies of images (`copy-plan.ts`). Apart from the control loop: copies are
 * never urgent, so it looks a moment after changes, when tasks have brought what they need, and now
 * and then, since time passes without commits.
 */
import type { Clock, Timer } from '../../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import { RetryLoop } from '../../base/retry-loop.ts'
import { features } from '../../store/features.ts'
import type { Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { planCopies } from './copy-plan.ts'

/** Milliseconds between a change and the look at it; others join it. */
export const COPY_SETTLE_MS = 2_000

const TIMERS = { backoffMinMs: COPY_SETTLE_MS, backoffMaxMs: 5_000 }

/** Milliseconds between two looks when nothing changes. */
const LOOK_MS = 60_000

/** How long a node may be down before its copies are made elsewhere: an outage of its power. */
export const LOST_AFTER_MS = 10 * 60_000

interface Components {
  readonly store: StoreView
  readonly proposer: Proposer
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

/** Runs while this node leads. */
export class CopyLoop {
  readonly #components: Components
  readonly #loop: RetryLoop
  readonly #stop = new AbortController()
  /** Node id → since when this leader has seen it down; monotonic. */
  readonly #downSinceMs = new Map<string, number>()
  /** Something changed since the last look. */
  #isDue = false
  #undo: () => void = () => {}
  #timer: Timer | undefined

  constructor(components: Components) {
    this.#components = components
    this.#loop = new RetryLoop(components, TIMERS, {
      isNeeded: () => this.#isDue && !this.#stop.signal.aborted,
      attempt: () => this.#attempt(),
    })
  }

  start(): void {
    this.#undo = this.#components.store.onCommit(() => this.#want())
    this.#lookNowAndThen()
  }

  async stop(): Promise<void> {
    this.#undo()
    this.#timer?.cancel()
    this.#stop.abort(new SwarmError('NOT_LEADER', 'node: no longer leads'))
    this.#loop.stop()
    await this.#loop.settled()
  }

  #want(): void {
    this.#isDue = true
    this.#loop.scheduleWithin(COPY_SETTLE_MS)
  }

  #lookNowAndThen(): void {
    this.#want()
    this.#timer = this.#components.clock.after(LOOK_MS, () => this.#lookNowAndThen())
  }

  async #attempt(): Promise<void> {
    const { store, proposer, clock, log } = this.#components
    this.#isDue = false
    this.#noteDown()
    if (!features(store).imageCopies) return
    const isLost = (nodeId: string): boolean => {
      const sinceMs = this.#downSinceMs.get(nodeId) ?? Number.POSITIVE_INFINITY
      return clock.monotonicMs() - sinceMs >= LOST_AFTER_MS
    }
    const actions = planCopies(store, { wallMs: clock.wallMs(), isLost })
    if (actions.length === 0) return
    try {
      await proposer.propose(actions, { signal: this.#stop.signal })
      log.info({ changes: actions.length }, 'copies of images planned')
    } catch (error) {
      if (!isSwarmError(error)) throw error
      this.#isDue = true
      log.debug({ err: errorText(error) }, 'copies of images are planned anew')
    }
  }

  #noteDown(): void {
    const { store, clock } = this.#components
    const down = store.list('nodes').filter(({ status }) => status.state === 'down')
    const ids = new Set(down.map(({ id }) => id))
    for (const id of this.#downSinceMs.keys()) if (!ids.has(id)) this.#downSinceMs.delete(id)
    for (const id of ids) {
      if (!this.#downSinceMs.has(id)) this.#downSinceMs.set(id, clock.monotonicMs())
    }
  }
}
