/**
 * A partition contract says what a task does when its node cannot reach a leader. It comes from the
 * service's `skein.partition` label, and is copied to each task when the task is created.
 */
import { parseDuration } from '../../formats/quantity.ts'
import type { Labels } from './spec.ts'
import { NS_PER_MS } from '../../base/numbers.ts'

export const PARTITION_LABEL = 'skein.partition'

/** A shorter duration would not outlast an election, so every change of leader would stop tasks. */
const DURATION_MIN_MS = 5_000
/** The leader keeps the tasks of a lost node for one lease, and orphans them after a day. */
const LEASE_MAX_MS = 3_600_000
/** Keeps the duration within the range of a timer, which is about 24 days. */
const STOP_AFTER_MAX_MS = 7 * 24 * 3_600_000
const LEASE_DEFAULT = '60s'

/** Describes the label's values, for error messages. */
export const PARTITION_VALUES =
  '"keep", "stop:DURATION" (5s to 168h), "single" or "single:DURATION" (5s to 1h)'

/** A contract other than `keep`, which is represented by the absence of a contract. */
export interface PartitionContract {
  /**
   * With `stop`, the node stops the task after `durationMs` without a leader. With `single`, the
   * task may only run while its node holds a lease, which lasts `durationMs`.
   */
  readonly mode: 'stop' | 'single'
  readonly durationMs: number
}

/** The contract of one task. */
export interface TaskContract extends PartitionContract {
  /**
   * The ID of the task that the leader created. Its successors on the same node inherit the ID, and
   * run under the same lease.
   */
  readonly leaseId: string
}

/** Whether `value` is a valid value of the label. */
export function isPartitionValue(value: string): boolean {
  return value === 'keep' || parseContract(value) !== undefined
}

/** Returns the contract that a service's labels ask for, or undefined for `keep`. */
export function partitionContract(labels: Labels | undefined): PartitionContract | undefined {
  const value = labels?.[PARTITION_LABEL]
  return value === undefined ? undefined : parseContract(value)
}

function parseContract(value: string): PartitionContract | undefined {
  const spelledOut = value === 'single' ? `single:${LEASE_DEFAULT}` : value
  const [, mode, duration = ''] = /^(stop|single):(.+)$/.exec(spelledOut) ?? []
  if (mode !== 'stop' && mode !== 'single') return undefined
  const durationMs = Math.round(parseDuration(duration) / NS_PER_MS)
  const maxMs = mode === 'single' ? LEASE_MAX_MS : STOP_AFTER_MAX_MS
  return durationMs >= DURATION_MIN_MS && durationMs <= maxMs ? { mode, durationMs } : undefined
}
