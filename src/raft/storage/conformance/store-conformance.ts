/**
 * Conformance tests for implementations of the storage interfaces, written for ava. Each suite
 * takes a function that creates a fresh storage location. To "reopen" is to create a second store
 * on the same location, as a restarted process would.
 */
import type { ExecutionContext, TestFn } from 'ava'
import { AssertionError, at } from '../../base/assert.ts'
import { isRaftError } from '../../base/errors.ts'
import type { Entry, EntryType, Index, SnapshotMetadata, Term } from '../../core/log/entry.ts'
import { EMPTY_BASE, EMPTY_CONFIGURATION, EMPTY_HARD_STATE } from '../empty-log.ts'
import { PARTIAL_SCENARIOS } from './partial-conformance.ts'
import type { LogContents, LogStore, SnapshotStore } from '../interfaces.ts'
import type { StoragePlace } from '../storage-place.ts'

/** The entry types that `entriesFrom` cycles through. Includes every type. */
const TYPES: readonly EntryType[] = [
  ...Array<EntryType>(4).fill('normal'),
  'confChange',
  'confChangeV2',
  'restore',
]

/** Builds `count` entries of `term` starting at index `first`, each with distinct data. */
export function entriesFrom(first: Index, count: number, term: Term): Entry[] {
  return Array.from({ length: count }, (_, offset) => ({
    index: first + offset,
    term,
    type: at(TYPES, offset % TYPES.length),
    data: new TextEncoder().encode(`entry ${first + offset} of term ${term}`),
  }))
}

async function readText(source: AsyncIterable<Uint8Array>): Promise<string> {
  const decoder = new TextDecoder()
  let text = ''
  for await (const chunk of source) text += decoder.decode(chunk, { stream: true })
  return text
}

/** Converts entry data to plain arrays, so that the type of byte array does not matter. */
function toPlainEntries(entries: readonly Entry[]): unknown[] {
  return entries.map((entry) => ({ ...entry, data: [...entry.data] }))
}

const base = { index: 7, term: 2, conf: { ...EMPTY_CONFIGURATION, voters: [1, 2 ** 52 + 1] } }
const hardState = { term: 3, vote: 2 ** 52 + 1, commit: 7 }

interface OpenedLog {
  readonly store: LogStore
  readonly found: LogContents
}

/** Closes `from`, if given, and opens a new store on the same location. */
type Reopen = (from?: LogStore) => Promise<OpenedLog>
type LogScenario = readonly [string, (t: ExecutionContext, reopen: Reopen) => Promise<void>]

const LOG_SCENARIOS: readonly LogScenario[] = [
  [
    'a new log is empty',
    async (t, reopen) => {
      const { store, found } = await reopen()
      const empty = { hardState: EMPTY_HARD_STATE, base: EMPTY_BASE, lastIndex: 0, tornEntries: 0 }
      t.deepEqual(found, empty)
      t.deepEqual(await store.read(1, 1), [])
      await store.close()
    },
  ],

  [
    'entries and hard state survive a restart',
    async (t, reopen) => {
      const first = await reopen()
      const entries = entriesFrom(1, 10, 1)
      await first.store.append({ entries: entries.slice(0, 4), hardState })
      await first.store.append({ entries: entries.slice(4) })
      const { store, found } = await reopen(first.store)
      t.is(found.lastIndex, 10)
      t.deepEqual(found.hardState, hardState)
      t.deepEqual(toPlainEntries(await store.read(1, 11)), toPlainEntries(entries))
      t.deepEqual(toPlainEntries(await store.read(3, 7)), toPlainEntries(entries.slice(2, 6)))
      await store.close()
    },
  ],

  [
    'hard state can be written alone, and survives an append without it',
    async (t, reopen) => {
      const first = await reopen()
      await first.store.append({ entries: entriesFrom(1, 8, 2) })
      await first.store.append({ entries: [], hardState })
      await first.store.append({ entries: entriesFrom(9, 1, 3) })
      const { store, found } = await reopen(first.store)
      t.deepEqual(found.hardState, hardState)
      t.is(found.lastIndex, 9)
      await store.close()
    },
  ],

  [
    'an append replaces everything from its first index on',
    async (t, reopen) => {
      const first = await reopen()
      await first.store.append({ entries: entriesFrom(1, 5, 1) })
      await first.store.append({ entries: entriesFrom(6, 5, 1) })
      await first.store.append({ entries: entriesFrom(11, 5, 1) })
      await first.store.append({ entries: entriesFrom(8, 2, 2) })
      const expected = [...entriesFrom(1, 5, 1), ...entriesFrom(6, 5, 1).slice(0, 2)]
      expected.push(...entriesFrom(8, 2, 2))
      const { store, found } = await reopen(first.store)
      t.is(found.lastIndex, 9)
      t.deepEqual(toPlainEntries(await store.read(1, 10)), toPlainEntries(expected))
      await store.append({ entries: entriesFrom(8, 1, 3) })
      await store.append({ entries: entriesFrom(1, 3, 4) })
      const reopened = await reopen(store)
      t.is(reopened.found.lastIndex, 3)
      t.deepEqual(
        toPlainEntries(await reopened.store.read(1, 4)),
        toPlainEntries(entriesFrom(1, 3, 4)),
      )
      await reopened.store.close()
    },
  ],

  [
    'compaction durably drops the start of the log',
    async (t, reopen) => {
      const first = await reopen()
      for (let index = 1; index <= 10; index += 5) {
        await first.store.append({ entries: entriesFrom(index, 5, 2), hardState })
      }
      await first.store.compact(base)
      await first.store.compact({ ...base, index: 3 })
      const { store, found } = await reopen(first.store)
      t.deepEqual(found.base, base)
      t.is(found.lastIndex, 10)
      t.deepEqual(
        toPlainEntries(await store.read(8, 11)),
        toPlainEntries(entriesFrom(6, 5, 2).slice(2)),
      )
      await store.append({ entries: entriesFrom(8, 1, 3) })
      await store.compact({ ...base, index: 8, term: 3 })
      const reopened = await reopen(store)
      t.is(reopened.found.lastIndex, 8)
      t.is(reopened.found.base.index, 8)
      await reopened.store.append({ entries: entriesFrom(9, 1, 3) })
      await reopened.store.close()
    },
  ],

  [
    'a reset leaves only the new base and hard state',
    async (t, reopen) => {
      const first = await reopen()
      await first.store.append({ entries: entriesFrom(1, 5, 1) })
      await first.store.reset(base, hardState)
      const { store, found } = await reopen(first.store)
      t.deepEqual(found, { hardState, base, lastIndex: 7, tornEntries: 0 })
      await store.append({ entries: entriesFrom(8, 2, 3) })
      t.deepEqual(toPlainEntries(await store.read(8, 10)), toPlainEntries(entriesFrom(8, 2, 3)))
      await store.close()
    },
  ],

  [
    'a gap, an out-of-range read and use of a closed store are errors',
    async (t, reopen) => {
      const { store } = await reopen()
      await store.append({ entries: entriesFrom(1, 3, 1) })
      await t.throwsAsync(store.append({ entries: entriesFrom(5, 1, 1) }), {
        instanceOf: AssertionError,
      })
      await t.throwsAsync(store.read(2, 5), { instanceOf: AssertionError })
      await store.close()
      const failure = await t.throwsAsync(store.append({ entries: entriesFrom(4, 1, 1) }))
      t.true(isRaftError(failure, 'SHUTTING_DOWN'))
    },
  ],

  [
    'any sequence of writes reads back the same as an in-memory model',
    async (t, reopen) => {
      let { store } = await reopen()
      let model: Entry[] = []
      let start = 0
      for (let step = 1; step <= 60; step += 1) {
        const last = start + model.length
        const first = Math.max(start + 1, last + 1 - (step % 4 === 0 ? step % 6 : 0))
        const entries = entriesFrom(first, 1 + (step % 5), step)
        await store.append({ entries, hardState: { term: step, vote: 0, commit: start } })
        model = [...model.slice(0, first - start - 1), ...entries]
        if (step % 9 === 0) {
          const index = start + Math.ceil(model.length / 2)
          const { term } = at(model, index - start - 1)
          await store.compact({ index, term, conf: EMPTY_CONFIGURATION })
          model = model.slice(index - start)
          start = index
          await store.append({ entries: [], hardState: { term: step, vote: 0, commit: start } })
        }
        if (step % 13 === 0) ({ store } = await reopen(store))
        t.deepEqual(
          toPlainEntries(await store.read(start + 1, start + model.length + 1)),
          toPlainEntries(model),
        )
      }
      await store.close()
    },
  ],
]

/** Registers the conformance tests for a `LogStore`. */
export function logStoreConformance(
  test: TestFn,
  name: string,
  createStorage: () => Promise<StoragePlace<LogStore>>,
): void {
  for (const [title, run] of LOG_SCENARIOS) {
    test(`${name}: ${title}`, async (t) => {
      const storage = await createStorage()
      t.teardown(() => storage.dispose())
      await run(t, async (from) => {
        await from?.close()
        const store = storage.store()
        return { store, found: await store.open() }
      })
    })
  }
}

const conf = { ...EMPTY_CONFIGURATION, voters: [1, 2, 2 ** 52 + 1], learners: [4] }
const metadataAt = (index: Index): SnapshotMetadata => ({ index, term: 2, conf })
const membership = new TextEncoder().encode('members')

async function write(store: SnapshotStore, index: Index, parts: string[]): Promise<string> {
  const sink = await store.create(metadataAt(index), membership)
  for (const part of parts) await sink.write(new TextEncoder().encode(part))
  return (await sink.commit()).id
}

type SnapshotStorage = StoragePlace<SnapshotStore>
type SnapshotScenario = readonly [
  string,
  (t: ExecutionContext, storage: SnapshotStorage) => Promise<void>,
]

const SNAPSHOT_SCENARIOS: readonly SnapshotScenario[] = [
  [
    'a snapshot is listed once it is complete, and can be read back',
    async (t, storage) => {
      const first = storage.store()
      await first.open()
      t.deepEqual(await first.list(), [])
      const sink = await first.create(metadataAt(5), membership)
      await sink.write(new TextEncoder().encode('hello '))
      t.deepEqual(await first.list(), [])
      await sink.write(new TextEncoder().encode('world'))
      const stored = await sink.commit()
      await first.close()
      const store = storage.store()
      await store.open()
      const listed = at(await store.list(), 0)
      t.is(listed.id, stored.id)
      t.deepEqual(listed.metadata, metadataAt(5))
      t.deepEqual([...listed.membership], [...membership])
      t.is(listed.sizeBytes, 11)
      t.is(await readText(store.read(stored.id)), 'hello world')
      t.is(await readText(store.read(stored.id, 6)), 'world')
      t.is(await readText(store.read(stored.id, 11)), '')
      await store.close()
    },
  ],

  [
    'an empty snapshot can be stored and read',
    async (t, storage) => {
      const store = storage.store()
      await store.open()
      const id = await write(store, 3, [])
      t.is(await readText(store.read(id)), '')
      await store.close()
    },
  ],

  [
    'the two newest snapshots are kept, regardless of creation order',
    async (t, storage) => {
      const store = storage.store()
      await store.open()
      for (const index of [5, 9, 7, 12]) await write(store, index, [`at ${index}`])
      const listed = await store.list()
      t.deepEqual(
        listed.map(({ metadata }) => metadata.index),
        [12, 9],
      )
      const failure = await t.throwsAsync(readText(store.read('2-5-1')))
      t.true(isRaftError(failure, 'NOT_FOUND'))
      await store.close()
    },
  ],

  [
    'a cancelled snapshot leaves nothing behind',
    async (t, storage) => {
      const store = storage.store()
      await store.open()
      const sink = await store.create(metadataAt(5), membership)
      await sink.write(new Uint8Array(10))
      await sink.cancel()
      t.deepEqual(await store.list(), [])
      await t.throwsAsync(sink.commit())
      await store.close()
    },
  ],

  [
    'a snapshot that is being read outlives newer ones',
    async (t, storage) => {
      const store = storage.store()
      await store.open()
      const part = 'x'.repeat(300_000)
      const id = await write(store, 5, [part, part])
      const reading = store.read(id)[Symbol.asyncIterator]()
      let length = (await reading.next()).value?.length ?? 0
      for (const index of [6, 7, 8]) await write(store, index, ['newer'])
      for (let step = await reading.next(); step.done !== true; step = await reading.next()) {
        length += step.value.length
      }
      t.is(length, 600_000)
      t.deepEqual(
        (await store.list()).map(({ metadata }) => metadata.index),
        [8, 7],
      )
      await store.close()
    },
  ],
]

/** Registers the conformance tests for a `SnapshotStore`. */
export function snapshotStoreConformance(
  test: TestFn,
  name: string,
  createStorage: () => Promise<SnapshotStorage>,
): void {
  for (const [title, run] of [...SNAPSHOT_SCENARIOS, ...PARTIAL_SCENARIOS]) {
    test(`${name}: ${title}`, async (t) => {
      const storage = await createStorage()
      t.teardown(() => storage.dispose())
      await run(t, storage)
    })
  }
}
