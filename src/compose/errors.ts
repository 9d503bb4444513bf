/** Errors in a stack file, reported with the file name and line number. */
import { SwarmError, isSwarmError } from '../base/errors.ts'
import { PathError, type Path } from '../formats/value-path.ts'

export { PathError, formatPath } from '../formats/value-path.ts'
export type { Path } from '../formats/value-path.ts'

/** A position in a file. */
export interface SourceLocation {
  readonly file: string
  /** Line numbers start at 1. */
  readonly line: number
}

/** Builds an error with a location: `stack.yml:12: services.web.image: …`. */
export function sourceError(location: SourceLocation, message: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `${location.file}:${location.line}: ${message}`)
}

/** Builds an error about a whole file, such as one that does not exist. */
export function fileError(file: string, message: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `${file}: ${message}`)
}

/** Reports a failure to read a file at the key that names the file. @throws PathError */
export function readAt<T>(path: Path, read: () => T): T {
  try {
    return read()
  } catch (error) {
    throw isSwarmError(error) ? new PathError(path, error.message) : error
  }
}
