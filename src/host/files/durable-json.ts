/** Updates the small files that change with every copy of a volume, with one write to the disk. */
import { open } from 'node:fs/promises'
import { dirname } from 'node:path'
import { writeFileDurably } from '../../base/durable-file.ts'
import { asStorageError, ignoreErrno } from '../../base/errors.ts'
import { makeDirectoryDurably } from './durable-directory.ts'

/** A disk writes this much either completely or not at all. */
const SECTOR_BYTES = 512

/**
 * Stores JSON atomically and durably, in a private directory. Replacing a file costs two commits of
 * the file system's journal, so a file of one sector is overwritten instead, with padding.
 * @throws STORAGE_FULL, INTERNAL
 */
export async function saveJsonDurably(path: string, value: unknown): Promise<void> {
  const content = Buffer.from(JSON.stringify(value))
  const isDone = await maybeOverwriteSector(path, content).catch((error: unknown) => {
    throw asStorageError(`file ${path}`, error)
  })
  if (isDone) return
  await makeDirectoryDurably(dirname(path), 0o700)
  await writeFileDurably(path, content)
}

async function maybeOverwriteSector(path: string, content: Buffer): Promise<boolean> {
  await using file = await open(path, 'r+').catch(ignoreErrno('ENOENT'))
  if (file === undefined) return false
  const { size, nlink } = await file.stat()
  // Another name may belong to a backup of the data directory.
  if (size > SECTOR_BYTES || size < content.length || nlink > 1) return false
  await file.writeFile(Buffer.concat([content, Buffer.alloc(size - content.length, ' ')]))
  await file.datasync()
  return true
}
