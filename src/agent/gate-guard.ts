/** Makes one run of a task wait at its node's gate, and stop if the gate closes again. */
import type { Restraint, TaskGate } from './runner-components.ts'
import type { TaskProgress } from './task-progress.ts'

export type GatePosition = 'before' | 'waiting' | 'passed' | 'recalled'

export class GateGuard {
  readonly #gate: TaskGate | undefined
  readonly #progress: TaskProgress
  readonly #recall = new AbortController()
  #position: GatePosition = 'before'
  #stopReason: string | undefined

  constructor(gate: TaskGate | undefined, progress: TaskProgress) {
    this.#gate = gate
    this.#progress = progress
  }

  get position(): GatePosition {
    return this.#position
  }

  /** Aborts when the task has to stop. */
  get signal(): AbortSignal {
    return this.#recall.signal
  }

  get stopReason(): string | undefined {
    return this.#stopReason
  }

  get restraint(): Restraint | undefined {
    return this.#gate?.restraintOn(this.#progress.record)
  }

  /**
   * Returns whether the task had to wait.
   * @throws the errors of `until`, which must check its condition whenever the gate changes
   */
  async pass(until: (condition: () => boolean) => Promise<void>): Promise<boolean> {
    for (let shown = this.restraint; shown !== undefined; shown = this.restraint) {
      const { status } = shown
      this.#position = 'waiting'
      await this.#progress.transition('ready', status)
      await until(() => this.restraint?.status.message !== status.message)
    }
    const hasWaited = this.#position === 'waiting'
    this.#position = 'passed'
    if (hasWaited) await this.#progress.transition('ready')
    return hasWaited
  }

  /** Call it for a process that an earlier daemon started. */
  adopt(): void {
    this.#position = 'passed'
    this.recheck()
  }

  /** Returns whether the task has just been told to stop. */
  recheck(): boolean {
    if (this.#position !== 'passed') return false
    this.#stopReason ??= this.restraint?.stopReason
    if (this.#stopReason === undefined) return false
    this.#position = 'recalled'
    this.#recall.abort()
    return true
  }
}
