/**
 * Local reads with bounded staleness (`consistency: 'bounded'`). A read is served if the local
 * state is known to be fresh enough (`freshness.ts`), and rejected otherwise.
 */
import { RaftError } from '../../base/errors.ts'
import type { Clock } from '../../base/clock.ts'
import type { Index } from '../../core/log/entry.ts'
import type { Driver } from '../driver.ts'
import type { CallOptions } from './pending-calls.ts'

interface BoundedReader {
  readonly clock: Clock
  readonly driver: Pick<
    Driver<unknown>,
    'reads' | 'schedule' | 'holdsLease' | 'appliedIndex' | 'ticker'
  > & {
    readonly core: { readonly commitIndex: Index }
  }
  /** Requests a new read index and resolves once the log has been applied up to that index. */
  refresh(options: CallOptions): Promise<void>
}

/** The staleness bound, and how long to wait for it to be met. By default there is no wait. */
interface BoundedReadOptions extends CallOptions {
  readonly maxStalenessMs: number | undefined
}

/**
 * Calls `read` as soon as the state is known to include every write that was acknowledged more than
 * `maxStalenessMs` ago.
 * @throws UNAVAILABLE if freshness is unconfirmed and there is no `timeoutMs`
 * @throws INVALID_ARGUMENT, TIMED_OUT, ABORTED, SHUTTING_DOWN
 */
export async function boundedRead<T>(
  reader: BoundedReader,
  read: () => T,
  options: BoundedReadOptions,
): Promise<T> {
  const { maxStalenessMs: boundMs = 0, signal, timeoutMs } = options
  if (!(boundMs > 0)) {
    throw new RaftError('INVALID_ARGUMENT', 'raft read: maxStalenessMs must be a positive number')
  }
  const { clock, driver } = reader
  driver.reads.freshness.requireBound(boundMs)
  driver.ticker.reschedule()
  const deadlineMs = clock.monotonicMs() + (timeoutMs ?? 0)
  while (!isFresh(driver, boundMs)) {
    const remainingMs = deadlineMs - clock.monotonicMs()
    if (remainingMs <= 0) throw staleReadError(reader, timeoutMs)
    await reader.refresh({ signal, timeoutMs: remainingMs })
  }
  return read()
}

function isFresh(driver: BoundedReader['driver'], boundMs: number): boolean {
  const { appliedIndex, reads, core } = driver
  if (reads.freshness.ageMs(appliedIndex) <= boundMs) return true
  return driver.holdsLease() && appliedIndex >= core.commitIndex
}

/** Builds the error for a stale read, and requests a read index so that a retry can succeed. */
function staleReadError({ driver }: BoundedReader, timeoutMs: number | undefined): RaftError {
  driver.reads.renew()
  driver.schedule()
  const code = timeoutMs === undefined ? 'UNAVAILABLE' : 'TIMED_OUT'
  return new RaftError(code, 'raft read: cannot confirm that the state is fresh enough')
}
