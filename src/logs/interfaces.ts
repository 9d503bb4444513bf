/** Types for reading logs, from one container or from the whole swarm. */
import type { TaskFilter } from '../store/specs/standby.ts'

export interface LogOptions {
  readonly stdout: boolean
  readonly stderr: boolean
  /** Keeps streaming new records until the signal aborts. */
  readonly follow: boolean
  /** Number of most recent records per task. If undefined, all records are returned. */
  readonly tail?: number
  /** Omits records older than this wall-clock time. */
  readonly sinceMs?: number
  /** Selects the tasks to read. By default, waiting standbys are left out. */
  readonly shown?: TaskFilter
  readonly signal: AbortSignal
}

/** One line that a container wrote. */
export interface LogRecord {
  readonly taskId: string
  readonly nodeId: string
  readonly serviceId: string
  readonly stream: 'stdout' | 'stderr'
  /** An RFC 3339 timestamp. */
  readonly timestamp: string
  /** Includes the trailing newline, if there was one. */
  readonly line: Uint8Array
}

/** Selects the logs to read: those of all tasks of a service, or those of one task. */
export type LogTarget = { readonly serviceId: string } | { readonly taskId: string }

/** Reads logs from any node in the swarm. */
export interface LogReader {
  read(target: LogTarget, options: LogOptions): AsyncIterable<LogRecord>
}
