/** Errors in a stack file, reported with the file name and line number. */
import { SwarmError } from '../base/errors.ts'

/** A position in a file. */
export interface SourceLocation {
  readonly file: string
  /** Line numbers start at 1. */
  readonly line: number
}

/** The path from the root of a file to a value: `['services', 'web', 'ports', 0]`. */
export type Path = readonly (string | number)[]

/** Formats a path: `services.web.ports[0]`. */
export function formatPath(path: Path): string {
  const parts = path.map((part) => (typeof part === 'number' ? `[${part}]` : `.${part}`))
  return parts.join('').replace(/^\./, '')
}

/** Builds an error with a location: `stack.yml:12: services.web.image: …`. */
export function sourceError(location: SourceLocation, message: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `${location.file}:${location.line}: ${message}`)
}

/** Builds an error about a whole file, such as one that does not exist. */
export function fileError(file: string, message: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `${file}: ${message}`)
}

/**
 * An error raised by code that knows only the path of a value. The loader adds the file and line.
 */
export class PathError extends Error {
  override readonly name = 'PathError'
  readonly path: Path

  constructor(path: Path, message: string) {
    super(message)
    this.path = path
  }
}
