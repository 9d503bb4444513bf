/**
 * Follows the store and what this node itself knows: one pass brings all that is wanted into the
 * kernel, then one more whenever something changed. Changes in quick succession are one pass; one
 * that left faults is repeated by timer until there are none.
 */
import type { Clock, Timer } from '../base/clock.ts'
import type { Commit, StoreView } from '../store/view.ts'
import { Progress } from './drain/progress.ts'
import type { Programmed } from './drain/progress.ts'
import type { OwnTasks } from './own-tasks.ts'

/** Milliseconds in which changes are gathered into one pass. */
export const COALESCE_MS = 10

/** Milliseconds after which a pass that left faults is repeated. */
export const FAULT_RETRY_MS = 5_000

/** What is told of changes and derives from them what is wanted. */
interface Derivation {
  /** Whether anything of the commit matters. */
  noteCommit(commit: Commit): boolean
  noteOwnTasks(): void
  /** Other nodes are reached otherwise. */
  noteLinks(): void
}

/** What a follower works with. */
interface FollowerParts {
  readonly store: StoreView
  readonly clock: Clock
  readonly ownTasks?: Pick<OwnTasks, 'onChange'> | undefined
  readonly links?: Pick<OwnTasks, 'onChange'> | undefined
  readonly derivation: Derivation
  /** Derives and applies; whether no fault is left. */
  readonly pass: () => Promise<boolean>
}

/** Runs passes, one at a time. */
export class StoreFollower {
  readonly #parts: FollowerParts
  readonly #progress: Progress
  #status: 'new' | 'started' | 'stopped' = 'new'
  #undo: readonly ((() => void) | undefined)[] = []
  /** To the next pass: soon if one is due, else to repeat the last one. */
  #timer: Timer | undefined
  #running: Promise<void> | undefined
  /** Whether something changed since the last pass began. */
  #isDue = false

  constructor(parts: FollowerParts) {
    this.#parts = parts
    this.#progress = new Progress(parts.store)
  }

  /** Up to where the kernel is as the store says. */
  get progress(): Programmed {
    return this.#progress
  }

  /** Begins the first pass, and follows from here on. */
  start(): void {
    if (this.#status !== 'new') return
    this.#status = 'started'
    const { store, ownTasks, links, derivation } = this.#parts
    this.#undo = [
      store.onCommit((commit) => {
        if (derivation.noteCommit(commit)) this.note()
      }),
      ownTasks?.onChange(() => {
        derivation.noteOwnTasks()
        this.note()
      }),
      links?.onChange(() => {
        derivation.noteLinks()
        this.note()
      }),
    ]
    this.#begin()
  }

  /** Something changed: a pass is due. */
  note(): void {
    this.#progress.note()
    const isPlanned = this.#isDue
    this.#isDue = true
    if (!isPlanned && this.#running === undefined) this.#plan(COALESCE_MS)
  }

  /** Resolves when all that the store and the tasks say now is applied. */
  async ensure(): Promise<void> {
    // What runs now may have read before; what begins after it has not.
    await this.#running
    this.#isDue = true
    this.#begin()
    await this.#running
  }

  /** Stops following; the kernel stays as it is. */
  async stop(): Promise<void> {
    this.#status = 'stopped'
    for (const undo of this.#undo) undo?.()
    this.#timer?.cancel()
    this.#progress.stop()
    await this.#running
  }

  #plan(delayMs: number): void {
    if (this.#status !== 'started') return
    this.#timer?.cancel()
    this.#timer = this.#parts.clock.after(delayMs, () => this.#begin())
  }

  #begin(): void {
    if (this.#status !== 'started' || this.#running !== undefined) return
    this.#timer?.cancel()
    this.#isDue = false
    this.#progress.begin()
    this.#running = this.#run()
  }

  async #run(): Promise<void> {
    let isDone = false
    try {
      isDone = await this.#parts.pass()
    } finally {
      this.#running = undefined
      this.#progress.end()
      if (this.#isDue) this.#plan(COALESCE_MS)
      else if (!isDone) this.#plan(FAULT_RETRY_MS)
    }
  }
}
