/**
 * The loader sees a bundle's stack in an imaginary directory, on the machine that creates it and on
 * the one that applies it. A path that was written as a relative one can therefore be recognised
 * after the loader has made it absolute.
 */
import { basename, isAbsolute, join, relative } from 'node:path'
import { SwarmError, errorText, isSwarmError } from '../../../base/errors.ts'

const SEGMENT = '/<bundle>'

/** The directory is nested so deeply that `../` does not lead out of it. */
const DEPTH = 32

export const STACK_DIRECTORY = SEGMENT.repeat(DEPTH)

/** Returns the loader's path for a file, which is absolute or relative to the first stack file. */
export function loaderPath(name: string): string {
  return isAbsolute(name) ? name : join(STACK_DIRECTORY, name)
}

/** The inverse of {@link loaderPath}. */
export function fileName(path: string): string {
  return isRelative(path) ? relative(STACK_DIRECTORY, path) || '.' : path
}

export function isRelative(path: string): boolean {
  return path.startsWith(SEGMENT)
}

/** Such a file is never packed. The site's variables replace it. */
export function isDotEnv(path: string): boolean {
  return basename(path) === '.env'
}

/** Replaces the loader's paths in a message with those that the user knows. */
export function withFileNames(message: string): string {
  return message.replaceAll(new RegExp(`(?:${SEGMENT})+/?`, 'g'), (prefix) =>
    '../'.repeat(Math.max(0, DEPTH - Math.floor(prefix.length / SEGMENT.length))),
  )
}

/** Applies {@link withFileNames} to an error about a stack file. */
export function errorWithFileNames(error: unknown): unknown {
  if (!isSwarmError(error)) return error
  // The CLI prints an error's causes, so the original would repeat the message.
  return new SwarmError(error.code, withFileNames(errorText(error)))
}
