/**
 * Drives one loop: loads its body, runs its passes and stops it, one step at a time. There is at
 * most one timer, and none while the loop is unused. No error from the loop's code escapes.
 */
import { assert } from '../../base/assert.ts'
import { backoffMs } from '../../base/backoff.ts'
import type { Timer } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { LatestTask } from '../../base/latest-task.ts'
import type { Random } from '../../base/random.ts'
import type { Change, Commit } from '../view.ts'
import { LoopFailures, isOperatingError, type FailureComponents } from './loop-failures.ts'
import type { Loop, LoopBody, LoopHandle } from './loop.ts'

const DEFAULT_BACKOFF = { minMs: 100, maxMs: 10_000 }

export interface DriverComponents extends FailureComponents {
  readonly random: Random
  /** Undefined while this node may not run the loop. A body lasts until the value changes. */
  readonly tenure: () => number | undefined
  readonly onDisposed: () => void
}

export class LoopDriver<Body extends LoopBody> implements LoopHandle<Body> {
  readonly failures: LoopFailures
  readonly #components: DriverComponents
  readonly #loop: Loop<Body>
  readonly #steps = new LatestTask<void>(
    () => this.#step(),
    (error) => this.#onError(error),
  )
  readonly #unsubscribe: (() => void) | undefined
  /** The work that the next step has to do. */
  readonly #pending = new Set<'isNeeded' | 'markAll' | 'pass'>()
  /** Callers of `loaded`. */
  readonly #waiters: (() => void)[] = []
  #tenure: number | undefined
  /** Exists from the start of `load` until the body is stopped. */
  #run: { readonly abort: AbortController; body?: Body } | undefined
  #next: { readonly timer: Timer; readonly atMs: number } | undefined
  #isDisposed = false

  constructor(components: DriverComponents, loop: Loop<Body>) {
    this.#components = components
    this.#loop = loop
    this.failures = new LoopFailures(components, loop)
    this.#unsubscribe = loop.subscribe?.(() => this.wake())
    this.updateTenure()
  }

  get body(): Body | undefined {
    // Raft's role can change shortly before its listeners are notified.
    if (this.#tenure !== this.#components.tenure()) return undefined
    return this.#run?.abort.signal.aborted === false ? this.#run.body : undefined
  }

  async loaded(): Promise<Body | undefined> {
    if (this.body !== undefined || this.#tenure === undefined) return this.body
    this.#steps.request()
    await new Promise<void>((resolve) => void this.#waiters.push(resolve))
    return this.body
  }

  wake(): void {
    if (this.#tenure === undefined) return
    this.#pending.add('isNeeded')
    if (this.body === undefined && this.failures.count === 0) this.#steps.request()
    else this.#requestPass()
  }

  settled(): Promise<void> {
    return this.#steps.settled()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (!this.#isDisposed) this.#unsubscribe?.()
    this.#isDisposed = true
    this.updateTenure()
    await this.settled()
    this.#components.onDisposed()
  }

  updateTenure(): void {
    const tenure = this.#isDisposed ? undefined : this.#components.tenure()
    if (tenure === this.#tenure) return
    this.#tenure = tenure
    this.#abort()
    this.failures.clear('stopped')
    this.#steps.request()
  }

  onCommit(commit: Commit): void {
    this.updateTenure()
    if (this.#tenure === undefined) return
    if (commit.type === 'restored') {
      this.#pending.add('markAll')
      return this.wake()
    }
    try {
      const { body } = this
      if (body?.onChange) for (const change of commit.changes) body.onChange(change)
      if (this.#isWokenBy(commit.changes)) this.wake()
    } catch (error) {
      this.#pending.add('isNeeded').add('markAll')
      this.#onError(error)
    }
  }

  #isWokenBy(changes: readonly Change[]): boolean {
    const { wakesOn } = this.#loop
    if (typeof wakesOn === 'function') return changes.some((change) => wakesOn(change))
    return wakesOn !== undefined && changes.some(({ table }) => wakesOn.includes(table))
  }

  async #step(): Promise<void> {
    this.updateTenure()
    try {
      if (this.#run !== undefined && !this.#shouldKeepBody()) await this.#unload()
      if (this.#run === undefined) await this.#maybeLoad()
    } finally {
      for (const resolve of this.#waiters.splice(0)) resolve()
    }
    const { body } = this
    if (body === undefined || !this.#pending.has('pass')) return
    if (this.#pending.has('markAll')) body.markAll?.()
    this.#pending.delete('markAll')
    this.#cancelPass()
    const delayMs = await body.pass?.()
    assert(!Number.isNaN(delayMs), 'a pass returns a valid delay')
    this.failures.clear('recovered')
    if (typeof delayMs === 'number' && this.body === body) this.#schedule(delayMs)
  }

  #shouldKeepBody(): boolean {
    if (this.body === undefined) return false
    const isNeeded = !this.#pending.has('isNeeded') || this.#loop.isNeeded?.(true) !== false
    this.#pending.delete('isNeeded')
    return isNeeded
  }

  async #maybeLoad(): Promise<void> {
    this.#cancelPass()
    this.#pending.delete('isNeeded')
    if (this.#tenure === undefined || this.#loop.isNeeded?.(false) === false)
      return this.failures.clear('stopped')
    const abort = new AbortController()
    const { signal } = abort
    const requestPass = (delayMs?: number): void => {
      if (!signal.aborted) this.#requestPass(delayMs)
    }
    this.#run = { abort }
    this.#run = { abort, body: await this.#loop.load({ signal, requestPass }) }
    this.#pending.add('markAll')
    if (!signal.aborted) this.#schedule(this.#loop.debounceMs)
  }

  async #unload(): Promise<void> {
    const body = this.#run?.body
    this.#abort()
    this.#run = undefined
    try {
      await body?.stop?.()
    } catch (error) {
      this.failures.log(error)
    }
  }

  #abort(): void {
    const { name, runsOn } = this.#loop
    this.#cancelPass()
    this.#run?.abort.abort(
      runsOn === 'leader' && this.#tenure === undefined
        ? new SwarmError('NOT_LEADER', 'this node is no longer the leader')
        : new SwarmError('ABORTED', `${name}: stopped on this node`),
    )
  }

  #onError(error: unknown): void {
    if (this.#tenure === undefined || this.#run?.abort.signal.aborted === true) {
      // Work that is aborted is expected to fail, but a bug must still be seen.
      if (!isOperatingError(error)) this.failures.log(error)
      return
    }
    const limitMs = backoffMs(this.failures.count, this.#loop.backoff ?? DEFAULT_BACKOFF)
    this.failures.add(error)
    this.#pending.delete('pass')
    // The jitter keeps the nodes of a recovering site from retrying in lockstep.
    this.#schedule(limitMs - this.#components.random.integer(Math.ceil(limitMs / 2)))
  }

  /** A change may have fixed a failure, so it shortens the backoff, but only to its minimum. */
  #requestPass(delayMs = this.#loop.debounceMs): void {
    const { minMs } = this.#loop.backoff ?? DEFAULT_BACKOFF
    this.#schedule(this.failures.count === 0 ? delayMs : Math.max(minMs, delayMs ?? 0))
  }

  /** Schedules a pass unless one is due sooner. A pass without a delay does not use a timer. */
  #schedule(delayMs: number | undefined): void {
    if (delayMs === undefined) {
      this.#cancelPass()
      this.#pending.add('pass')
      return this.#steps.request()
    }
    const { clock } = this.#components
    const atMs = clock.monotonicMs() + delayMs
    if (atMs >= (this.#next?.atMs ?? Infinity)) return
    this.#next?.timer.cancel()
    const timer = clock.after(Math.max(0, Math.ceil(delayMs)), () => this.#schedule(undefined))
    this.#next = { timer, atMs }
  }

  #cancelPass(): void {
    this.#pending.delete('pass')
    this.#next?.timer.cancel()
    this.#next = undefined
  }
}
