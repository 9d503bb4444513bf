/**
 * The process that the crash tests kill. It appends batches of varying size to the log at
 * `process.argv[2]` forever and prints the last index of each acknowledged write. If a write fails,
 * it prints the error code and exits. With `read` as the second argument, it only prints the log's
 * last index. With `file` as the third, it uses the file log.
 */
import { argv, stdout } from 'node:process'
import { isRaftError } from '../../base/errors.ts'
import { systemRandom } from '../../base/random.ts'
import type { Entry } from '../../core/log/entry.ts'
import { FileLogStore } from '../file-log-store.ts'
import { LevelLogStore } from '../level-log-store.ts'

const FILE_SEGMENT_BYTES = 64 * 1024

const [, , location = '', mode = 'write', kind = 'level'] = argv
const store =
  kind === 'file'
    ? new FileLogStore({ location, random: systemRandom, segmentBytes: FILE_SEGMENT_BYTES })
    : new LevelLogStore({ location })
const print = (line: number | string): boolean => stdout.write(`${line}\n`)

async function appendForever(from: number): Promise<never> {
  let last = from
  for (let count = 1; ; count += 1) {
    const entries: Entry[] = Array.from({ length: 1 + (count % 6) }, (_, offset) => {
      const index = last + 1 + offset
      const data = new Uint8Array(300).fill(index % 256)
      return { index, term: 1, type: 'normal', data }
    })
    last += entries.length
    await store.append({ entries, hardState: { term: 1, vote: 1, commit: last } })
    print(last)
  }
}

try {
  const { lastIndex } = await store.open()
  if (mode === 'write') await appendForever(lastIndex)
  else print(lastIndex)
} catch (error) {
  if (!isRaftError(error)) throw error
  print(error.code)
}
await store.close()
