/**
 * Checks whether this release can read a data directory. A release that changes the layout of any
 * file must raise {@link DATA_VERSION} and record it, with its own release number, before changing
 * anything. An older daemon then refuses to start. Otherwise it would mistake unreadable data for
 * corruption, stop containers and remove layers that are in use. Version 1 directories have no
 * version file.
 */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { SwarmError, errorText } from '../../base/errors.ts'
import { newerFormatError } from '../../store/format.ts'

export const DATA_VERSION_FILE = 'version.json'

/** The newest version that this release can read. */
export const DATA_VERSION = 1

/** @throws NEWER_FORMAT naming the required release, or STORAGE_CORRUPT */
export async function assertReadable(dataDirectory: string): Promise<void> {
  const path = join(dataDirectory, DATA_VERSION_FILE)
  let text: string
  try {
    text = await readFile(path, 'utf8')
  } catch (error) {
    if (error instanceof Error && 'code' in error && error.code === 'ENOENT') return
    throw error
  }
  const { version, release } = parse(path, text)
  if (version > DATA_VERSION) throw newerFormatError(`data directory ${dataDirectory}`, release)
}

function parse(
  path: string,
  text: string,
): { readonly version: number; readonly release: unknown } {
  try {
    const value = JSON.parse(text) as {
      readonly version?: unknown
      readonly release?: unknown
    } | null
    if (typeof value?.version === 'number')
      return { version: value.version, release: value.release }
    throw new Error('version is missing')
  } catch (error) {
    throw new SwarmError('STORAGE_CORRUPT', `file ${path}: damaged (${errorText(error)})`)
  }
}
