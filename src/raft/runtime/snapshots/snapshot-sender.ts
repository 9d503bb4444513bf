/**
 * Sends one snapshot to one member, retrying from the offset that the receiver reports. The
 * snapshot is pinned until the last attempt ends, so that a busy leader's newer snapshots do not
 * restart the transfer (NuRaft 118; the `snapshot-race` bug family). The transfer ends when it
 * completes, is no longer needed, or has made no progress for `RESUME_WINDOW_MS`. A single attempt
 * ends after `STALL_TIMEOUT_MS` without progress.
 */
import { delay, type Clock } from '../../base/clock.ts'
import { RaftError, errorText } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { SnapshotRequest } from '../../core/message.ts'
import type { SnapshotStore, StoredSnapshot } from '../../storage/interfaces.ts'
import type { ServerId, SnapshotTransfer, Transport } from '../interfaces.ts'
import { contentBytes, encodeChunks } from './snapshot-chunks.ts'
import { StallDetector } from '../log/stall-detector.ts'

/** How long a transfer is retried without progress before its snapshot is unpinned. */
export const RESUME_WINDOW_MS = 60_000
/** An attempt is aborted after this long without progress. */
export const STALL_TIMEOUT_MS = 30_000
/** Delay before the next attempt. It doubles each time, and resets after progress. */
const RETRY_MIN_MS = 100
export const RETRY_MAX_MS = 5_000

export interface TransferProgress {
  /** Bytes sent in all attempts, whether or not they arrived. */
  readonly sentBytes: number
  /** The offset that the receiver is believed to have reached. */
  readonly offset: number
  readonly sizeBytes: number
  readonly attempts: number
}

interface SenderComponents {
  readonly clock: Clock
  readonly snapshotStore: SnapshotStore
  readonly transport: Transport
  readonly log: Logger
}

/** The snapshot to send, its receiver, and callbacks. */
interface SenderSettings {
  readonly to: ServerId
  readonly message: SnapshotRequest
  readonly stored: StoredSnapshot
  readonly signal: AbortSignal
  /** Reports whether the receiver still needs this snapshot from this member. */
  readonly isNeeded: () => boolean
  readonly onProgress: (phase: 'started' | 'resumed' | 'moved', progress: TransferProgress) => void
}

/** Sends one snapshot. */
export class SnapshotSender {
  readonly #components: SenderComponents
  readonly #settings: SenderSettings
  #sentBytes = 0
  #offset = 0
  #attempts = 0
  #lastProgressMs: number
  #retryMs = RETRY_MIN_MS
  /** Set if the local snapshot cannot be read, in which case retrying is pointless. */
  #isUnreadable = false

  constructor(components: SenderComponents, settings: SenderSettings) {
    this.#components = components
    this.#settings = settings
    this.#lastProgressMs = components.clock.monotonicMs()
  }

  get progress(): TransferProgress {
    const { sizeBytes } = this.#settings.stored
    return {
      sentBytes: this.#sentBytes,
      offset: this.#offset,
      sizeBytes,
      attempts: this.#attempts,
    }
  }

  /** Resolves when the receiver has stored the snapshot. @throws the last attempt's error */
  async run(): Promise<void> {
    const { snapshotStore, clock, log } = this.#components
    const { stored, signal, to, isNeeded } = this.#settings
    const pin = snapshotStore.pin(stored.id)
    try {
      while (!(await this.#trySend())) {
        log.info({ peer: to, ...this.progress }, 'snapshot transfer was interrupted, will resume')
        await delay(clock, this.#retryMs, signal)
        this.#retryMs = Math.min(2 * this.#retryMs, RETRY_MAX_MS)
        if (!isNeeded()) throw new RaftError('ABORTED', 'the snapshot is no longer needed')
      }
    } finally {
      await pin.release()
    }
  }

  /** Makes one attempt. Returns false if it failed and should be retried. */
  async #trySend(): Promise<boolean> {
    const { clock } = this.#components
    const { signal, to } = this.#settings
    const stallDetector = new StallDetector(clock, signal, {
      timeoutMs: STALL_TIMEOUT_MS,
      createError: () =>
        new RaftError('TIMED_OUT', `the snapshot transfer to server ${to} has stalled`),
    })
    this.#attempts += 1
    try {
      await stallDetector.race(this.#attempt(stallDetector))
      return true
    } catch (error) {
      if (!this.#mayTryAgain()) throw error
      this.#components.log.debug({ peer: to, err: errorText(error) }, 'snapshot attempt failed')
      return false
    } finally {
      stallDetector.stop()
    }
  }

  #attempt(stallDetector: StallDetector): Promise<void> {
    const { message, stored, to } = this.#settings
    const { metadata, membership, sizeBytes, digest } = stored
    const read = (offset: number): AsyncIterable<Uint8Array> =>
      this.#streamContent(offset, stallDetector)
    const transfer: SnapshotTransfer = { message, metadata, membership, sizeBytes, digest, read }
    return this.#components.transport.sendSnapshot(to, transfer, { signal: stallDetector.signal })
  }

  #mayTryAgain(): boolean {
    const { signal, isNeeded } = this.#settings
    const stalledMs = this.#components.clock.monotonicMs() - this.#lastProgressMs
    const shouldGiveUp = this.#isUnreadable || signal.aborted || stalledMs >= RESUME_WINDOW_MS
    return !shouldGiveUp && isNeeded()
  }

  async *#streamContent(offset: number, stallDetector: StallDetector): AsyncGenerator<Uint8Array> {
    const { stored, onProgress } = this.#settings
    if (offset > stored.sizeBytes) {
      throw new RaftError('INVALID_ARGUMENT', `snapshot: offset ${offset} is beyond its end`)
    }
    this.#offset = offset
    onProgress(this.#attempts > 1 || offset > 0 ? 'resumed' : 'started', this.progress)
    for await (const chunk of encodeChunks(this.#read(offset), offset)) {
      if (stallDetector.signal.aborted) return
      stallDetector.recordProgress()
      this.#lastProgressMs = this.#components.clock.monotonicMs()
      this.#retryMs = RETRY_MIN_MS
      this.#sentBytes += contentBytes(chunk)
      this.#offset += contentBytes(chunk)
      onProgress('moved', this.progress)
      yield chunk
    }
  }

  async *#read(offset: number): AsyncGenerator<Uint8Array> {
    try {
      yield* this.#components.snapshotStore.read(this.#settings.stored.id, offset)
    } catch (error) {
      this.#isUnreadable = true
      throw error
    }
  }
}
