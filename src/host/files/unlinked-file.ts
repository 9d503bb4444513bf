/** Temporary files without a name, which cannot outlive this process. */
import { randomUUID } from 'node:crypto'
import { open, rm, type FileHandle } from 'node:fs/promises'
import { join } from 'node:path'

/** Opens an empty file for reading and writing, on the file system of `directory`. */
export async function openUnlinkedFile(directory: string): Promise<FileHandle> {
  const path = join(directory, `.unlinked-${randomUUID()}`)
  const file = await open(path, 'wx+', 0o600)
  await rm(path)
  return file
}
