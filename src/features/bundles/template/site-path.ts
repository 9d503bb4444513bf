/** Limits the files that a bundle can make the operator's machine read. */
import { existsSync, realpathSync } from 'node:fs'
import { relative, resolve, sep } from 'node:path'
import { fileName } from './bundle-paths.ts'

/**
 * Returns the path of a secret's file, or undefined if the operator must name it. The site's
 * directory is often a home directory, which has keys in hidden files, or a stick, whose symbolic
 * links may lead anywhere.
 */
export function sitePath(directory: string, file: string): string | undefined {
  const path = resolve(directory, fileName(file))
  if (!isVisibleIn(directory, path)) return undefined
  const isLinkedAway = existsSync(path) && !isVisibleIn(realpathSync(directory), realpathSync(path))
  return isLinkedAway ? undefined : path
}

/** A path that leaves the directory starts with `..`, so it counts as hidden. */
function isVisibleIn(directory: string, path: string): boolean {
  const names = relative(directory, path).split(sep)
  return names.every((name) => !name.startsWith('.'))
}
