/** Fills a directory with many small files, for which the cost of each file matters most. */
import { randomBytes } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'

const FILE_BYTES = 1_000
const FILES_PER_DIRECTORY = 200

/** Yields at each directory, so that the caller notices when its idle connections close. */
export async function writeSmallFiles(root: string, count: number): Promise<void> {
  for (let number = 0; number < count; number++) {
    const directory = join(root, String(Math.floor(number / FILES_PER_DIRECTORY)))
    if (number % FILES_PER_DIRECTORY === 0) await mkdir(directory, { recursive: true })
    writeFileSync(join(directory, String(number)), randomBytes(FILE_BYTES))
  }
}
