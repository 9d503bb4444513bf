/** Finds the file system that will hold a directory which has not been created yet. */
import { existsSync } from 'node:fs'
import { dirname, resolve } from 'node:path'

/** Returns `path` if it exists, or else its nearest existing ancestor. */
export function nearestExisting(path: string): string {
  let found = resolve(path)
  while (!existsSync(found)) found = dirname(found)
  return found
}
