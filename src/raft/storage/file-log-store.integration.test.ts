import { execFileSync } from 'node:child_process'
import { cp, mkdtemp, open, readFile, readdir, rm, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import process from 'node:process'
import test, { type ExecutionContext } from 'ava'
import { isRaftError } from '../base/errors.ts'
import { seededRandom } from '../base/random.ts'
import { testRequiring } from '../../base/testing/needs.ts'
import type { Entry } from '../core/log/entry.ts'
import { entriesFrom, logStoreConformance } from './conformance/store-conformance.ts'
import { EMPTY_CONFIGURATION } from './empty-log.ts'
import { readFileLog } from './file-log-recovery.ts'
import { readRecord } from './file-log-records.ts'
import { FileLogStore } from './file-log-store.ts'

const SMALL_SEGMENT_BYTES = 2048
const crashWriter = new URL('conformance/crash-writer.ts', import.meta.url).pathname

const newDirectory = (): Promise<string> => mkdtemp(join(tmpdir(), 'skein-raft-file-log-'))

async function temporaryDirectory(t: ExecutionContext): Promise<string> {
  const directory = await newDirectory()
  t.teardown(() => rm(directory, { recursive: true, force: true }))
  return directory
}

function storeAt(location: string, segmentBytes = SMALL_SEGMENT_BYTES): FileLogStore {
  return new FileLogStore({ location, segmentBytes, random: seededRandom(1) })
}

for (const segmentBytes of [64 * 1024, SMALL_SEGMENT_BYTES / 4]) {
  logStoreConformance(test, `file, segments of ${segmentBytes}`, async () => {
    const location = await newDirectory()
    return {
      store: () => storeAt(location, segmentBytes),
      dispose: () => rm(location, { recursive: true }),
    }
  })
}

const listSegments = async (location: string): Promise<string[]> =>
  (await readdir(location)).filter((name) => name.endsWith('.segment')).toSorted()

/** Opens the log and returns its entries, or the error code if opening fails. */
async function readLog(location: string): Promise<string | readonly Entry[]> {
  const store = storeAt(location)
  try {
    const { base, lastIndex } = await store.open()
    return await store.read(base.index + 1, lastIndex + 1)
  } catch (error) {
    if (!isRaftError(error)) throw error
    return error.code
  } finally {
    await store.close()
  }
}

/** Appends `count` entries in batches of three and closes the log. */
async function writeLog(location: string, count: number): Promise<void> {
  const store = storeAt(location)
  await store.open()
  for (let first = 1; first <= count; first += 3) {
    const hardState = { term: 1, vote: 1, commit: first - 1 }
    await store.append({ entries: entriesFrom(first, 3, 1), hardState })
  }
  await store.close()
}

const entryTexts = (entries: readonly Entry[]): string[] =>
  entries.map(({ data }) => Buffer.from(data).toString())

test('the log rotates segments, and compaction deletes the ones it covers', async (t) => {
  const location = await temporaryDirectory(t)
  await writeLog(location, 90)
  const before = await listSegments(location)
  t.true(before.length > 2)
  const store = storeAt(location)
  const { lastIndex } = await store.open()
  await store.compact({ index: lastIndex - 4, term: 1, conf: EMPTY_CONFIGURATION })
  const after = await listSegments(location)
  t.true(after.length < before.length)
  t.is(after.at(-1), before.at(-1))
  await store.close()
  const found = await readLog(location)
  t.true(typeof found !== 'string' && found.at(-1)?.index === lastIndex && found.length === 4)
})

test('a segment is preallocated, and a larger write still succeeds', async (t) => {
  const location = await temporaryDirectory(t)
  const store = storeAt(location)
  await store.open()
  const [name = ''] = await listSegments(location)
  t.is((await stat(join(location, name))).size, SMALL_SEGMENT_BYTES)
  const data = new Uint8Array(3 * SMALL_SEGMENT_BYTES).fill(7)
  await store.append({ entries: [{ index: 1, term: 1, type: 'normal', data }] })
  await store.append({ entries: entriesFrom(2, 1, 1) })
  await store.close()
  const found = await readLog(location)
  t.true(typeof found !== 'string' && found.length === 2 && found[0]?.data.length === data.length)
})

test('any missing segment is reported as corruption', async (t) => {
  const intact = await temporaryDirectory(t)
  await writeLog(intact, 120)
  const names = await listSegments(intact)
  t.true(names.length > 2)
  for (const name of names) {
    const location = `${intact}.copy`
    await cp(intact, location, { recursive: true })
    await rm(join(location, name))
    t.is(await readLog(location), 'STORAGE_CORRUPT')
    await rm(location, { recursive: true })
  }
})

test('a torn write is truncated, and the log continues from there', async (t) => {
  const location = await temporaryDirectory(t)
  await writeLog(location, 9)
  const [name = ''] = await listSegments(location)
  const path = join(location, name)
  const bytes = await readFile(path)
  const last = bytes.lastIndexOf('rLg1')
  // A crash can leave the start of the next write, or its end without the start.
  for (const part of [bytes.subarray(last, last + 40), Buffer.alloc(100, 3)]) {
    const end = Math.ceil((bytes.findLastIndex((byte) => byte !== 0) + 1) / 16) * 16
    const file = await open(path, 'r+')
    await file.write(part, 0, part.length, end)
    await file.close()
    const store = storeAt(location)
    t.like(await store.open(), { tornEntries: 1, lastIndex: 9 })
    await store.close()
  }
  const store = storeAt(location)
  t.like(await store.open(), { tornEntries: 0, lastIndex: 9 })
  await store.append({ entries: entriesFrom(10, 2, 2) })
  await store.close()
  const found = await readLog(location)
  t.is(found.length, 11)
})

/** Returns the contents of a single-segment log, or `undefined` if it is corrupt. */
async function parseSegment(segment: Buffer) {
  const directory = {
    numbers: () => Promise.resolve([1]),
    contents: () => Promise.resolve(segment),
  }
  try {
    const { spans, sequence } = await readFileLog(directory)
    const entries = spans.flatMap(({ offset, salt }) => {
      const record = readRecord(segment, offset, salt)
      return record?.type === 'append' ? record.entries : []
    })
    return { entries, sequence }
  } catch (error) {
    if (!isRaftError(error, 'STORAGE_CORRUPT')) throw error
    return undefined
  }
}

/**
 * The test also opens a real store on the damaged files, but only at byte positions that are
 * multiples of this value.
 */
const STORE_STRIDE = 97

/**
 * Applies `damage` at each byte position in turn, and checks that the log is either rejected or
 * read as a prefix of its entries. With the write mark (the file that records the newest
 * acknowledged write), the log must be rejected or read in full.
 */
async function damageEveryByte(
  t: ExecutionContext,
  damage: (bytes: Buffer, position: number) => Buffer,
  hasWriteMark: boolean,
): Promise<Set<string>> {
  const location = await temporaryDirectory(t)
  await writeLog(location, 12)
  const markPath = join(location, 'acknowledged')
  const mark = await readFile(markPath)
  const [name = '', ...others] = await listSegments(location)
  t.deepEqual(others, [])
  const intact = await readFile(join(location, name))
  const newest = (await parseSegment(intact))?.sequence ?? 0
  const expected = entryTexts([1, 4, 7, 10].flatMap((first) => entriesFrom(first, 3, 1)))
  const end = intact.findLastIndex((byte) => byte !== 0) + 20
  const outcomes = new Set<string>()
  for (let position = 0; position < end; position += 1) {
    const damaged = damage(intact, position)
    const parsed = await parseSegment(damaged)
    const isRejected = parsed === undefined || (hasWriteMark && parsed.sequence < newest)
    const outcome = isRejected ? 'STORAGE_CORRUPT' : `${parsed.entries.length} entries`
    outcomes.add(outcome)
    if (
      !isRejected &&
      entryTexts(parsed.entries).join() !== expected.slice(0, parsed.entries.length).join()
    ) {
      t.fail(`wrong entries at byte ${position}`)
    }
    if (position % STORE_STRIDE !== 0) continue
    await writeFile(join(location, name), damaged)
    if (hasWriteMark) await writeFile(markPath, mark)
    else await rm(markPath, { force: true })
    const found = await readLog(location)
    t.is(typeof found === 'string' ? found : `${found.length} entries`, outcome, `byte ${position}`)
  }
  return outcomes
}

const flipBitAt = (bytes: Buffer, position: number): Buffer => {
  const copy = Buffer.from(bytes)
  copy[position] = (copy[position] ?? 0) ^ (1 << (position % 8))
  return copy
}
const truncateAt = (bytes: Buffer, position: number): Buffer => bytes.subarray(0, position)
const zeroFrom = (bytes: Buffer, position: number): Buffer => Buffer.from(bytes).fill(0, position)

test('with the write mark, a log with any bit flipped is intact or rejected', async (t) => {
  const outcomes = await damageEveryByte(t, flipBitAt, true)
  t.deepEqual([...outcomes].toSorted(), ['12 entries', 'STORAGE_CORRUPT'])
})

test('without the write mark, a log with any bit flipped is a prefix or rejected', async (t) => {
  const outcomes = await damageEveryByte(t, flipBitAt, false)
  t.deepEqual([...outcomes].toSorted(), ['12 entries', '9 entries', 'STORAGE_CORRUPT'])
})

test('a truncated log is intact or rejected, or a prefix if the mark is lost too', async (t) => {
  const marked = await damageEveryByte(t, truncateAt, true)
  t.deepEqual([...marked].toSorted(), ['12 entries', 'STORAGE_CORRUPT'])
  const outcomes = await damageEveryByte(t, truncateAt, false)
  const prefixes = ['0 entries', '12 entries', '3 entries', '6 entries', '9 entries']
  t.deepEqual([...outcomes].toSorted(), [...prefixes, 'STORAGE_CORRUPT'])
})

test('a log zeroed from any offset, as by lost blocks, is a prefix or rejected', async (t) => {
  const outcomes = await damageEveryByte(t, zeroFrom, false)
  t.true(outcomes.has('9 entries'))
})

test('restoring an older segment is detected as a loss of acknowledged writes', async (t) => {
  const location = await temporaryDirectory(t)
  await writeLog(location, 9)
  const [name = ''] = await listSegments(location)
  const older = await readFile(join(location, name))
  const store = storeAt(location)
  await store.open()
  await store.append({ entries: [], hardState: { term: 2, vote: 1, commit: 0 } })
  await store.close()
  await writeFile(join(location, name), older)
  t.is(await readLog(location), 'STORAGE_CORRUPT')
})

test('a log record embedded in the data of an entry is treated as data', async (t) => {
  const location = await temporaryDirectory(t)
  await writeLog(location, 9)
  const [name = ''] = await listSegments(location)
  const data = new Uint8Array((await readFile(join(location, name))).subarray(0, 600))
  const store = storeAt(location)
  await store.open()
  await store.append({ entries: [{ index: 10, term: 1, type: 'normal', data }] })
  await store.close()
  t.is((await readLog(location)).length, 10)
})

const diskTest = testRequiring('mounts')

diskTest(
  'a full disk fails with STORAGE_FULL, and the log reopens once there is space',
  async (t) => {
    const disk = await temporaryDirectory(t)
    const writer = `"${process.execPath}" "${crashWriter}" "$1/log"`
    const commands = [
      'mount -t tmpfs -o size=1m tmpfs "$1"',
      `${writer} write file`,
      'mount -o remount,size=20m "$1"',
      `${writer} read file`,
    ]
    const shell = ['-m', 'sh', '-ec', commands.join(' && '), 'sh', disk]
    const lines = execFileSync('unshare', shell, { encoding: 'utf8' }).trim().split('\n')
    const failureLine = lines.indexOf('STORAGE_FULL')
    t.true(failureLine > 10, 'some writes are acknowledged before the disk fills')
    t.true(Number(lines.at(-1)) >= Number(lines[failureLine - 1]), 'acknowledged writes survive')
  },
)
