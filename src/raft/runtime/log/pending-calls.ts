/**
 * Tracks calls that are waiting for a result. Each has a deadline and an optional signal. Deadlines
 * are checked once per tick, so a call needs no timer of its own. Invariant: a call settles exactly
 * once, and is then no longer tracked.
 */
import type { Clock } from '../../base/clock.ts'
import { RaftError, isRaftError } from '../../base/errors.ts'

/** Options accepted by every call that waits. */
export interface CallOptions {
  readonly signal?: AbortSignal | undefined
  /** Defaults to `RaftOptions.timeoutMs`. */
  readonly timeoutMs?: number | undefined
}

export interface PendingCall<T> {
  readonly promise: Promise<T>
  readonly settled: boolean
  resolve(value: T): void
  reject(error: Error): void
}

/**
 * A member of a circular list. A `Set` would do, but each table that V8 discards from a busy one
 * points to its successor, so settled calls would survive until a full garbage collection.
 */
class Link {
  #previous: Link = this
  next: Link = this

  insertBefore(link: Link): void {
    this.#previous = link.#previous
    this.next = link
    this.#previous.next = this
    link.#previous = this
  }

  remove(): void {
    this.#previous.next = this.next
    this.next.#previous = this.#previous
    this.#previous = this
    this.next = this
  }
}

/** A call that is in the list `tracked` until it settles. */
class Call<T> extends Link implements PendingCall<T> {
  readonly deadlineMs: number
  readonly timeoutMessage: string
  readonly #result = Promise.withResolvers<T>()
  #stopListening: (() => void) | undefined
  settled = false

  constructor(tracked: Link, deadlineMs: number, timeoutMessage: string) {
    super()
    this.deadlineMs = deadlineMs
    this.timeoutMessage = timeoutMessage
    this.insertBefore(tracked)
  }

  get promise(): Promise<T> {
    return this.#result.promise
  }

  rejectOnAbort(signal: AbortSignal): void {
    const onAbort = (): void => this.reject(abortError(signal))
    signal.addEventListener('abort', onAbort, { once: true })
    this.#stopListening = () => signal.removeEventListener('abort', onAbort)
    if (signal.aborted) onAbort()
  }

  resolve(value: T): void {
    this.#settle()
    this.#result.resolve(value)
  }

  reject(error: Error): void {
    this.#settle()
    this.#result.reject(error)
  }

  #settle(): void {
    this.settled = true
    this.remove()
    this.#stopListening?.()
  }
}

/** All pending calls of one `Raft`. */
export class PendingCalls {
  readonly #clock: Clock
  readonly #defaultTimeoutMs: number
  readonly #tracked = new Link()
  readonly #onStart: () => void
  /** Set once closed. Later calls fail immediately with this error. */
  #closeError: Error | undefined

  /**
   * `onStart` is called for each new call, so that idle ticks stop being skipped: deadlines are
   * only checked on a tick.
   */
  constructor(clock: Clock, defaultTimeoutMs: number, onStart = (): void => {}) {
    this.#onStart = onStart
    this.#clock = clock
    this.#defaultTimeoutMs = defaultTimeoutMs
  }

  get isEmpty(): boolean {
    return this.#tracked.next === this.#tracked
  }

  /** Starts a call. `timeoutMessage` is the message for its TIMED_OUT error. */
  start<T>(options: CallOptions, timeoutMessage: string): PendingCall<T> {
    const { signal, timeoutMs = this.#defaultTimeoutMs } = options
    const call = new Call<T>(this.#tracked, this.#clock.monotonicMs() + timeoutMs, timeoutMessage)
    this.#onStart()
    if (this.#closeError !== undefined) call.reject(this.#closeError)
    else if (signal !== undefined) call.rejectOnAbort(signal)
    return call
  }

  /** Tracks `work` as a call, with no timeout by default. The work continues if the call fails. */
  run<T>(name: string, work: () => Promise<T>, options: CallOptions = {}): Promise<T> {
    const { signal, timeoutMs = Number.POSITIVE_INFINITY } = options
    const message = `${name}: timed out; it continues in the background`
    const call = this.start<T>({ signal, timeoutMs }, message)
    const settle = async (): Promise<void> => call.resolve(await work())
    settle().catch((error: Error) => call.reject(error))
    return call.promise
  }

  /** Rejects overdue calls. Must be called on every tick. */
  sweep(): void {
    const nowMs = this.#clock.monotonicMs()
    for (const tracked of this.#list()) {
      if (tracked.deadlineMs <= nowMs)
        tracked.reject(new RaftError('TIMED_OUT', tracked.timeoutMessage))
    }
  }

  /** Rejects all current and future calls. */
  close(error: Error): void {
    this.#closeError ??= error
    for (const tracked of this.#list()) tracked.reject(error)
  }

  #list(): readonly Call<unknown>[] {
    const calls: Call<unknown>[] = []
    for (let link = this.#tracked.next; link instanceof Call; link = link.next) calls.push(link)
    return calls
  }
}

/** Converts a signal's abort reason to a `RaftError`. */
export function abortError(signal: AbortSignal | undefined): RaftError {
  const reason: unknown = signal?.reason
  if (isRaftError(reason)) return reason
  return new RaftError('ABORTED', 'raft: the call was aborted', { cause: reason })
}
