/**
 * The timetable of a partition contract. All times count from the moment before the node sent the
 * last request that was granted.
 *
 * ```
 *   single   0 ── renew ── retry … ── stop signal ── SIGKILL ── margin ── duration
 *   stop     0 ── renew ── retry … ── duration: stop signal ── grace period ── SIGKILL
 * ```
 */
import type { PartitionContract } from '../../store/specs/partition-contract.ts'

/** Maximum drift between the clocks of this node and the leader. */
const DRIFT = 0.01
/** Time for the kernel to end a task's processes. A short lease allows a tenth of its duration. */
const KILL_MARGIN_MS = 2_000
const RETRY_MAX_MS = 1_000
/** `stop` counts from the last request, so this limits how early it acts. */
const STOP_RENEWAL_MAX_MS = 60_000

/** Returns the time after which a node no longer holds a lease. */
export function heldForMs({ mode, durationMs }: PartitionContract): number {
  if (mode === 'stop') return durationMs
  return durationMs * (1 - DRIFT) - Math.min(KILL_MARGIN_MS, durationMs / 10)
}

/** Returns the time until the first attempt to renew a lease. */
export function renewAfterMs({ mode, durationMs }: PartitionContract): number {
  if (mode === 'single') return durationMs / 4
  return Math.min(Math.max(durationMs / 20, RETRY_MAX_MS), STOP_RENEWAL_MAX_MS)
}

/** Returns the interval between requests until one is granted. */
export function retryAfterMs({ durationMs }: PartitionContract): number {
  return Math.min(durationMs / 20, RETRY_MAX_MS)
}

/**
 * Returns when a task gets its stop signal and when it is killed. With `single`, the grace period
 * is part of the lease and takes at most a quarter of it, which leaves time to elect a leader.
 */
export function stopTimes(
  contract: PartitionContract,
  graceMs: number,
): { readonly stopAfterMs: number; readonly killAfterMs: number } {
  const heldMs = heldForMs(contract)
  if (contract.mode === 'stop') return { stopAfterMs: heldMs, killAfterMs: heldMs + graceMs }
  return { stopAfterMs: heldMs - Math.min(graceMs, contract.durationMs / 4), killAfterMs: heldMs }
}
