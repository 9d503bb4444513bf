import { execFileSync } from 'node:child_process'
import { cp, mkdtemp, open, readFile, readdir, rm, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import process from 'node:process'
import test, { type ExecutionContext } from 'ava'
import { isRaftError } from '../base/errors.ts'
import { seededRandom } from '../base/random.ts'
import { needing } from '../../base/testing/needs.ts'
import type { Entry } from '../core/log/entry.ts'
import { entriesFrom, logStoreConformance } from './conformance/store-conformance.ts'
import { EMPTY_CONFIGURATION } from './empty-log.ts'
import { readFileLog } from './file-log-opening.ts'
import { readRecord } from './file-log-records.ts'
import { FileLogStore } from './file-log-store.ts'

const SMALL_SEGMENT_BYTES = 2048
const crashWriter = new URL('conformance/crash-writer.ts', import.meta.url).pathname

const newDirectory = (): Promise<string> => mkdtemp(join(tmpdir(), 'skein-raft-file-log-'))

async function temporary(t: ExecutionContext): Promise<string> {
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

const segmentsOf = async (location: string): Promise<string[]> =>
  (await readdir(location)).filter((name) => name.endsWith('.segment')).toSorted()

/** The code of opening, or the entries that were found. */
async function opened(location: string): Promise<string | readonly Entry[]> {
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

/** Appends batches of three entries until there are `count`; closes the log. */
async function written(location: string, count: number): Promise<void> {
  const store = storeAt(location)
  await store.open()
  for (let first = 1; first <= count; first += 3) {
    const hardState = { term: 1, vote: 1, commit: first - 1 }
    await store.append({ entries: entriesFrom(first, 3, 1), hardState })
  }
  await store.close()
}

const text = (entries: readonly Entry[]): string[] =>
  entries.map(({ data }) => Buffer.from(data).toString())

test('segments follow each other, and compaction deletes those that it covers', async (t) => {
  const location = await temporary(t)
  await written(location, 90)
  const before = await segmentsOf(location)
  t.true(before.length > 2)
  const store = storeAt(location)
  const { lastIndex } = await store.open()
  await store.compact({ index: lastIndex - 4, term: 1, conf: EMPTY_CONFIGURATION })
  const after = await segmentsOf(location)
  t.true(after.length < before.length)
  t.is(after.at(-1), before.at(-1))
  await store.close()
  const found = await opened(location)
  t.true(typeof found !== 'string' && found.at(-1)?.index === lastIndex && found.length === 4)
})

test('a segment is preallocated, and a write beyond its size still goes', async (t) => {
  const location = await temporary(t)
  const store = storeAt(location)
  await store.open()
  const [name = ''] = await segmentsOf(location)
  t.is((await stat(join(location, name))).size, SMALL_SEGMENT_BYTES)
  const data = new Uint8Array(3 * SMALL_SEGMENT_BYTES).fill(7)
  await store.append({ entries: [{ index: 1, term: 1, type: 'normal', data }] })
  await store.append({ entries: entriesFrom(2, 1, 1) })
  await store.close()
  const found = await opened(location)
  t.true(typeof found !== 'string' && found.length === 2 && found[0]?.data.length === data.length)
})

test('a missing segment is corruption, wherever it was', async (t) => {
  const whole = await temporary(t)
  await written(whole, 120)
  const names = await segmentsOf(whole)
  t.true(names.length > 2)
  for (const name of names) {
    const location = `${whole}.copy`
    await cp(whole, location, { recursive: true })
    await rm(join(location, name))
    t.is(await opened(location), 'STORAGE_CORRUPT')
    await rm(location, { recursive: true })
  }
})

test('what a torn write left is cut, and the log goes on behind it', async (t) => {
  const location = await temporary(t)
  await written(location, 9)
  const [name = ''] = await segmentsOf(location)
  const path = join(location, name)
  const bytes = await readFile(path)
  const last = bytes.lastIndexOf('rLg1')
  // The next write as a crash could leave it: its beginning, or its end without the beginning.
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
  const found = await opened(location)
  t.is(found.length, 11)
})

/** What the only segment of a log holds; `undefined`: damage. */
async function heldBy(segment: Buffer) {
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

/** Positions between two at which the whole store is opened on damaged files, too. */
const STORE_STRIDE = 97

/**
 * Every way of `damage` at every byte gives a prefix of the log or a refusal; and with the mark of
 * the newest write only the whole log or a refusal.
 */
async function damagedEverywhere(
  t: ExecutionContext,
  damage: (bytes: Buffer, position: number) => Buffer,
  isMarked: boolean,
): Promise<Set<string>> {
  const location = await temporary(t)
  await written(location, 12)
  const markPath = join(location, 'acknowledged')
  const mark = await readFile(markPath)
  const [name = '', ...others] = await segmentsOf(location)
  t.deepEqual(others, [])
  const whole = await readFile(join(location, name))
  const newest = (await heldBy(whole))?.sequence ?? 0
  const expected = text([1, 4, 7, 10].flatMap((first) => entriesFrom(first, 3, 1)))
  const end = whole.findLastIndex((byte) => byte !== 0) + 20
  const outcomes = new Set<string>()
  for (let position = 0; position < end; position += 1) {
    const damaged = damage(whole, position)
    const held = await heldBy(damaged)
    const isRefused = held === undefined || (isMarked && held.sequence < newest)
    const outcome = isRefused ? 'STORAGE_CORRUPT' : `${held.entries.length} entries`
    outcomes.add(outcome)
    if (!isRefused && text(held.entries).join() !== expected.slice(0, held.entries.length).join()) {
      t.fail(`wrong entries at byte ${position}`)
    }
    if (position % STORE_STRIDE !== 0) continue
    await writeFile(join(location, name), damaged)
    if (isMarked) await writeFile(markPath, mark)
    else await rm(markPath, { force: true })
    const found = await opened(location)
    t.is(typeof found === 'string' ? found : `${found.length} entries`, outcome, `byte ${position}`)
  }
  return outcomes
}

const flipped = (bytes: Buffer, position: number): Buffer => {
  const copy = Buffer.from(bytes)
  copy[position] = (copy[position] ?? 0) ^ (1 << (position % 8))
  return copy
}
const cutOff = (bytes: Buffer, position: number): Buffer => bytes.subarray(0, position)
const zeroed = (bytes: Buffer, position: number): Buffer => Buffer.from(bytes).fill(0, position)

test('a flipped bit anywhere: whole or refused, the newest write is known to be lost', async (t) => {
  const outcomes = await damagedEverywhere(t, flipped, true)
  t.deepEqual([...outcomes].toSorted(), ['12 entries', 'STORAGE_CORRUPT'])
})

test('a flipped bit anywhere, the mark lost too: a prefix or refused', async (t) => {
  const outcomes = await damagedEverywhere(t, flipped, false)
  t.deepEqual([...outcomes].toSorted(), ['12 entries', '9 entries', 'STORAGE_CORRUPT'])
})

test('a file that ends anywhere: whole or refused with the mark, a prefix without', async (t) => {
  const marked = await damagedEverywhere(t, cutOff, true)
  t.deepEqual([...marked].toSorted(), ['12 entries', 'STORAGE_CORRUPT'])
  const outcomes = await damagedEverywhere(t, cutOff, false)
  const prefixes = ['0 entries', '12 entries', '3 entries', '6 entries', '9 entries']
  t.deepEqual([...outcomes].toSorted(), [...prefixes, 'STORAGE_CORRUPT'])
})

test('zeros from anywhere on, as lost blocks leave: a prefix or refused', async (t) => {
  const outcomes = await damagedEverywhere(t, zeroed, false)
  t.true(outcomes.has('9 entries'))
})

test('an older copy of the files betrays that acknowledged writes are lost', async (t) => {
  const location = await temporary(t)
  await written(location, 9)
  const [name = ''] = await segmentsOf(location)
  const older = await readFile(join(location, name))
  const store = storeAt(location)
  await store.open()
  await store.append({ entries: [], hardState: { term: 2, vote: 1, commit: 0 } })
  await store.close()
  await writeFile(join(location, name), older)
  t.is(await opened(location), 'STORAGE_CORRUPT')
})

test('a record of the log inside the data of an entry is data', async (t) => {
  const location = await temporary(t)
  await written(location, 9)
  const [name = ''] = await segmentsOf(location)
  const data = new Uint8Array((await readFile(join(location, name))).subarray(0, 600))
  const store = storeAt(location)
  await store.open()
  await store.append({ entries: [{ index: 10, term: 1, type: 'normal', data }] })
  await store.close()
  t.is((await opened(location)).length, 10)
})

const diskTest = needing('mounts')

diskTest('a really full disk stops the log with a clear code, and space revives it', async (t) => {
  const disk = await temporary(t)
  const writer = `"${process.execPath}" "${crashWriter}" "$1/log"`
  const commands = [
    'mount -t tmpfs -o size=1m tmpfs "$1"',
    `${writer} write file`,
    'mount -o remount,size=20m "$1"',
    `${writer} look file`,
  ]
  const shell = ['-m', 'sh', '-ec', commands.join(' && '), 'sh', disk]
  const lines = execFileSync('unshare', shell, { encoding: 'utf8' }).trim().split('\n')
  const refusal = lines.indexOf('STORAGE_FULL')
  t.true(refusal > 10, 'some writes were acknowledged before')
  t.true(Number(lines.at(-1)) >= Number(lines[refusal - 1]), 'and are there afterwards')
})
