/**
 * Streams of observations about a member. Each observer has its own bounded queue. A slow observer
 * loses the oldest observations, which are counted, and never slows the member down. Source:
 * hashicorp/raft `observer.go`, which drops the newest instead.
 */
import type { RaftError } from '../../base/errors.ts'
import type { Index, Term } from '../../core/log/entry.ts'
import type { Role } from '../../core/ready.ts'
import type { Configuration, Server, ServerId } from '../interfaces.ts'

/** A phase of staging. After `abandoned`, a server that was added as a learner remains one. */
export type StagingPhase = 'started' | 'caughtUpRound' | 'promoted' | 'abandoned'

/**
 * A phase of a snapshot transfer. `resumed` means a retry or a start from a non-zero offset, and
 * `moved` is a progress update.
 */
export type TransferPhase = 'started' | 'resumed' | 'moved' | 'finished' | 'failed'

/** An event reported by `Raft.observe`. */
export type Observation =
  | { readonly type: 'leader'; readonly leader: ServerId | undefined; readonly term: Term }
  | { readonly type: 'role'; readonly role: Role; readonly term: Term }
  | { readonly type: 'configuration'; readonly configuration: Configuration }
  /** A server joined or left the cluster. Follows the `configuration` observation. */
  | { readonly type: 'peerAdded' | 'peerRemoved'; readonly peer: Server }
  /** The leader has not heard from `peer` for an election timeout. `lastContactMs` is monotonic. */
  | {
      readonly type: 'failedHeartbeat'
      readonly peer: ServerId
      readonly lastContactMs: number
    }
  | { readonly type: 'resumedHeartbeat'; readonly peer: ServerId }
  | {
      readonly type: 'snapshotTaken' | 'snapshotInstalled'
      readonly index: Index
      readonly term: Term
      readonly sizeBytes: number
    }
  /**
   * This leader is sending a snapshot to `peer`. The `moved` phase is a progress update, reported
   * about once a second.
   */
  | {
      readonly type: 'snapshotTransfer'
      readonly peer: ServerId
      readonly index: Index
      readonly term: Term
      readonly phase: TransferPhase
      /** Bytes sent in all attempts, of which `newBytes` were sent since the last observation. */
      readonly sentBytes: number
      readonly newBytes: number
      /** The offset that the transfer has reached. */
      readonly offset: number
      readonly sizeBytes: number
      readonly attempts: number
    }
  | {
      readonly type: 'staging'
      readonly id: ServerId
      readonly phase: StagingPhase
      /** Number of completed catch-up rounds. */
      readonly rounds: number
      /** Number of entries that the server is missing; `undefined` until the leader knows. */
      readonly behind: number | undefined
      /** The reason why staging was abandoned. */
      readonly error?: RaftError
    }
  /** The state was replaced by `Raft.restore`. */
  | { readonly type: 'restored'; readonly index: Index; readonly sizeBytes: number }
  | { readonly type: 'fatal'; readonly error: RaftError }

export type ObservationType = Observation['type']

/** Selects observations by a list of types or a predicate. By default, all are selected. */
export type ObservationFilter = readonly ObservationType[] | ((observation: Observation) => boolean)

/** Options of `Raft.observe`. */
export interface ObserveOptions {
  /** Ends the stream. */
  readonly signal?: AbortSignal
  /** Maximum unread observations. Defaults to {@link OBSERVATIONS_MAX}. */
  readonly limit?: number
}

/**
 * Default limit on an observer's unread observations. When it is exceeded, the oldest are dropped.
 */
export const OBSERVATIONS_MAX = 256

/**
 * One observer's stream. It buffers observations from the moment it is created, and can be consumed
 * once with `for await`. It ends when its signal aborts, the loop exits or the member stops.
 */
export class ObservationStream implements AsyncIterable<Observation> {
  readonly #limit: number
  readonly #release: (stream: ObservationStream) => void
  readonly #signal: AbortSignal | undefined
  readonly #queue: Observation[] = []
  readonly #onAbort = (): void => this.close()
  #wake: (() => void) | undefined
  #closed = false
  #dropped = 0

  constructor(options: ObserveOptions, release: (stream: ObservationStream) => void) {
    this.#limit = Math.max(1, options.limit ?? OBSERVATIONS_MAX)
    this.#release = release
    this.#signal = options.signal
    if (options.signal?.aborted === true) this.close()
    else options.signal?.addEventListener('abort', this.#onAbort, { once: true })
  }

  /** Number of observations dropped because they were not read in time. */
  get dropped(): number {
    return this.#dropped
  }

  push(observation: Observation): void {
    if (this.#closed) return
    if (this.#queue.length >= this.#limit) {
      this.#queue.shift()
      this.#dropped += 1
    }
    this.#queue.push(observation)
    this.#wake?.()
  }

  /** Ends the stream. Buffered observations can still be read. */
  close(): void {
    if (this.#closed) return
    this.#closed = true
    this.#signal?.removeEventListener('abort', this.#onAbort)
    this.#release(this)
    this.#wake?.()
  }

  /** @yields each observation, in order */
  async *[Symbol.asyncIterator](): AsyncGenerator<Observation> {
    try {
      for (;;) {
        const next = this.#queue.shift()
        if (next !== undefined) yield next
        else if (this.#closed) return
        else await this.#nextChange()
      }
    } finally {
      this.close()
    }
  }

  #nextChange(): Promise<void> {
    const woken = Promise.withResolvers<void>()
    this.#wake = woken.resolve
    return woken.promise
  }
}

/** All observers of one member. */
export class Observers {
  readonly #streams = new Map<ObservationStream, (observation: Observation) => boolean>()
  #closed = false

  /** Adds an observer. After `close`, the returned stream has already ended. */
  add(filter: ObservationFilter | undefined, options: ObserveOptions): ObservationStream {
    const stream = new ObservationStream(options, (item) => this.#streams.delete(item))
    if (this.#closed) stream.close()
    else if (options.signal?.aborted !== true) this.#streams.set(stream, toPredicate(filter))
    return stream
  }

  notify(observation: Observation): void {
    for (const [stream, accepts] of this.#streams)
      if (accepts(observation)) stream.push(observation)
  }

  /** Ends all streams when the member stops. */
  close(): void {
    this.#closed = true
    for (const stream of this.#streams.keys()) stream.close()
  }
}

function toPredicate(filter: ObservationFilter | undefined): (item: Observation) => boolean {
  if (filter === undefined) return () => true
  return typeof filter === 'function' ? filter : ({ type }) => filter.includes(type)
}
