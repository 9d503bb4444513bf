/**
 * The file `volumes/.copies/NAME/identity`. Each entry names the directory that it belongs to, by
 * inode and birth time, so that it does not apply to an empty directory that has taken the volume's
 * place. It does apply to another directory with files, because an operator may move a data
 * directory with rsync. Entries of earlier directories are kept, in case their disk comes back.
 */
import { existsSync } from 'node:fs'
import { open, opendir, stat } from 'node:fs/promises'
import { ignoreErrno, isSwarmError } from '../base/errors.ts'
import { readJsonFile } from '../base/json-file.ts'
import { removeDurably } from '../host/files/durable-directory.ts'
import { saveJsonDurably } from '../host/files/durable-json.ts'
import { isExternalVolume, type Volume } from '../store/specs/local-volume.ts'
import type { VolumeReport } from '../store/tables/volumes.ts'

/** The number of directories that are remembered for one name. The oldest is dropped. */
const ENTRIES_MAX = 4
/** The unit of `st_blocks`. */
const STAT_BLOCK_BYTES = 512

export interface Identity extends VolumeReport {
  /** The fingerprint of a snapshot that has this version. The next write needs a new generation. */
  readonly sealedAs?: string
}

export interface IdentityEntry {
  readonly directory: string
  readonly identity: Identity
}

type Files = Pick<Volume, 'mountpoint' | 'options'>

/** The content of an identity file, matched against the directory that is there now. */
export interface IdentityMatch {
  /** Undefined if the volume has no directory, as with a dangling symbolic link. */
  readonly directory: string | undefined
  readonly current: IdentityEntry | undefined
  readonly others: readonly IdentityEntry[]
}

export async function matchIdentity(path: string, files?: Files): Promise<IdentityMatch> {
  // The cast is safe because only this module writes the file.
  const entries = ((await readJsonFile(path)) ?? []) as readonly IdentityEntry[]
  const directory = files && (await directoryStamp(files))
  let current = entries.find((entry) => entry.directory === directory)
  if (current === undefined && files !== undefined && directory !== undefined)
    current = isExternalVolume(files.options) || (await isEmpty(files)) ? undefined : entries[0]
  return { directory, current, others: entries.filter((entry) => entry !== current) }
}

/**
 * Replaces the file durably. The first entry is the current one, and no entries remove the file.
 */
export async function saveIdentities(
  path: string,
  entries: readonly IdentityEntry[],
): Promise<void> {
  if (entries.length === 0) return existsSync(path) ? await removeDurably(path) : undefined
  const kept = entries.slice(0, ENTRIES_MAX)
  try {
    await saveJsonDurably(path, kept)
  } catch (error) {
    const isFull = isSwarmError(error, 'STORAGE_FULL') && existsSync(path)
    if (!isFull || !(await maybeOverwrite(path, Buffer.from(JSON.stringify(kept))))) throw error
  }
}

/**
 * Reuses the file's blocks, so that a volume can be copied off a full disk. If a power cut tears
 * the write, the volume gets a new ID, which loses no data. Returns false if the content does not
 * fit.
 */
async function maybeOverwrite(path: string, content: Buffer): Promise<boolean> {
  await using file = await open(path, 'r+')
  const { size, blocks } = await file.stat()
  if (content.length > blocks * STAT_BLOCK_BYTES) return false
  await file.writeFile(
    Buffer.concat([content, Buffer.alloc(Math.max(0, size - content.length), ' ')]),
  )
  await file.sync()
  return true
}

/** Identifies a directory across renames and reboots. Mounted storage is never accessed. */
export async function directoryStamp({ mountpoint, options }: Files): Promise<string | undefined> {
  if (isExternalVolume(options)) return 'mounted storage'
  const stats = await stat(mountpoint, { bigint: true }).catch(ignoreErrno('ENOENT'))
  return stats && `${stats.ino} ${stats.birthtimeNs}`
}

/** Whether a directory has no more than a new file system does. */
export async function isEmpty({ mountpoint }: Files): Promise<boolean> {
  for await (const { name } of await opendir(mountpoint)) if (name !== 'lost+found') return false
  return true
}
