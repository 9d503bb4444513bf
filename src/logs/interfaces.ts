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
  /** Omits records newer than this wall-clock time. `tail` counts back from it; `follow` ends. */
  readonly untilMs?: number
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
  readonly line: string
}

export interface StackTarget {
  readonly stack: string
  /** Full names, such as `shop_web`. If empty, all of the stack's services are read. */
  readonly services: readonly string[]
}

/** Selects the logs to read: those of a service, a task or a stack. */
export type LogTarget = { readonly serviceId: string } | { readonly taskId: string } | StackTarget

/** Reads logs from any node in the swarm, in batches. */
export interface LogReader {
  read(target: LogTarget, options: LogOptions): AsyncIterable<readonly LogRecord[]>
}
