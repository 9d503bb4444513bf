/** Reads and erases small private files, such as keys. `base/durable-file.ts` writes them. */
import { open, readFile } from 'node:fs/promises'
import { SwarmError, asStorageError, hasErrno } from '../base/errors.ts'

/** Returns undefined if the file does not exist. @throws INTERNAL */
export async function readPrivateFile(path: string): Promise<Uint8Array | undefined> {
  try {
    return new Uint8Array(await readFile(path))
  } catch (error) {
    if (hasErrno(error, 'ENOENT')) return undefined
    throw new SwarmError('INTERNAL', `cannot read file ${path}`, { cause: error })
  }
}

/**
 * Reads a key of exactly `sizeBytes`. Returns undefined if the file does not exist.
 * @throws STORAGE_CORRUPT if the file has a different length
 */
export async function readKeyFile(
  path: string,
  sizeBytes: number,
): Promise<Uint8Array | undefined> {
  const content = await readPrivateFile(path)
  if (content !== undefined && content.length !== sizeBytes) {
    throw new SwarmError(
      'STORAGE_CORRUPT',
      `key file ${path}: expected ${sizeBytes} bytes, found ${content.length}`,
    )
  }
  return content
}

/**
 * Calls `replace`, which must durably replace or remove the file, and then overwrites the old
 * content, which would otherwise stay readable in the disk's free blocks. This has no effect on
 * copy-on-write file systems, and flash storage may keep copies of its own.
 * @throws STORAGE_FULL, INTERNAL
 */
export async function erasingOldContent(path: string, replace: () => Promise<void>): Promise<void> {
  const ignore = (code: string) => (error: unknown) => {
    if (hasErrno(error, code)) return undefined
    throw asStorageError(`file ${path}`, error)
  }
  await using old = await open(path, 'r+').catch(ignore('ENOENT'))
  await replace()
  if (old === undefined) return
  const { size, nlink } = await old.stat()
  // Another link to the file is probably part of a backup.
  if (nlink > 0) return
  // Only a copy-on-write file system needs space for this.
  await old
    .writeFile(new Uint8Array(size))
    .then(() => old.sync())
    .catch(ignore('ENOSPC'))
}
