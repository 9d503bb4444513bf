/**
 * Snapshot transfers between members. The core requests one with a `snap` message, the content goes
 * over a transport stream (`snapshot-sender.ts`, `snapshot-receiver.ts`), and the outcome is
 * reported back to the core. The receiver stores the snapshot durably before its core sees the
 * message, so installing it does not depend on the network. During a transfer, the snapshot is
 * pinned and the log after it is retained.
 */
import { RaftError, errorText } from '../../base/errors.ts'
import type { Clock } from '../../base/clock.ts'
import type { Logger } from '../../base/log.ts'
import type { Index, PeerId, SnapshotMetadata } from '../../core/log/entry.ts'
import type { SnapshotRequest } from '../../core/message.ts'
import type { SnapshotStore, StoredSnapshot } from '../../storage/interfaces.ts'
import type { CoreStatus } from '../../core/status.ts'
import { LogHolds } from '../log/log-holds.ts'
import type { Observation } from '../observability/observations.ts'
import type { ServerId, SnapshotTransfer, Transport } from '../interfaces.ts'
import { SnapshotReceiver } from './snapshot-receiver.ts'
import { SnapshotSender } from './snapshot-sender.ts'
import { TransferReporter } from './transfer-progress.ts'

interface TransferComponents {
  readonly clock: Clock
  readonly snapshotStore: SnapshotStore
  readonly transport: Transport
  readonly log: Logger
}

interface TransferHooks {
  readonly status: () => CoreStatus
  /** Called when the transfer to `peer` has ended. */
  readonly onEnd: (peer: PeerId, ok: boolean) => void
  readonly emit: (observation: Observation) => void
}

/** Sends and receives snapshots. */
export class SnapshotTransfers {
  readonly #components: TransferComponents
  readonly #hooks: TransferHooks
  readonly #receiver: SnapshotReceiver
  /** Peers with a transfer in progress. */
  readonly #sending = new Set<PeerId>()
  readonly #holds: LogHolds
  readonly #running = new Set<Promise<void>>()
  readonly #abort = new AbortController()

  constructor(components: TransferComponents, hooks: TransferHooks) {
    this.#components = components
    this.#hooks = hooks
    this.#receiver = new SnapshotReceiver(components)
    this.#holds = new LogHolds(components.clock)
  }

  /** Returns the lowest log index that a receiver still needs, or `undefined` if there is none. */
  heldIndex(trailing: number): Index | undefined {
    return this.#holds.lowest(this.#hooks.status(), trailing)
  }

  /** Starts a transfer, unless one to the same member is already running. */
  send(to: ServerId, message: SnapshotRequest): void {
    const peer = message.to
    if (this.#abort.signal.aborted || this.#sending.has(peer)) return
    const { metadata } = message.snapshot
    this.#sending.add(peer)
    this.#holds.begin(peer, metadata.index)
    const transfer = this.#send(to, message).then(
      () => this.#onTransferEnded(peer, true),
      (error: unknown) => {
        const fields = { peer: to, index: metadata.index, err: errorText(error) }
        this.#components.log.warn(fields, 'snapshot transfer failed')
        this.#onTransferEnded(peer, false)
      },
    )
    this.#running.add(transfer)
    void transfer.finally(() => this.#running.delete(transfer))
  }

  /** Stores an incoming snapshot. @throws UNAVAILABLE, or any error from the store */
  receive(transfer: SnapshotTransfer): Promise<void> {
    return this.#receiver.receive(transfer)
  }

  /** Aborts all transfers. */
  async stop(): Promise<void> {
    this.#abort.abort(new RaftError('SHUTTING_DOWN', 'raft: shutting down'))
    await Promise.allSettled([...this.#running, this.#receiver.stop()])
  }

  async #send(to: ServerId, message: SnapshotRequest): Promise<void> {
    const stored = await this.find(message.snapshot.metadata)
    const { clock } = this.#components
    const reporter = new TransferReporter(clock, { peer: to, stored }, this.#hooks.emit)
    const sender = new SnapshotSender(this.#components, {
      to,
      message,
      stored,
      signal: this.#abort.signal,
      isNeeded: () => this.#isNeeded(message),
      onProgress: (phase, progress) => reporter.onProgress(phase, progress),
    })
    try {
      await sender.run()
      reporter.report('finished', sender.progress)
    } catch (error) {
      reporter.report('failed', sender.progress)
      throw error
    }
  }

  /**
   * Reports whether this member is still the leader in the message's term, and is still waiting for
   * the receiver to accept this snapshot.
   */
  #isNeeded({ to, term, snapshot }: SnapshotRequest): boolean {
    const { hard, progress } = this.#hooks.status()
    const pendingIndex = progress.get(to)?.pendingSnapshot
    return hard.term === term && pendingIndex === snapshot.metadata.index
  }

  /** Returns the stored snapshot at a position. @throws NOT_FOUND */
  async find({ index, term }: SnapshotMetadata): Promise<StoredSnapshot> {
    const all = await this.#components.snapshotStore.list()
    const stored = all.find(({ metadata }) => metadata.index === index && metadata.term === term)
    if (stored !== undefined) return stored
    throw new RaftError('NOT_FOUND', `snapshot ${term}-${index} no longer exists`)
  }

  #onTransferEnded(peer: PeerId, ok: boolean): void {
    this.#sending.delete(peer)
    if (ok) this.#holds.transferred(peer)
    else this.#holds.release(peer)
    if (!this.#abort.signal.aborted) this.#hooks.onEnd(peer, ok)
  }
}
