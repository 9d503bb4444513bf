/**
 * Briefly delays the appends that no commit is waiting for, so that fewer are sent:
 * - An empty append only advances a follower's commit index or probes the follower. An append with
 *   new entries usually follows immediately and carries the same information, so the empty append
 *   and its response can be skipped. Each is held for its own `COMMIT_DELAY_MS`. Flushing it on an
 *   earlier message's timer would still send one every few writes under closed-loop load.
 * - Only the fastest quorum needs each entry immediately. In a burst, every other member gets one
 *   batch per `BATCH_INTERVAL_MS`, which saves it most of its disk writes. A batch is sent earlier
 *   once it is committed and nothing has followed for `COMMIT_DELAY_MS`, since a client of that
 *   member may be waiting for it. If a member of the quorum stalls, another overtakes it with the
 *   next batch.
 *
 * This is safe because, to Raft, it looks like delayed or lost messages. A member's messages stay
 * in order, and only an empty append is ever dropped, if the next append supersedes it: same term,
 * no lower commit index, and entries that start no earlier.
 */
import type { Clock, Timer } from '../../base/clock.ts'
import type { PeerId } from '../../core/log/entry.ts'
import type { AppendRequest, Message } from '../../core/message.ts'
import { dataBytes } from '../../core/roles/replication.ts'

/** How long an empty append is held in case an append with entries supersedes it. */
const COMMIT_DELAY_MS = 2
/** The longest time for which entries are held, and so the cost of a stall in the quorum. */
const BATCH_INTERVAL_MS = 10
/** A batch of this size is sent immediately, because a larger one would save nothing more. */
const BATCH_BYTES_MAX = 256 * 1024
/** Timer resolution. A message that is due within this time is sent now. */
const TIMER_STEP_MS = 0.5

type Send = (to: PeerId, messages: readonly Message[]) => void

/** The messages that are held for one member. */
interface Backlog {
  messages: Message[]
  entryCount: number
  sizeBytes: number
  /** Monotonic time at which `messages` are sent. Infinite while there are none. */
  dueMs: number
  /** Monotonic time from which the next batch may be sent. */
  nextBatchMs: number
}

/** Holds appends back, per peer. */
export class DeferredAppends {
  readonly #clock: Clock
  readonly #send: Send
  /** The timer removes the items that no longer hold or delay anything. */
  readonly #backlogs = new Map<PeerId, Backlog>()
  #timer: Timer | undefined
  #timerDueMs = Number.POSITIVE_INFINITY

  constructor(clock: Clock, send: Send) {
    this.#clock = clock
    this.#send = send
  }

  /** Sends `messages` to one peer, or holds them back. Entries are not held if `isUrgent`. */
  send(to: PeerId, messages: readonly Message[], isUrgent: boolean): void {
    const canAllWait = messages.every(canWait)
    if (!canAllWait && !this.#backlogs.has(to)) {
      this.#send(to, messages)
      return
    }
    const backlog = this.#backlogOf(to)
    for (const message of messages) addMessage(backlog, message)
    const nowMs = this.#clock.monotonicMs()
    backlog.dueMs = canAllWait ? dueTime(backlog, isUrgent, nowMs) : nowMs
    if (backlog.dueMs <= nowMs + TIMER_STEP_MS) this.#release(to, backlog, nowMs)
    else this.#arm(backlog.dueMs, nowMs)
  }

  /** Discards the held messages on shutdown. */
  stop(): void {
    this.#timer?.cancel()
    this.#backlogs.clear()
  }

  #backlogOf(to: PeerId): Backlog {
    let backlog = this.#backlogs.get(to)
    if (backlog === undefined) {
      const [dueMs, nextBatchMs] = [Number.POSITIVE_INFINITY, Number.NEGATIVE_INFINITY]
      backlog = { messages: [], entryCount: 0, sizeBytes: 0, dueMs, nextBatchMs }
      this.#backlogs.set(to, backlog)
    }
    return backlog
  }

  #release(to: PeerId, backlog: Backlog, nowMs: number): void {
    const { messages } = backlog
    if (backlog.entryCount > 0) backlog.nextBatchMs = nowMs + BATCH_INTERVAL_MS
    backlog.messages = []
    backlog.entryCount = 0
    backlog.sizeBytes = 0
    backlog.dueMs = Number.POSITIVE_INFINITY
    this.#send(to, messages)
  }

  #arm(dueMs: number, nowMs: number): void {
    if (dueMs >= this.#timerDueMs - TIMER_STEP_MS) return
    this.#timer?.cancel()
    this.#timerDueMs = dueMs
    this.#timer = this.#clock.after(dueMs - nowMs, () => this.#onTimer())
  }

  #onTimer(): void {
    this.#timer = undefined
    this.#timerDueMs = Number.POSITIVE_INFINITY
    const nowMs = this.#clock.monotonicMs()
    let nextDueMs = Number.POSITIVE_INFINITY
    for (const [to, backlog] of this.#backlogs) {
      if (backlog.dueMs <= nowMs + TIMER_STEP_MS) this.#release(to, backlog, nowMs)
      if (backlog.messages.length === 0 && backlog.nextBatchMs <= nowMs) this.#backlogs.delete(to)
      nextDueMs = Math.min(nextDueMs, backlog.dueMs)
    }
    this.#arm(nextDueMs, nowMs)
  }
}

/**
 * A membership change is never held, because a removed member learns of its removal only if it has
 * acknowledged the entry (`removal-notice.ts`).
 */
function canWait(message: Message): boolean {
  return message.type === 'app' && message.entries.every(({ type }) => type === 'normal')
}

function dueTime(backlog: Backlog, isUrgent: boolean, nowMs: number): number {
  const { entryCount, sizeBytes, messages, nextBatchMs } = backlog
  if (entryCount > 0 && (isUrgent || sizeBytes >= BATCH_BYTES_MAX)) return nowMs
  const last = messages.at(-1)
  const endsWithEntries = last?.type === 'app' && last.entries.length > 0
  return endsWithEntries ? nextBatchMs : Math.min(backlog.dueMs, nowMs + COMMIT_DELAY_MS)
}

function addMessage(backlog: Backlog, message: Message): void {
  if (message.type === 'app') {
    const last = backlog.messages.at(-1)
    if (last?.type === 'app' && supersedes(message, last)) backlog.messages.pop()
    backlog.entryCount += message.entries.length
    backlog.sizeBytes += dataBytes(message.entries)
  }
  backlog.messages.push(message)
}

/** Reports whether `next` carries all the information in `held`. */
function supersedes(next: AppendRequest, held: AppendRequest): boolean {
  const isLater = next.commit >= held.commit && next.index >= held.index
  return held.entries.length === 0 && next.term === held.term && isLater
}
