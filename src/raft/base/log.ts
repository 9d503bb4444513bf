/**
 * The logging interface, which pino satisfies. Messages are constant lower-case text, and variables
 * go in fields. The info level is for state changes: a healthy idle cluster logs nothing.
 */

/** A structured logger. */
export interface Logger {
  debug(fields: object, message: string): void
  info(fields: object, message: string): void
  warn(fields: object, message: string): void
  error(fields: object, message: string): void
  /** Returns a logger that adds `bindings` to every line. */
  child(bindings: Record<string, unknown>): Logger
}

/** A logger that discards everything, for tests and tools. */
export const silentLogger: Logger = {
  debug: () => {},
  info: () => {},
  warn: () => {},
  error: () => {},
  child: () => silentLogger,
}
