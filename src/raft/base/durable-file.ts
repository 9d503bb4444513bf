/**
 * Crash-safe file writes: write to a temporary file, sync it, rename it over the old one and sync
 * the directory. After a power failure the file holds either the old content or the new.
 */
import { open, rename, rm } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { asStorageError } from './storage-error.ts'

const PRIVATE_MODE = 0o600

/** Makes a file's content, or the renames inside a directory, durable. */
export async function syncPath(path: string): Promise<void> {
  await using handle = await open(path, 'r')
  await handle.sync()
}

/**
 * Atomically replaces the file at `path` with `content`. By default, only its owner can read it.
 * @throws STORAGE_FULL, INTERNAL
 */
export async function writeFileDurably(
  path: string,
  content: Uint8Array,
  mode = PRIVATE_MODE,
): Promise<void> {
  const directory = dirname(path)
  const temporary = join(directory, `.${basename(path)}.new`)
  try {
    {
      await using file = await open(temporary, 'w', PRIVATE_MODE)
      await file.chmod(mode)
      await file.writeFile(content)
      await file.sync()
    }
    await rename(temporary, path)
    await syncPath(directory)
  } catch (error) {
    await rm(temporary, { force: true })
    throw asStorageError(`file ${path}`, error)
  }
}
