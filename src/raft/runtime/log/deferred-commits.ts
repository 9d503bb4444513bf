/**
 * Briefly delays appends that have no entries. An empty append only advances a follower's commit
 * index or probes the follower. An append with new entries usually follows immediately and carries
 * the same information, so the empty append and its response can be skipped. When clients write one
 * at a time, empty appends and their responses make up half of all traffic.
 *
 * This is safe because, to Raft, it looks like a delayed or lost message. A message is only dropped
 * if the next one supersedes it: same term, no lower commit index, and entries that start no
 * earlier. Each message is held for its own `DEFER_MS` (to within the timer's resolution of half a
 * millisecond). Flushing it on an earlier message's timer would still send an empty append every
 * few writes under closed-loop load.
 */
import type { Clock, Timer } from '../../base/clock.ts'
import type { PeerId } from '../../core/log/entry.ts'
import type { AppendRequest, Message } from '../../core/message.ts'

/** How long an empty append is held in case an append with entries supersedes it. */
const DEFER_MS = 2
/** Timer resolution. A message that is due within this time is sent now. */
const TIMER_STEP_MS = 0.5

interface DeferredAppend {
  readonly message: AppendRequest
  /** Monotonic time since which the peer's update has been held. */
  readonly sinceMs: number
}

/** Holds back at most one empty append per peer. */
export class DeferredCommits {
  readonly #clock: Clock
  readonly #send: (to: PeerId, messages: readonly Message[]) => void
  readonly #deferred = new Map<PeerId, DeferredAppend>()
  #timer: Timer | undefined

  constructor(clock: Clock, send: (to: PeerId, messages: readonly Message[]) => void) {
    this.#clock = clock
    this.#send = send
  }

  /** Sends `messages` to one peer, or holds them back if they are a single empty append. */
  send(to: PeerId, messages: readonly Message[]): void {
    const existing = this.#deferred.get(to)
    const deferred = existing?.message
    const [first] = messages
    const isEmptyAppend =
      messages.length === 1 && first?.type === 'app' && first.entries.length === 0
    if (isEmptyAppend && (deferred === undefined || supersedes(first, deferred))) {
      const sinceMs = existing?.sinceMs ?? this.#clock.monotonicMs()
      this.#deferred.set(to, { message: first, sinceMs })
      this.#arm(DEFER_MS)
      return
    }
    this.#deferred.delete(to)
    const isSuperseded =
      deferred === undefined ||
      messages.some((message) => message.type === 'app' && supersedes(message, deferred))
    this.#send(to, isSuperseded ? messages : [deferred, ...messages])
  }

  /** Discards the held messages on shutdown. */
  stop(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    this.#deferred.clear()
  }

  #arm(delayMs: number): void {
    this.#timer ??= this.#clock.after(delayMs, () => this.#flush())
  }

  #flush(): void {
    this.#timer = undefined
    const now = this.#clock.monotonicMs()
    let nextDueMs = Number.POSITIVE_INFINITY
    for (const [to, { message, sinceMs }] of this.#deferred) {
      const remainingMs = sinceMs + DEFER_MS - now
      if (remainingMs > TIMER_STEP_MS) {
        nextDueMs = Math.min(nextDueMs, remainingMs)
        continue
      }
      this.#deferred.delete(to)
      this.#send(to, [message])
    }
    if (this.#deferred.size > 0) this.#arm(nextDueMs)
  }
}

/** Reports whether `next` carries all the information in `deferred`. */
function supersedes(next: AppendRequest, deferred: AppendRequest): boolean {
  return (
    next.term === deferred.term && next.commit >= deferred.commit && next.index >= deferred.index
  )
}
