/**
 * Usage: `take-lock.ts DIRECTORY`. For each input line, it tries to take the lock, or releases it
 * if already held, and prints the result.
 */
import { createInterface } from 'node:readline'
import { lockDataDirectory, type DataLock } from '../data-directory/data-lock.ts'

const [directory = ''] = process.argv.slice(2)
let lock: DataLock | undefined
process.stdout.write('ready\n')
for await (const line of createInterface({ input: process.stdin })) {
  if (line !== '') throw new Error(`unknown command ${line}`)
  if (lock === undefined) {
    lock = await lockDataDirectory(directory).catch(() => undefined)
    process.stdout.write(lock === undefined ? 'refused\n' : 'held\n')
  } else {
    await lock.release()
    lock = undefined
    process.stdout.write('released\n')
  }
}
