/**
 * Decides which chunks a pack carries, and compresses them. A chunk is omitted if the pack already
 * has it, or if the earlier pack describes it. That takes only the earlier pack's fingerprints, but
 * if its layers are still available, they also serve as compression dictionaries.
 */
import { ChunkSet } from '../chunks/chunk-set.ts'
import { chunkKey, type LayerIndex } from '../chunks/layer-index.ts'
import type { ChunkSource, LocalLayers } from '../chunks/local-chunks.ts'
import { FramePacker } from '../chunks/transfer/frame-packer.ts'
import { FRAME_BYTES_MAX, encodeHeader, type ChunkRun } from '../chunks/transfer/frame.ts'
import type { Digest } from '../oci/digest.ts'
import { FINGERPRINT_BYTES, fromBase64, toBase64 } from './catalogue.ts'
import type { Catalogue, Entry, Identity, Summary } from './catalogue.ts'
import { END_OF_ENTRY } from './pack-frames.ts'

export interface PackItem {
  readonly identity: Identity
  readonly open: () => Promise<ChunkSource>
}

export interface BuiltPack extends Pick<Catalogue, 'unchanged' | 'entries'> {
  readonly frames: AsyncIterable<Uint8Array>
}

interface PlannedEntry {
  readonly entry: Entry
  readonly source: ChunkSource
}

interface PackOptions {
  readonly since: readonly Summary[]
  /** The layers that can be read as dictionaries. */
  readonly layers: LocalLayers
}

/** For content that has no other layers to draw on. */
export const NO_LAYERS: LocalLayers = {
  indexedLayers: () => [],
  open: (diffId) => Promise.reject(new RangeError(`layer ${diffId} is not in the list`)),
}

/** A layer's metadata chunks cannot stand in for content chunks, so the key includes the stream. */
export function streamKey(index: LayerIndex, chunk: number): string {
  return streamPrefix(index, chunk) + chunkKey(index, chunk)
}

export async function buildPack(
  items: readonly PackItem[],
  { since, layers }: PackOptions,
): Promise<BuiltPack> {
  const distinct = [...new Map(items.map((item) => [item.identity.digest, item])).values()]
  const digests = new Set(distinct.map(({ identity }) => identity.digest))
  const isKept = ({ digest }: Summary): boolean => digests.has(digest)
  // Later summaries win, and content that stays in use is more likely to be on the receiver.
  const planner = new Planner([...since.filter((old) => !isKept(old)), ...since.filter(isKept)])
  const dictionaries = new Set(layers.indexedLayers().filter((diffId) => !digests.has(diffId)))
  const unchanged: Summary[] = []
  const planned: PlannedEntry[] = []
  for (const { identity, open } of distinct) {
    const old = since.find(({ digest }) => digest === identity.digest)
    // The receiver of a file always asks for its index.
    if (old !== undefined && identity.kind !== 'file') {
      unchanged.push({ ...old, ...identity })
      continue
    }
    const source = await open()
    const { carried, bases } = planner.plan(identity, source.index)
    const entry = {
      ...identity,
      index: toBase64(await source.encodedIndex()),
      carried: toBase64(carried.bytes),
      bases: bases.map(({ digest, sizeBytes }) => ({ digest, sizeBytes })),
      dictionary: bases.find(({ digest }) => dictionaries.has(digest))?.digest,
    }
    planned.push({ entry, source })
  }
  const entries = planned.map(({ entry }) => entry)
  return { unchanged, entries, frames: packFrames(planned, layers) }
}

/** @yields the frames of the chunks that each entry carries */
export async function* packFrames(
  planned: readonly PlannedEntry[],
  layers: LocalLayers,
): AsyncGenerator<Uint8Array, void> {
  const packer = new FramePacker(layers)
  for (const { entry, source } of planned) {
    const receiver = { isThin: true, bases: dictionariesOf(entry) }
    for (const run of runsOf(source.index, entry)) {
      const frame = await packer.buildFrame(source, run, receiver)
      yield Buffer.concat([encodeHeader(frame), frame.packed])
    }
    yield END_OF_ENTRY
  }
}

export function dictionariesOf({ dictionary }: Entry): Digest[] {
  return dictionary === undefined ? [] : [dictionary]
}

class Planner {
  /** The earlier content that has each fingerprint, by scope. */
  readonly #earlier = new Map<string, Map<string, Summary>>()
  /** The chunks that the pack carries so far, by scope. */
  readonly #carried = new Map<string, Set<string>>()

  constructor(since: readonly Summary[]) {
    // A node cannot read the chunks of a blob that it has stored.
    for (const summary of since.filter(({ kind }) => kind !== 'blob')) {
      const owners = this.#earlier.get(scopeOf(summary)) ?? new Map<string, Summary>()
      this.#earlier.set(scopeOf(summary), owners)
      const all = fromBase64(summary.fingerprints).toString('latin1')
      for (let chunk = 0; chunk * FINGERPRINT_BYTES < all.length; chunk++) {
        const fingerprint = all.slice(chunk * FINGERPRINT_BYTES, (chunk + 1) * FINGERPRINT_BYTES)
        owners.set(streamPrefix(summary, chunk) + fingerprint, summary)
      }
    }
  }

  /** The bases are in descending order of shared bytes. */
  plan(
    identity: Identity,
    index: LayerIndex,
  ): { readonly carried: ChunkSet; readonly bases: readonly Summary[] } {
    const scope = scopeOf(identity)
    const seen = this.#carried.get(scope) ?? new Set<string>()
    this.#carried.set(scope, seen)
    const owners = this.#earlier.get(scope)
    const carried = new ChunkSet(index.sizes.length)
    const sharedBytes = new Map<Summary, number>()
    for (const [chunk, size] of index.sizes.entries()) {
      const key = streamKey(index, chunk)
      const owner = owners?.get(key.slice(0, 1 + FINGERPRINT_BYTES))
      if (owner !== undefined) sharedBytes.set(owner, (sharedBytes.get(owner) ?? 0) + size)
      else if (!seen.has(key)) {
        carried.add(chunk)
        seen.add(key)
      }
    }
    const bases = [...sharedBytes].toSorted(([, a], [, b]) => b - a).map(([owner]) => owner)
    return { carried, bases }
  }
}

/** Chunks are shared only between content of the same scope. */
function scopeOf({ kind, digest, name = '' }: Identity): string {
  return `${kind} ${kind === 'blob' ? digest : name}`
}

function streamPrefix({ metadataCount }: Pick<Summary, 'metadataCount'>, chunk: number): string {
  return chunk < metadataCount ? 'm' : 'c'
}

/** @yields the entry's carried chunks, in runs that fit into a frame and stay in one stream */
function* runsOf({ sizes, metadataCount }: LayerIndex, entry: Entry): Generator<ChunkRun, void> {
  const carried = new ChunkSet(sizes.length, fromBase64(entry.carried))
  for (let first = 0; first < sizes.length;) {
    const end = first < metadataCount ? metadataCount : sizes.length
    let count = 0
    for (let bytes = 0; first + count < end && carried.has(first + count); count++) {
      bytes += sizes[first + count] ?? 0
      if (bytes > FRAME_BYTES_MAX) break
    }
    if (count > 0) yield { first, count }
    first += Math.max(count, 1)
  }
}
