/**
 * `take-lock.ts DIRECTORY`: for each line of input it tries to take the lock and says how it went;
 * who holds it gives it back.
 */
import { createInterface } from 'node:readline'
import { lockDataDirectory } from '../data-directory/data-lock.ts'
import type { DataLock } from '../data-directory/data-lock.ts'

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
