/** Reports the progress of a snapshot transfer as rate-limited observations. */
import type { Clock } from '../../base/clock.ts'
import type { StoredSnapshot } from '../../storage/interfaces.ts'
import type { Observation, TransferPhase } from '../observability/observations.ts'
import type { ServerId } from '../interfaces.ts'
import type { TransferProgress } from './snapshot-sender.ts'

/** Minimum interval between progress (`moved`) observations. */
const REPORT_INTERVAL_MS = 1_000

export class TransferReporter {
  readonly #clock: Clock
  readonly #transfer: { readonly peer: ServerId; readonly stored: StoredSnapshot }
  readonly #emit: (observation: Observation) => void
  #reportedMs: number
  /** Bytes covered by earlier observations. */
  #reportedBytes = 0

  constructor(
    clock: Clock,
    transfer: { readonly peer: ServerId; readonly stored: StoredSnapshot },
    emit: (observation: Observation) => void,
  ) {
    this.#clock = clock
    this.#transfer = transfer
    this.#emit = emit
    this.#reportedMs = clock.monotonicMs()
  }

  onProgress(phase: 'started' | 'resumed' | 'moved', progress: TransferProgress): void {
    const nowMs = this.#clock.monotonicMs()
    if (phase === 'moved' && nowMs - this.#reportedMs < REPORT_INTERVAL_MS) return
    this.#reportedMs = nowMs
    this.report(phase, progress)
  }

  /** Emits an observation, regardless of the rate limit. */
  report(phase: TransferPhase, { sentBytes, offset, sizeBytes, attempts }: TransferProgress): void {
    const { peer, stored } = this.#transfer
    const { index, term } = stored.metadata
    const newBytes = sentBytes - this.#reportedBytes
    this.#reportedBytes = sentBytes
    const stats = { sentBytes, newBytes, offset, sizeBytes, attempts }
    this.#emit({ type: 'snapshotTransfer', peer, index, term, phase, ...stats })
  }
}
