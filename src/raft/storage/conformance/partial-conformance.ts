/** `SnapshotStore` conformance tests for partial snapshots and pins. */
import type { ExecutionContext } from 'ava'
import { at } from '../../base/assert.ts'
import { isRaftError } from '../../base/errors.ts'
import type { Index } from '../../core/log/entry.ts'
import { EMPTY_CONFIGURATION } from '../empty-log.ts'
import type { PartialSink, SnapshotIdentity, SnapshotStore } from '../interfaces.ts'
import { computeDigest } from '../snapshot-generations.ts'
import type { StoragePlace } from '../storage-place.ts'

type Scenario = readonly [
  string,
  (t: ExecutionContext, storage: StoragePlace<SnapshotStore>) => Promise<void>,
]

const CHUNK_BYTES = 1000
const CHUNKS = 5

function buildChunk(seed: number, position: number): Uint8Array {
  return new Uint8Array(CHUNK_BYTES).fill(seed + position)
}

function buildContent(seed: number): readonly Uint8Array[] {
  return Array.from({ length: CHUNKS }, (_, position) => buildChunk(seed, position))
}

function buildIdentity(index: Index, seed: number, members = 'members'): SnapshotIdentity {
  return {
    metadata: { index, term: 2, conf: { ...EMPTY_CONFIGURATION, voters: [1, 2] } },
    membership: new TextEncoder().encode(members),
    sizeBytes: CHUNKS * CHUNK_BYTES,
    digest: computeDigest(buildContent(seed)),
  }
}

async function openStore(storage: StoragePlace<SnapshotStore>): Promise<SnapshotStore> {
  const store = storage.store()
  await store.open()
  return store
}

/** Writes chunks from the sink's current offset up to, but not including, chunk number `end`. */
async function fill(sink: PartialSink, seed: number, end = CHUNKS): Promise<void> {
  for (let position = sink.offset / CHUNK_BYTES; position < end; position += 1) {
    await sink.write(buildChunk(seed, position))
  }
}

async function writePartial(store: SnapshotStore, identity: SnapshotIdentity, seed: number) {
  const sink = await store.resume(identity)
  await fill(sink, seed, 3)
  await sink.suspend()
}

async function createSnapshot(store: SnapshotStore, index: Index): Promise<string> {
  const sink = await store.create(buildIdentity(index, 0).metadata, new Uint8Array())
  await sink.write(buildChunk(0, index))
  return (await sink.commit()).id
}

async function readContent(store: SnapshotStore, id: string, offset = 0): Promise<Buffer> {
  const parts: Uint8Array[] = []
  for await (const part of store.read(id, offset)) parts.push(part)
  return Buffer.concat(parts)
}

/** The scenarios that `snapshotStoreConformance` runs for partial snapshots and pins. */
export const PARTIAL_SCENARIOS: readonly Scenario[] = [
  [
    'a partial snapshot resumes where it stopped and becomes a normal snapshot',
    async (t, storage) => {
      const identity = buildIdentity(5, 10)
      const first = await openStore(storage)
      await writePartial(first, identity, 10)
      t.deepEqual(await first.list(), [])
      const sink = await first.resume(identity)
      t.is(sink.offset, 3 * CHUNK_BYTES)
      await fill(sink, 10)
      const stored = await sink.commit()
      t.is((await first.resume(buildIdentity(9, 10))).offset, 0, 'no partial data remains')
      await first.close()
      const store = await openStore(storage)
      const listed = at(await store.list(), 0)
      t.is(listed.id, stored.id)
      t.deepEqual(listed.metadata, identity.metadata)
      t.is(listed.digest, identity.digest)
      const expected = Buffer.concat(buildContent(10))
      t.true((await readContent(store, listed.id)).equals(expected))
      t.true((await readContent(store, listed.id, 1234)).equals(expected.subarray(1234)))
      await store.close()
    },
  ],

  [
    'a partial snapshot survives a restart',
    async (t, storage) => {
      const identity = buildIdentity(5, 10)
      const first = await openStore(storage)
      const abandoned = await first.resume(identity)
      await fill(abandoned, 10, 2)
      const store = await openStore(storage)
      const sink = await store.resume(identity)
      t.is(sink.offset, 2 * CHUNK_BYTES)
      await fill(sink, 10)
      await sink.commit()
      t.is((await store.list()).length, 1)
      await abandoned.suspend()
      await store.close()
    },
  ],

  [
    'a partial snapshot with a different position, content, size or membership is dropped',
    async (t, storage) => {
      const store = await openStore(storage)
      const original = buildIdentity(5, 10)
      for (const other of [
        buildIdentity(6, 10),
        buildIdentity(5, 11),
        buildIdentity(5, 10, 'others'),
        { ...original, metadata: { ...original.metadata, term: 3 } },
      ]) {
        await writePartial(store, original, 10)
        const sink = await store.resume(other)
        t.is(sink.offset, 0)
        await sink.suspend()
        const resumed = await store.resume(original)
        t.is(resumed.offset, 0, 'the store keeps only one partial snapshot')
        await resumed.suspend()
      }
      await store.close()
    },
  ],

  [
    'a snapshot that differs from the announced one is rejected and dropped',
    async (t, storage) => {
      const store = await openStore(storage)
      const identity = buildIdentity(5, 10)
      const sink = await store.resume(identity)
      await fill(sink, 11)
      t.true(isRaftError(await t.throwsAsync(sink.commit()), 'UNAVAILABLE'))
      await sink.suspend()
      t.deepEqual(await store.list(), [])
      const short = await store.resume(identity)
      t.is(short.offset, 0)
      await fill(short, 10, 4)
      t.true(isRaftError(await t.throwsAsync(short.commit()), 'UNAVAILABLE'))
      await short.suspend()
      t.deepEqual(await store.list(), [])
      await store.close()
    },
  ],

  [
    'a partial snapshot has one writer, which cannot write once suspended',
    async (t, storage) => {
      const store = await openStore(storage)
      const sink = await store.resume(buildIdentity(5, 10))
      const failure = await t.throwsAsync(store.resume(buildIdentity(6, 10)))
      t.true(isRaftError(failure, 'FAILED_PRECONDITION'))
      await sink.suspend()
      t.true(isRaftError(await t.throwsAsync(sink.write(buildChunk(1, 1))), 'ABORTED'))
      t.true(isRaftError(await t.throwsAsync(sink.commit()), 'ABORTED'))
      await store.close()
    },
  ],

  [
    'a partial snapshot is dropped once the store has a snapshot at least as new',
    async (t, storage) => {
      const store = await openStore(storage)
      await writePartial(store, buildIdentity(5, 10), 10)
      await createSnapshot(store, 4)
      const sink = await store.resume(buildIdentity(5, 10))
      t.is(sink.offset, 3 * CHUNK_BYTES)
      await sink.suspend()
      await createSnapshot(store, 5)
      t.is((await store.resume(buildIdentity(5, 10))).offset, 0)
      await store.close()
    },
  ],

  [
    'a pinned snapshot outlives newer ones until the last pin is released',
    async (t, storage) => {
      const store = await openStore(storage)
      const id = await createSnapshot(store, 5)
      const pins = [store.pin(id), store.pin(id)] as const
      for (const index of [6, 7, 8]) await createSnapshot(store, index)
      const indices = async () => (await store.list()).map(({ metadata }) => metadata.index)
      t.deepEqual(await indices(), [8, 7, 5])
      await pins[0].release()
      await pins[0].release()
      t.is((await readContent(store, id)).length, CHUNK_BYTES)
      t.deepEqual(await indices(), [8, 7, 5])
      await pins[1].release()
      t.deepEqual(await indices(), [8, 7])
      t.true(
        isRaftError(
          t.throws(() => store.pin(id)),
          'NOT_FOUND',
        ),
      )
      await store.close()
    },
  ],
]
