/** Searches a node's disk for plaintext, as someone who stole the disk could. */
import { readFileSync, readdirSync } from 'node:fs'
import { join } from 'node:path'

/**
 * Lists the files under `directory` that contain `text`. Files deleted during the search are
 * skipped.
 */
export function findFilesContaining(text: string | Buffer, directory: string): string[] {
  const entries = readdirSync(directory, { recursive: true, withFileTypes: true })
  const files = entries.filter((entry) => entry.isFile())
  return files
    .map((entry) => join(entry.parentPath, entry.name))
    .filter((path) => {
      try {
        return readFileSync(path).includes(text)
      } catch (error) {
        if (error instanceof Error && 'code' in error && error.code === 'ENOENT') return false
        throw error
      }
    })
}
