/** Locates the host's programs, and those that Skein has unpacked. */
import { accessSync, constants } from 'node:fs'
import { join } from 'node:path'
import { toolPath } from './search-path.ts'
import { hasErrno } from '../base/errors.ts'

/** Returns the path of an executable, or undefined if it is not installed. */
export function findTool(name: string): string | undefined {
  return findInPath(name, toolPath())
}

/** Like {@link findTool}, but searches the directories of `searchPath`. */
export function findInPath(name: string, searchPath: string): string | undefined {
  return searchPath
    .split(':')
    .map((directory) => join(directory, name))
    .find((path) => {
      try {
        accessSync(path, constants.X_OK)
        return true
      } catch (error) {
        if (hasErrno(error, 'ENOENT', 'EACCES', 'ENOTDIR')) return false
        throw error
      }
    })
}
