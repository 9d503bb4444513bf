/**
 * Tracks the store index up to which a reconciler has programmed the kernel.
 *
 * ```
 *        markDirty          begin             end
 *   idle ───────► dirty ─────────► working ────────► idle
 *    ▲              ▲                 │ end, if dirty again
 *    │ end          └─────────────────┘
 * ```
 * Invariants:
 * - While idle, all effects of the store's latest entry have been applied, so entries that do not
 *   affect this reconciler count as applied immediately.
 * - When a pass ends, everything that it read at its start counts as applied, even the changes
 *   that failed. Those are retried on a timer, and waiters do not wait for the retry.
 * - A pass may miss a change that arrives while it runs, so that change counts as applied only
 *   after the next pass.
 */
import { SwarmError } from '../../base/errors.ts'
import { Listeners } from '../../base/listeners.ts'
import { waitUntil } from '../../base/wait-until.ts'
import type { StoreView } from '../../store/view.ts'

/** Reports which store index has been applied to the kernel. */
export interface AppliedProgress {
  /** The effects of all entries up to this index have been applied to the kernel. */
  readonly index: number
  /**
   * Resolves once `index` is reached, waiting for the replica too if necessary.
   * @throws the signal's reason, or SHUTTING_DOWN if the reconciler has stopped
   */
  waitForIndex(index: number, options: { readonly signal: AbortSignal }): Promise<void>
}

/** Tracks one reconciler's progress. The reconciler reports each change and each pass. */
export class Progress implements AppliedProgress {
  readonly #store: Pick<StoreView, 'index' | 'waitForIndex'>
  readonly #passes = new Listeners()
  #status: 'idle' | 'dirty' | 'working' | 'stopped' = 'dirty'
  /** The index to report while not idle. */
  #doneIndex = 0
  /** The store's index when the pass began. */
  #startIndex = 0
  /** If a change arrived during the pass, the highest index that the pass may report as applied. */
  #dirtyIndex: number | undefined

  /** Starts in the `dirty` state. */
  constructor(store: Pick<StoreView, 'index' | 'waitForIndex'>) {
    this.#store = store
  }

  get index(): number {
    return this.#status === 'idle' ? this.#store.index : this.#doneIndex
  }

  /** Records that a pass is needed, because of the store's latest entry or a local change. */
  markDirty(): void {
    if (this.#status === 'idle') {
      this.#status = 'dirty'
      this.#doneIndex = this.#store.index - 1
    } else if (this.#status === 'working') {
      this.#dirtyIndex ??= this.#store.index - 1
    }
  }

  /** Marks the start of a pass, which covers all changes so far. */
  begin(): void {
    this.markDirty()
    if (this.#status === 'stopped') return
    this.#status = 'working'
    this.#startIndex = this.#store.index
    this.#dirtyIndex = undefined
  }

  /** Marks the end of a pass, once its changes are in the kernel. */
  end(): void {
    if (this.#status !== 'working') return
    const dirtyIndex = this.#dirtyIndex
    this.#status = dirtyIndex === undefined ? 'idle' : 'dirty'
    this.#doneIndex = Math.max(this.#doneIndex, Math.min(this.#startIndex, dirtyIndex ?? Infinity))
    this.#passes.notify()
  }

  /** Marks the reconciler as stopped and rejects all waiters. */
  stop(): void {
    this.#status = 'stopped'
    this.#passes.notify()
  }

  async waitForIndex(index: number, options: { readonly signal: AbortSignal }): Promise<void> {
    const { signal } = options
    await this.#store.waitForIndex(index, { signal })
    const isOver = (): boolean => this.#status === 'stopped' || index <= this.index
    if (!isOver()) await waitUntil(isOver, { sources: [this.#passes.subscribe], signal })
    if (this.#status === 'stopped') throw stoppedError()
  }
}

/** Combines the progress of several reconcilers into the lowest index that all have reached. */
export function combineProgress(reconcilers: readonly AppliedProgress[]): AppliedProgress {
  return {
    get index() {
      return Math.min(...reconcilers.map((reconciler) => reconciler.index))
    },
    async waitForIndex(index, options) {
      await Promise.all(reconcilers.map((reconciler) => reconciler.waitForIndex(index, options)))
    },
  }
}

function stoppedError(): SwarmError {
  return new SwarmError(
    'SHUTTING_DOWN',
    'network: this node’s balancers no longer follow the store',
  )
}
