/**
 * Receives snapshots, one at a time. A new transfer cancels the one in progress, because the
 * earlier sender has either given up or lost leadership. A partial snapshot stays in the store when
 * its transfer breaks, and the next transfer of the same snapshot (same position, members, size and
 * SHA-256) resumes from there, even from a different sender.
 */
import type { Clock } from '../../base/clock.ts'
import { RaftError } from '../../base/errors.ts'
import type { PartialSink, SnapshotStore } from '../../storage/interfaces.ts'
import { isSameSnapshot } from '../../storage/snapshot-generations.ts'
import type { SnapshotTransfer } from '../interfaces.ts'
import { decodeChunks } from './snapshot-chunks.ts'
import { STALL_TIMEOUT_MS } from './snapshot-sender.ts'
import { StallDetector } from '../log/stall-detector.ts'

interface ReceiverComponents {
  readonly clock: Clock
  readonly snapshotStore: SnapshotStore
}

interface IncomingTransfer {
  readonly abort: AbortController
  readonly finished: Promise<unknown>
}

export class SnapshotReceiver {
  readonly #components: ReceiverComponents
  #running: IncomingTransfer | undefined
  #stopped = false

  constructor(components: ReceiverComponents) {
    this.#components = components
  }

  /** Stores an incoming snapshot. @throws UNAVAILABLE, or any error from the store */
  async receive(transfer: SnapshotTransfer): Promise<void> {
    while (this.#running !== undefined) {
      await this.#cancel(
        this.#running,
        new RaftError('UNAVAILABLE', 'the snapshot was superseded by another transfer'),
      )
    }
    if (this.#stopped) throw new RaftError('SHUTTING_DOWN', 'raft: shutting down')
    const abort = new AbortController()
    const work = this.#store(transfer, abort.signal)
    const running = { abort, finished: Promise.allSettled([work]) }
    this.#running = running
    await work.finally(() => {
      if (this.#running === running) this.#running = undefined
    })
  }

  /** Aborts the transfer in progress. */
  async stop(): Promise<void> {
    this.#stopped = true
    if (this.#running === undefined) return
    await this.#cancel(this.#running, new RaftError('SHUTTING_DOWN', 'raft: shutting down'))
  }

  async #cancel({ abort, finished }: IncomingTransfer, reason: RaftError): Promise<void> {
    abort.abort(reason)
    await finished
  }

  async #store(transfer: SnapshotTransfer, signal: AbortSignal): Promise<void> {
    const { snapshotStore } = this.#components
    const { metadata, membership, sizeBytes, digest } = transfer
    const identity = { metadata, membership, sizeBytes, digest }
    const all = await snapshotStore.list()
    if (all.some((stored) => isSameSnapshot(stored, identity))) return
    const sink = await snapshotStore.resume(identity)
    try {
      if (sink.offset < sizeBytes) await this.#receiveContent(sink, transfer, signal)
      await sink.commit()
    } finally {
      await sink.suspend()
    }
  }

  async #receiveContent(
    sink: PartialSink,
    transfer: SnapshotTransfer,
    signal: AbortSignal,
  ): Promise<void> {
    const stallDetector = new StallDetector(this.#components.clock, signal, {
      timeoutMs: STALL_TIMEOUT_MS,
      createError: () => new RaftError('TIMED_OUT', 'the snapshot transfer has stalled'),
    })
    const { sizeBytes } = transfer
    const { offset } = sink
    const content = decodeChunks(transfer.read(offset), { offset, end: sizeBytes })
    try {
      for (;;) {
        const step = await stallDetector.race(content.next())
        if (step.done === true) break
        stallDetector.recordProgress()
        await sink.write(step.value)
      }
    } finally {
      stallDetector.stop()
      // Do not await this: the stream may be blocked until the transport learns of the failure.
      content.return(undefined).catch(() => {})
    }
    if (sink.offset < sizeBytes) {
      const message = `snapshot: received only ${sink.offset} of ${sizeBytes} bytes`
      throw new RaftError('UNAVAILABLE', message)
    }
  }
}
