/**
 * Checks whether this release can read a data directory. A release that changes the layout of any
 * file must raise {@link DATA_VERSION}, which is recorded before anything changes. An older daemon
 * then refuses to start. Otherwise it would mistake unreadable data for corruption, stop containers
 * and remove layers that are in use. Version 1 directories have no version file.
 *
 * A release on trial leaves the version alone and must keep the old layout until its next start,
 * because the previous release may have to take over again.
 */
import { join } from 'node:path'
import { writeFileDurably } from '../../base/durable-file.ts'
import { damagedFileError } from '../../base/damaged-file.ts'
import { isRecord, tryParseJson } from '../../base/json.ts'
import { readTextFile } from '../../base/json-file.ts'
import { packageVersion } from '../../host/program-files.ts'
import { newerFormatError } from '../../store/format.ts'

export const DATA_VERSION_FILE = 'version.json'

/** The newest version that this release can read. */
export const DATA_VERSION = 1

/**
 * Raises the directory's version unless this release is on trial. Returns the version whose layout
 * the daemon must write.
 * @throws NEWER_FORMAT naming the required release, or STORAGE_CORRUPT
 */
export async function adoptDataDirectory(
  dataDirectory: string,
  { isOnTrial, latest = DATA_VERSION }: { readonly isOnTrial: boolean; readonly latest?: number },
): Promise<number> {
  const path = join(dataDirectory, DATA_VERSION_FILE)
  const text = await readTextFile(path)
  const { version, release } = text === undefined ? { version: 1, release: '' } : parse(path, text)
  if (version > latest) throw newerFormatError(`data directory ${dataDirectory}`, release)
  if (version === latest || isOnTrial) return version
  const record = { version: latest, release: packageVersion() }
  await writeFileDurably(path, Buffer.from(JSON.stringify(record)))
  return latest
}

function parse(
  path: string,
  text: string,
): { readonly version: number; readonly release: unknown } {
  const value = tryParseJson(text)
  const { version, release } = isRecord(value) ? value : {}
  if (typeof version === 'number') return { version, release }
  throw damagedFileError(
    path,
    'install the newest release that has run on this node, then delete it',
  )
}
