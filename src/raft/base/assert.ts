/**
 * Assertions for programming errors. A failed assertion is a bug, never an operational error:
 * nothing catches it, the process exits, and a supervisor restarts it from its durable state.
 */

/** Thrown by {@link assert}. The program must not catch it. */
export class AssertionError extends Error {
  override readonly name = 'AssertionError'
}

/** Crashes the process with an uncaught exception unless `condition` is true. */
export function assert(condition: unknown, message: string): asserts condition {
  if (condition !== true) throw new AssertionError(message)
}

/** Returns the element at `index`, asserting that it exists. */
export function at<T>(list: ArrayLike<T>, index: number): T {
  const value = list[index]
  if (value !== undefined) return value
  throw new AssertionError(`index ${index} is out of range for length ${list.length}`)
}

/** Returns `value`, asserting that it is defined. */
export function defined<T>(value: T | undefined, description: string): T {
  if (value !== undefined) return value
  throw new AssertionError(`${description} is undefined`)
}
