/** Reads the plain files of a bundle as chunks, without extracting them. */
import { buffer } from 'node:stream/consumers'
import { BoundedMap } from '../../../base/bounded-map.ts'
import { ChunkSet } from '../../../image/chunks/chunk-set.ts'
import { chunkKey, type LayerIndex } from '../../../image/chunks/layer-index.ts'
import type { ChunkSource } from '../../../image/chunks/local-chunks.ts'
import { prefixSums } from '../../../image/chunks/offsets.ts'
import { ExpectedFrames } from '../../../image/chunks/transfer/expected-frames.ts'
import { encodeHeader, readFrames, type FrameHeader } from '../../../image/chunks/transfer/frame.ts'
import { verifyRun } from '../../../image/chunks/transfer/verified-run.ts'
import { sha256, type Digest } from '../../../image/oci/digest.ts'
import { fromBase64, indexOf, invalidPack, type Entry } from '../../../image/packs/catalogue.ts'
import { END_OF_ENTRY, assertEnd, framesOfEntry } from '../../../image/packs/pack-frames.ts'
import type { BundleFile } from './bundle-file.ts'
import { readCatalogue, type BundleContent } from './content.ts'
import type { Section } from './part-format.ts'

/** Number of decompressed frames to cache: the current one, and one with repeated chunks. */
const CACHED_FRAMES_MAX = 2

export interface PackedFile {
  readonly name: string
  readonly digest: Digest
  readonly sizeBytes: number
  /** The earlier files that have the chunks which `source.held` lacks. */
  readonly bases: readonly Digest[]
  readonly source: ChunkSource
}

interface StoredFrame {
  readonly header: FrameHeader
  readonly data: Section
}

/** Returns the files in the order of `content.files`. @throws INVALID_ARGUMENT */
export async function openFiles(
  file: BundleFile,
  { files, filePack }: BundleContent,
): Promise<readonly PackedFile[]> {
  if (filePack === undefined) return []
  const { catalogue } = await readCatalogue(file, filePack)
  const frames = readFrames(file.read(filePack.frames))
  const opened = new Map<Digest, Pick<PackedFile, 'bases' | 'source'>>()
  let offset = filePack.frames.offset
  for (const entry of catalogue.entries) {
    const index = indexOf(entry)
    const expected = new ExpectedFrames(index, { wanted: fromBase64(entry.carried), bases: [] })
    const stored: StoredFrame[] = []
    for await (const frame of framesOfEntry(frames)) {
      const { header, packed } = frame
      expected.accept(header)
      offset += encodeHeader(frame).length
      stored.push({ header, data: { offset, sizeBytes: packed.length, digest: sha256(packed) } })
      offset += packed.length
    }
    offset += END_OF_ENTRY.length
    const bases = entry.bases.map(({ digest }) => digest)
    opened.set(entry.digest, { bases, source: chunkSource(file, { entry, index }, stored) })
  }
  await assertEnd(frames)
  return files.map((listed) => {
    const found = opened.get(listed.digest)
    if (found === undefined) throw invalidPack(`the file "${listed.name}" is missing`)
    return { ...listed, ...found }
  })
}

function chunkSource(
  file: BundleFile,
  { entry, index }: { readonly entry: Entry; readonly index: LayerIndex },
  frames: readonly StoredFrame[],
): ChunkSource {
  const starts = prefixSums(index.sizes)
  const locations = new Map<string, { readonly frame: StoredFrame; readonly start: number }>()
  for (const frame of frames) {
    const { first, count } = frame.header
    for (let chunk = first; chunk < first + count; chunk++) {
      locations.set(chunkKey(index, chunk), {
        frame,
        start: (starts[chunk] ?? 0) - (starts[first] ?? 0),
      })
    }
  }
  const held = new ChunkSet(index.sizes.length)
  for (const chunk of index.sizes.keys()) if (locations.has(chunkKey(index, chunk))) held.add(chunk)
  const cache = new BoundedMap<StoredFrame, Uint8Array>(CACHED_FRAMES_MAX)
  const readChunk = async (chunk: number): Promise<Uint8Array> => {
    const location = locations.get(chunkKey(index, chunk))
    if (location === undefined) throw new RangeError(`chunk ${chunk} is not in the bundle`)
    const { frame, start } = location
    const bytes =
      cache.get(frame) ??
      (await verifyRun(index, { ...frame, packed: await buffer(file.read(frame.data)) })).bytes
    cache.set(frame, bytes)
    return Buffer.from(bytes.subarray(start, start + (index.sizes[chunk] ?? 0)))
  }
  const encoded = fromBase64(entry.index)
  return {
    index,
    indexDigest: sha256(encoded),
    ...(held.size < index.sizes.length && { held }),
    encodedIndex: () => Promise.resolve(encoded),
    async read(first, count) {
      const chunks: Uint8Array[] = []
      for (let chunk = first; chunk < first + count; chunk++) chunks.push(await readChunk(chunk))
      return Buffer.concat(chunks)
    },
  }
}
