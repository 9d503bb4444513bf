/** Logs as the API reads them, of one container or of the whole swarm. */

/** What a client asks of logs. */
export interface LogOptions {
  readonly stdout: boolean
  readonly stderr: boolean
  /** Go on with what is written from now on, until the signal aborts. */
  readonly follow: boolean
  /** Last records per task; undefined = all. */
  readonly tail?: number
  /** Wall time in milliseconds; records before it are left out. */
  readonly sinceMs?: number
  readonly signal: AbortSignal
}

/** One line that a container wrote. */
export interface LogRecord {
  readonly taskId: string
  readonly nodeId: string
  readonly serviceId: string
  readonly stream: 'stdout' | 'stderr'
  /** RFC 3339 */
  readonly timestamp: string
  /** With its newline, if it had one. */
  readonly line: Uint8Array
}
