/** Handles damaged files in the data directory (docs/reference/nodes.md). */
import { rename } from 'node:fs/promises'
import { SwarmError, asStorageError, hasErrno, ignoreCode } from './errors.ts'
import type { Logger } from './log.ts'

export const DAMAGED_SUFFIX = '.damaged'

/**
 * Renames a file that the node can do without, if it exists. An earlier damaged version is lost.
 * @param effect tells the operator what happens next
 */
export async function setAside(log: Logger, path: string, effect: string): Promise<void> {
  try {
    await rename(path, path + DAMAGED_SUFFIX)
  } catch (error) {
    if (hasErrno(error, 'ENOENT')) return
    throw asStorageError(`damaged file ${path}`, error)
  }
  log.warn({ path, effect }, 'a damaged file was set aside')
}

/** Returns the error for a file that only an operator can deal with. */
export function damagedFileError(path: string, remedy: string): SwarmError {
  return new SwarmError('STORAGE_CORRUPT', `file ${path} is damaged; ${remedy}`)
}

/** A rejection handler that turns STORAGE_CORRUPT into undefined. */
export const unlessDamaged = ignoreCode('STORAGE_CORRUPT')
