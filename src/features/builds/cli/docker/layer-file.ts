/** Splits a layer's tar into the same chunks as a node does, without unpacking it. */
import { createReadStream } from 'node:fs'
import { open } from 'node:fs/promises'
import { devNull } from 'node:os'
import { posix } from 'node:path'
import { TarReader } from '../../../../formats/tar/tar-reader.ts'
import { IndexBuilder, type FileWithContent } from '../../../../image/chunks/index-builder.ts'
import { encodeIndex, type LayerIndex } from '../../../../image/chunks/layer-index.ts'
import type { ChunkSource } from '../../../../image/chunks/local-chunks.ts'
import { lastAtMost, prefixSums } from '../../../../image/chunks/offsets.ts'
import { PlainFile } from '../../../../image/chunks/plain-file.ts'
import { readFully } from '../../../../image/chunks/stored-layer.ts'
import { sha256, type Digest } from '../../../../image/oci/digest.ts'
import type { PackItem } from '../../../../image/packs/pack-builder.ts'

/** An uncompressed layer on this computer. */
export interface LayerFile {
  readonly path: string
  readonly digest: Digest
  readonly sizeBytes: number
}

export async function chunkLayer(
  { path, ...blob }: LayerFile,
  signal: AbortSignal,
): Promise<PackItem> {
  const index = await indexTar(path, signal)
  const source = index === undefined ? await PlainFile.open(path) : tarChunks(path, index)
  const kind = index === undefined ? 'blob' : 'layer'
  return { identity: { kind, ...blob }, open: () => Promise.resolve(source) }
}

/** Returns undefined if the tar overwrites its own files, because a node keeps that as a blob. */
async function indexTar(path: string, signal: AbortSignal): Promise<LayerIndex | undefined> {
  await using discarded = await open(devNull, 'w')
  const builder = new IndexBuilder(discarded.fd)
  // The node enforces the limits.
  const reader = new TarReader({ maxEntries: Infinity })
  const isDirectory = new Map<string, boolean>()
  let file: FileWithContent | undefined
  for await (const piece of createReadStream(path, { signal }) as AsyncIterable<Buffer>) {
    let consumed = 0
    for (const event of reader.push(piece)) {
      if (event.type === 'entry') {
        const { entry } = event
        const name = posix.resolve('/', entry.path)
        const isMerged = isDirectory.get(name) === true && entry.type === 'directory'
        if (isDirectory.has(name) && !isMerged) return undefined
        isDirectory.set(name, entry.type === 'directory')
        file = entry.type === 'file' && entry.sparse === undefined ? entry : undefined
      } else if (event.type === 'data' && file !== undefined) {
        const start = event.bytes.byteOffset - piece.byteOffset
        builder.addMetadata(piece.subarray(consumed, start))
        builder.addContent(event.bytes, file)
        consumed = start + event.bytes.length
      }
    }
    builder.addMetadata(piece.subarray(consumed))
  }
  return builder.finish().index
}

function tarChunks(path: string, index: LayerIndex): ChunkSource {
  const encoded = encodeIndex(index)
  const tarStarts = prefixSums(index.runs)
  // Chunks cover all runs of metadata first, and then all runs of content.
  const runs = [...index.runs.keys()].toSorted((a, b) => (a % 2) - (b % 2))
  const runStarts = prefixSums(runs.map((run) => index.runs[run] ?? 0))
  const chunkStarts = prefixSums(index.sizes)
  return {
    index,
    indexDigest: sha256(encoded),
    encodedIndex: () => Promise.resolve(encoded),
    async read(first, count) {
      const start = chunkStarts[first] ?? 0
      const bytes = Buffer.alloc((chunkStarts[first + count] ?? 0) - start)
      await using file = await open(path)
      for (let next = lastAtMost(runStarts, start), filled = 0; filled < bytes.length; next++) {
        const part = bytes.subarray(filled, (runStarts[next + 1] ?? 0) - start)
        const offset = start + filled - (runStarts[next] ?? 0)
        await readFully(file, part, (tarStarts[runs[next] ?? 0] ?? 0) + offset)
        filled += part.length
      }
      return bytes
    },
  }
}
