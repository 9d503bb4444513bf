/**
 * Buffers log lines until the caller knows whether they are worth logging. Otherwise an operation
 * that is retried repeatedly would fill the log with the steps of every attempt.
 */
import type { Logger } from './log.ts'

/** The buffer shared by a logger and its children. It is undefined once buffering has ended. */
interface LogBuffer {
  pending: (() => void)[] | undefined
}

/** A logger that buffers everything until `settle` is called. */
export class BufferedLogger implements Logger {
  readonly #log: Logger
  readonly #buffer: LogBuffer

  constructor(log: Logger, buffer: LogBuffer = { pending: [] }) {
    this.#log = log
    this.#buffer = buffer
  }

  /** Logs or discards the buffered lines. Later lines are logged immediately. */
  settle(shouldLog: boolean): void {
    const pending = this.#buffer.pending ?? []
    this.#buffer.pending = undefined
    if (shouldLog) for (const line of pending) line()
  }

  debug(fields: object, message: string): void {
    this.#write(() => this.#log.debug(fields, message))
  }

  info(fields: object, message: string): void {
    this.#write(() => this.#log.info(fields, message))
  }

  warn(fields: object, message: string): void {
    this.#write(() => this.#log.warn(fields, message))
  }

  error(fields: object, message: string): void {
    this.#write(() => this.#log.error(fields, message))
  }

  child(bindings: Record<string, unknown>): Logger {
    return new BufferedLogger(this.#log.child(bindings), this.#buffer)
  }

  #write(line: () => void): void {
    if (this.#buffer.pending === undefined) line()
    else this.#buffer.pending.push(line)
  }
}
