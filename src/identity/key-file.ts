/** Reads small private files, such as keys. `base/durable-file.ts` writes them. */
import { readFile } from 'node:fs/promises'
import { SwarmError } from '../base/errors.ts'
import { systemErrorCode } from '../base/storage-error.ts'

/** Returns undefined if the file does not exist. @throws INTERNAL */
export async function readPrivateFile(path: string): Promise<Uint8Array | undefined> {
  try {
    return new Uint8Array(await readFile(path))
  } catch (error) {
    if (systemErrorCode(error) === 'ENOENT') return undefined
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
