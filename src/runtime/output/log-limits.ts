/** How much of a task's log is kept, according to the log options `max-size` and `max-file`. */
import { parseUint } from '../../formats/quantity.ts'
import { maxLogBytes } from '../../store/specs/log-driver.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'

/**
 * An unbounded log could fill an SD card.
 * @limit logs Log of a container without `max-size`. Older lines are rotated out.
 */
const TOTAL_BYTES_DEFAULT = 10 * 1024 * 1024
const FILES_DEFAULT = 5

/** With a single file, every rotation would empty the log. */
const FILES_MIN = 2

/**
 * conmon never replaces its file on its own below this size. Its limit bounds the log while the
 * daemon is down, and this minimum gives a running daemon time to preserve each file, even with the
 * fastest writer.
 */
const CONMON_FILE_BYTES_MIN = 16 * 1024 * 1024

/** @limit logs Rotated output kept for a slow reader. Beyond that, it skips ahead and fails. */
export const READER_LAG_BYTES_MAX = 64 * 1024 * 1024

/** The limits of one task's log. */
export interface LogLimits {
  /** Size at which the current file is rotated. */
  readonly fileBytes: number
  /** Size of all rotated files together. */
  readonly rotatedBytes: number
  /** Size at which conmon replaces the current file by itself. */
  readonly conmonFileBytes: number
}

/**
 * Computes the limits from the log options. Invalid options are ignored, because the API has
 * already warned about them.
 */
export function logLimits(driver: TaskSpec['LogDriver']): LogLimits {
  const requestedBytes = maxLogBytes(driver)
  const totalBytes = requestedBytes || TOTAL_BYTES_DEFAULT
  const requestedFiles = parseUint(driver?.Options?.['max-file'] ?? '')
  const files = Math.max(FILES_MIN, requestedFiles || (requestedBytes ? 1 : FILES_DEFAULT))
  const fileBytes = Math.ceil(totalBytes / files)
  return {
    fileBytes,
    rotatedBytes: totalBytes - fileBytes,
    conmonFileBytes: Math.max(fileBytes, CONMON_FILE_BYTES_MIN),
  }
}
