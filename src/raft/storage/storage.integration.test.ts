import { execFileSync } from 'node:child_process'
import { mkdtemp, open, readFile, readdir, rm, writeFile, cp } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import process from 'node:process'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { Level } from 'level'
import { isRaftError } from '../base/errors.ts'
import { testRequiring } from '../../base/testing/needs.ts'
import {
  entriesFrom,
  logStoreConformance,
  snapshotStoreConformance,
} from './conformance/store-conformance.ts'
import { FileSnapshotStore } from './file-snapshot-store.ts'
import { LevelLogStore } from './level-log-store.ts'
import { STATE_KEY, batchKey, encodeBatch, encodeState } from './log-records.ts'
import { MemoryLogStore } from './memory-log-store.ts'
import { MemorySnapshotStore } from './memory-snapshot-store.ts'
import { encodeHeader } from './snapshot-file.ts'
import { computeDigest } from './snapshot-generations.ts'
import { asStorageError } from '../base/storage-error.ts'

const crashWriter = new URL('conformance/crash-writer.ts', import.meta.url).pathname

const newDirectory = (): Promise<string> => mkdtemp(join(tmpdir(), 'skein-raft-storage-'))

async function temporaryDirectory(t: ExecutionContext): Promise<string> {
  const directory = await newDirectory()
  t.teardown(() => rm(directory, { recursive: true, force: true }))
  return directory
}

logStoreConformance(test, 'memory', async () => {
  const store = new MemoryLogStore()
  return { store: () => store, dispose: async () => {} }
})
logStoreConformance(test, 'level', async () => {
  const location = await newDirectory()
  return {
    store: () => new LevelLogStore({ location }),
    dispose: () => rm(location, { recursive: true }),
  }
})
snapshotStoreConformance(test, 'memory', async () => {
  const store = new MemorySnapshotStore()
  return { store: () => store, dispose: async () => {} }
})
snapshotStoreConformance(test, 'file', async () => {
  const directory = await newDirectory()
  return {
    store: () => new FileSnapshotStore({ directory }),
    dispose: () => rm(directory, { recursive: true }),
  }
})

async function tryOpen(location: string): Promise<string> {
  const store = new LevelLogStore({ location })
  try {
    await store.open()
    await store.close()
    return 'ok'
  } catch (error) {
    return isRaftError(error) ? error.code : String(error)
  }
}

/**
 * Writes a log of three batches (1–3, 4–6, 7–9; commit 6) and runs `change` on the raw database.
 */
async function createTamperedLog(
  t: ExecutionContext,
  change: (database: Level<Uint8Array, Uint8Array>) => Promise<unknown>,
): Promise<string> {
  const location = await temporaryDirectory(t)
  const store = new LevelLogStore({ location })
  await store.open()
  for (const first of [1, 4, 7]) {
    const hardState = { term: 1, vote: 1, commit: first - 1 }
    await store.append({ entries: entriesFrom(first, 3, 1), hardState })
  }
  await store.close()
  const database = new Level<Uint8Array, Uint8Array>(join(location, 'level'), {
    keyEncoding: 'view',
    valueEncoding: 'view',
  })
  await database.open()
  await change(database)
  await database.close()
  return location
}

const flipLastBit = (bytes: Uint8Array): Uint8Array => {
  const copy = bytes.slice()
  const last = copy.length - 1
  copy[last] = (copy[last] ?? 0) ^ 1
  return copy
}

test('an untouched log opens', async (t) => {
  t.is(await tryOpen(await createTamperedLog(t, async () => {})), 'ok')
})

test('any damaged batch is reported as corruption, because it was acknowledged', async (t) => {
  for (const first of [1, 4, 7]) {
    const location = await createTamperedLog(t, async (database) => {
      const value = await database.get(batchKey(first))
      await database.put(batchKey(first), flipLastBit(value))
    })
    t.is(await tryOpen(location), 'STORAGE_CORRUPT')
  }
})

test('a gap or a missing tail is reported as corruption', async (t) => {
  for (const first of [1, 4, 7]) {
    const location = await createTamperedLog(t, (database) => database.del(batchKey(first)))
    t.is(await tryOpen(location), 'STORAGE_CORRUPT')
  }
})

test('a damaged or missing state record is corruption, because the vote is lost', async (t) => {
  const missing = await createTamperedLog(t, (database) => database.del(STATE_KEY))
  t.is(await tryOpen(missing), 'STORAGE_CORRUPT')
  const damaged = await createTamperedLog(t, async (database) => {
    const value = await database.get(STATE_KEY)
    await database.put(STATE_KEY, flipLastBit(value))
  })
  t.is(await tryOpen(damaged), 'STORAGE_CORRUPT')
})

test('a misplaced batch, an overlap or a decreasing term is reported as corruption', async (t) => {
  const misplaced = await createTamperedLog(t, (database) => {
    return database.put(batchKey(4), encodeBatch(entriesFrom(5, 2, 1)))
  })
  t.is(await tryOpen(misplaced), 'STORAGE_CORRUPT')
  const overlapping = await createTamperedLog(t, (database) => {
    return database.put(batchKey(4), encodeBatch(entriesFrom(4, 4, 1)))
  })
  t.is(await tryOpen(overlapping), 'STORAGE_CORRUPT')
  const decreasing = await createTamperedLog(t, (database) => {
    return database.put(batchKey(4), encodeBatch(entriesFrom(4, 3, 0)))
  })
  t.is(await tryOpen(decreasing), 'STORAGE_CORRUPT')
})

test('unacknowledged entries beyond the last index are truncated and reported', async (t) => {
  const location = await createTamperedLog(t, async (database) => {
    await database.put(batchKey(10), encodeBatch(entriesFrom(10, 4, 1)))
    await database.put(batchKey(14), flipLastBit(encodeBatch(entriesFrom(14, 1, 1))))
  })
  const store = new LevelLogStore({ location })
  const found = await store.open()
  t.is(found.tornEntries, 5)
  t.is(found.lastIndex, 9)
  await store.append({ entries: entriesFrom(10, 1, 2) })
  await store.close()
  const reopened = new LevelLogStore({ location })
  t.like(await reopened.open(), { tornEntries: 0, lastIndex: 10 })
  await reopened.close()
})

test('restoring an older database is detected as a loss of acknowledged writes', async (t) => {
  const location = await temporaryDirectory(t)
  const older = join(location, 'older')
  const level = join(location, 'level')
  const store = new LevelLogStore({ location })
  await store.open()
  await store.append({ entries: entriesFrom(1, 3, 1) })
  await store.close()
  await cp(level, older, { recursive: true })
  const reopened = new LevelLogStore({ location })
  await reopened.open()
  await reopened.append({ entries: [], hardState: { term: 2, vote: 1, commit: 0 } })
  await reopened.close()
  await rm(level, { recursive: true })
  await cp(older, level, { recursive: true })
  t.is(await tryOpen(location), 'STORAGE_CORRUPT')
})

test("writes lost by truncating LevelDB's own log are detected", async (t) => {
  const location = await temporaryDirectory(t)
  const store = new LevelLogStore({ location })
  await store.open()
  for (let index = 1; index <= 20; index += 1) {
    await store.append({ entries: entriesFrom(index, 1, 1) })
  }
  await store.close()
  const level = join(location, 'level')
  const name = (await readdir(level)).find((each) => each.endsWith('.log')) ?? 'none'
  const file = await open(join(level, name), 'r+')
  const { size } = await file.stat()
  await file.truncate(size - 40)
  await file.close()
  t.is(await tryOpen(location), 'STORAGE_CORRUPT')
})

test("damage in the middle of LevelDB's own log is detected", async (t) => {
  const location = await temporaryDirectory(t)
  const store = new LevelLogStore({ location })
  await store.open()
  for (let index = 1; index <= 100; index += 1) {
    const data = new Uint8Array(2000).fill(index)
    await store.append({ entries: [{ index, term: 1, type: 'normal', data }] })
  }
  await store.close()
  const level = join(location, 'level')
  const name = (await readdir(level)).find((each) => each.endsWith('.log')) ?? 'none'
  const file = await open(join(level, name), 'r+')
  await file.write(new Uint8Array(100).fill(0xee), 0, 100, 70_000)
  await file.close()
  t.is(await tryOpen(location), 'STORAGE_CORRUPT')
})

test('a log that is already in use cannot be opened', async (t) => {
  const location = await temporaryDirectory(t)
  const store = new LevelLogStore({ location })
  await store.open()
  t.is(await tryOpen(location), 'FAILED_PRECONDITION')
  await store.close()
})

test('a state record in an unknown layout is rejected', async (t) => {
  const record = encodeState({
    hardState: { term: 1, vote: 1, commit: 0 },
    lastIndex: 9,
    sequence: 3,
  })
  const location = await createTamperedLog(t, (database) =>
    database.put(STATE_KEY, flipLastBit(record)),
  )
  t.is(await tryOpen(location), 'STORAGE_CORRUPT')
})

test('a full disk is distinguished from other failures', (t) => {
  const text = 'IO error: /data/000005.log: No space left on device'
  const level = Object.assign(new Error(text), { code: 'LEVEL_IO_ERROR' })
  t.is(asStorageError('raft log', level).code, 'STORAGE_FULL')
  const file = Object.assign(new Error('ENOSPC: no space left on device, write'), {
    code: 'ENOSPC',
  })
  t.is(asStorageError('snapshot', file).code, 'STORAGE_FULL')
  t.is(asStorageError('snapshot', new Error('other')).code, 'INTERNAL')
})

test('damaged and unfinished snapshots are skipped in favour of the older one', async (t) => {
  const directory = await temporaryDirectory(t)
  const first = new FileSnapshotStore({ directory })
  await first.open()
  const conf = { voters: [1], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false }
  for (const index of [5, 8]) {
    const sink = await first.create({ index, term: 1, conf }, new Uint8Array())
    await sink.write(new Uint8Array(1000))
    await sink.commit()
  }
  const newest = (await readdir(directory)).find((name) => name.startsWith('1-8-')) ?? 'none'
  const file = await open(join(directory, newest), 'r+')
  await file.truncate(500)
  await file.close()
  await writeFile(join(directory, '1-9-9.snap.tmp'), 'half')
  const store = new FileSnapshotStore({ directory })
  await store.open()
  t.deepEqual(
    (await store.list()).map(({ metadata }) => metadata.index),
    [5],
  )
  t.false((await readdir(directory)).some((name) => name.endsWith('.tmp')))
})

test('a flipped bit in a snapshot is detected before the last chunk is returned', async (t) => {
  const directory = await temporaryDirectory(t)
  const store = new FileSnapshotStore({ directory })
  await store.open()
  const conf = { voters: [1], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false }
  const sink = await store.create({ index: 5, term: 1, conf }, new Uint8Array())
  await sink.write(new Uint8Array(1000))
  const { id } = await sink.commit()
  const file = await open(join(directory, `${id}.snap`), 'r+')
  await file.write(Uint8Array.of(1), 0, 1, 500)
  await file.close()
  const failure = await t.throwsAsync(async () => {
    for await (const chunk of store.read(id)) t.is(chunk.length, 0)
  })
  t.true(isRaftError(failure, 'STORAGE_CORRUPT'))
})

test('the verified part of a damaged or torn partial snapshot is kept', async (t) => {
  const conf = { voters: [1], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false }
  const chunks = [1, 2, 3, 4].map((fill) => new Uint8Array(1000).fill(fill))
  const [metadata, membership] = [{ index: 5, term: 1, conf }, new Uint8Array(3)]
  const identity = { metadata, membership, sizeBytes: 4000, digest: computeDigest(chunks) }
  const headerBytes = encodeHeader(metadata, membership).length
  const corruptions: readonly (readonly [
    string,
    number,
    (file: FileHandle) => Promise<unknown>,
  ])[] = [
    ['.part', 2, (file) => file.write(Uint8Array.of(9), 0, 1, headerBytes + 2500)],
    ['.part', 2, (file) => file.truncate(headerBytes + 2999)],
    ['.part', 0, (file) => file.write(Uint8Array.of(9), 0, 1, headerBytes - 1)],
    ['.part', 3, (file) => file.write(new Uint8Array(500), 0, 500, headerBytes + 3000)],
    ['.marks', 1, (file) => file.truncate(15)],
    ['.marks', 1, (file) => file.write(new Uint8Array(8), 0, 8, 8)],
    ['.marks', 3, (file) => file.write(new Uint8Array(8).fill(255), 0, 8, 24)],
  ]
  for (const [suffix, verified, damage] of corruptions) {
    const directory = await temporaryDirectory(t)
    const first = new FileSnapshotStore({ directory })
    await first.open()
    const sink = await first.resume(identity)
    for (const chunk of chunks.slice(0, 3)) await sink.write(chunk)
    await sink.suspend()
    const name = (await readdir(directory)).find((each) => each.endsWith(suffix)) ?? 'none'
    const file = await open(join(directory, name), 'r+')
    await damage(file)
    await file.close()
    const store = new FileSnapshotStore({ directory })
    await store.open()
    const reopened = await store.resume(identity)
    t.is(reopened.offset, verified * 1000, `${suffix} ${verified}`)
    for (const chunk of chunks.slice(verified)) await reopened.write(chunk)
    const { id } = await reopened.commit()
    t.deepEqual(await readdir(directory), [`${id}.snap`])
  }
})

test('a version 1 snapshot file, which has no digest, is still read', async (t) => {
  const directory = await temporaryDirectory(t)
  const first = new FileSnapshotStore({ directory })
  await first.open()
  const conf = { voters: [1], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false }
  const sink = await first.create({ index: 5, term: 1, conf }, new Uint8Array())
  await sink.write(new Uint8Array(1000).fill(7))
  const stored = await sink.commit()
  const path = join(directory, `${stored.id}.snap`)
  const bytes = await readFile(path)
  const tail = bytes.subarray(-20)
  const old = Buffer.concat([bytes.subarray(0, -52), tail])
  for (const at of [7, old.length - 1]) old[at] = '1'.charCodeAt(0)
  await writeFile(path, old)
  const store = new FileSnapshotStore({ directory })
  await store.open()
  t.deepEqual(await store.list(), [stored])
})

const diskTest = testRequiring('mounts')

diskTest(
  'a full disk fails with STORAGE_FULL, and the log reopens once there is space',
  async (t) => {
    const disk = await temporaryDirectory(t)
    const writer = `"${process.execPath}" "${crashWriter}" "$1/log"`
    const commands = [
      'mount -t tmpfs -o size=2m tmpfs "$1"',
      writer,
      'mount -o remount,size=20m "$1"',
      `${writer} read`,
    ]
    const shell = ['-m', 'sh', '-ec', commands.join(' && '), 'sh', disk]
    const lines = execFileSync('unshare', shell, { encoding: 'utf8' }).trim().split('\n')
    const failureLine = lines.indexOf('STORAGE_FULL')
    t.true(failureLine > 10, 'some writes are acknowledged before the disk fills')
    t.true(Number(lines.at(-1)) >= Number(lines[failureLine - 1]), 'acknowledged writes survive')
  },
)
