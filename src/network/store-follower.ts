/**
 * Follows the store and this node's local state. The first pass programs the full desired state
 * into the kernel, and another pass runs after every change. Rapid changes share one pass. A pass
 * that ends with failures is retried on a timer until they clear.
 */
import type { Clock, Timer } from '../base/clock.ts'
import type { Commit, StoreView } from '../store/view.ts'
import { Progress, type AppliedProgress } from './drain/progress.ts'
import type { OwnTasks } from './own-tasks.ts'

/** How long changes are collected before a pass starts. */
export const COALESCE_MS = 10

/** Delay before retrying a pass that ended with failures. */
export const FAILURE_RETRY_MS = 5_000

/** Receives change notifications and derives the desired state from them. */
interface Derivation {
  /** Returns whether the commit affects the desired state. */
  onStoreCommit(commit: Commit): boolean
  onOwnTasksChanged(): void
  /** Called when the reachability of other nodes changes. */
  onLinksChanged?(): void
}

interface FollowerComponents {
  readonly store: StoreView
  readonly clock: Clock
  readonly ownTasks?: Pick<OwnTasks, 'onChange'> | undefined
  readonly links?: Pick<OwnTasks, 'onChange'> | undefined
  readonly derivation: Derivation
  /** Derives and applies the desired state. Returns true if there were no failures. */
  readonly pass: () => Promise<boolean>
  readonly onPass?: (() => void) | undefined
}

/** Runs passes, one at a time. */
export class StoreFollower {
  readonly #components: FollowerComponents
  readonly #progress: Progress
  #status: 'new' | 'started' | 'stopped' = 'new'
  #unsubscribes: readonly ((() => void) | undefined)[] = []
  /** Timer for the next pass, either after a change or as a retry. */
  #timer: Timer | undefined
  #running: Promise<void> | undefined
  /** Whether something changed since the last pass began. */
  #isDirty = false

  constructor(components: FollowerComponents) {
    this.#components = components
    this.#progress = new Progress(components.store)
  }

  /** Tracks how much of the store's state has been applied to the kernel. */
  get progress(): AppliedProgress {
    return this.#progress
  }

  /** Runs the first pass and starts following changes. */
  start(): void {
    if (this.#status !== 'new') return
    this.#status = 'started'
    const { store, ownTasks, links, derivation } = this.#components
    this.#unsubscribes = [
      store.onCommit((commit) => {
        if (derivation.onStoreCommit(commit)) this.markDirty()
      }),
      ownTasks?.onChange(() => {
        derivation.onOwnTasksChanged()
        this.markDirty()
      }),
      links?.onChange(() => {
        derivation.onLinksChanged?.()
        this.markDirty()
      }),
    ]
    this.#startPass()
  }

  /** Schedules a pass because something changed. */
  markDirty(): void {
    this.#progress.markDirty()
    const isScheduled = this.#isDirty
    this.#isDirty = true
    if (!isScheduled && this.#running === undefined) this.#schedule(COALESCE_MS)
  }

  /** Resolves once the current state of the store and the local tasks has been applied. */
  async ensure(): Promise<void> {
    // A pass in progress may have read stale state, so wait for it and then run another.
    await this.#running
    this.#isDirty = true
    this.#startPass()
    await this.#running
  }

  /** Stops following changes and leaves the kernel state in place. */
  async stop(): Promise<void> {
    this.#status = 'stopped'
    for (const unsubscribe of this.#unsubscribes) unsubscribe?.()
    this.#timer?.cancel()
    this.#progress.stop()
    await this.#running
  }

  #schedule(delayMs: number): void {
    if (this.#status !== 'started') return
    this.#timer?.cancel()
    this.#timer = this.#components.clock.after(delayMs, () => this.#startPass())
  }

  #startPass(): void {
    if (this.#status !== 'started' || this.#running !== undefined) return
    this.#timer?.cancel()
    this.#isDirty = false
    this.#progress.begin()
    this.#running = this.#run()
  }

  async #run(): Promise<void> {
    let succeeded = false
    try {
      succeeded = await this.#components.pass()
    } finally {
      this.#running = undefined
      this.#progress.end()
      this.#components.onPass?.()
      if (this.#isDirty) this.#schedule(COALESCE_MS)
      else if (!succeeded) this.#schedule(FAILURE_RETRY_MS)
    }
  }
}
