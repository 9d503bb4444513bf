/** Locates programs installed on the host. */
import { accessSync, constants } from 'node:fs'
import { join } from 'node:path'
import { TOOL_PATH } from './run-command.ts'
import { hasErrno } from '../base/errors.ts'

/** Returns the path of an executable, or undefined if it is not installed. */
export function findTool(name: string): string | undefined {
  return TOOL_PATH.split(':')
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
