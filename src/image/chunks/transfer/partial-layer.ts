/**
 * A layer that is being downloaded. Chunks that exist in other local layers are reused and the
 * others are fetched. Available chunks can be served to peers during the download.
 */
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { asStorageError, ignoreErrno } from '../../../base/errors.ts'
import { sha256, type Digest } from '../../oci/digest.ts'
import type { DiskReserve } from '../../storage/disk-reserve.ts'
import { ChunkFile } from '../chunk-file.ts'
import { ChunkSet } from '../chunk-set.ts'
import { matchesIndex } from '../chunked-stream.ts'
import type { ChunkRun } from './frame.ts'
import { CHUNK_DIGEST_BYTES, decodeIndex, type LayerIndex } from '../layer-index.ts'
import { findChunks } from '../local-chunks.ts'
import type { ChunkSource, FoundChunks, LocalChunk, LocalLayers } from '../local-chunks.ts'
import { withReadAhead } from '../stored-layer.ts'
import { assembleTar } from '../tar-assembly.ts'
import { removeTree } from '../../../host/files/tree-removal.ts'

/** Collects the chunks of one layer. */
export class PartialLayer implements ChunkSource {
  readonly index: LayerIndex
  readonly indexDigest: Digest
  readonly held: ChunkSet
  /** The nodes that have sent chunks since the layer was opened. */
  readonly senders = new Set<string>()
  #bases: readonly Digest[]
  readonly #encoded: Uint8Array
  readonly #directory: string
  readonly #layers: LocalLayers
  readonly #file: ChunkFile
  readonly #localChunks: Map<number, LocalChunk>

  private constructor(
    storage: { readonly directory: string; readonly layers: LocalLayers },
    found: FoundChunks,
    { index, encoded, file }: IndexedFile,
  ) {
    this.#directory = storage.directory
    this.#layers = storage.layers
    this.#encoded = encoded
    this.#file = file
    this.#localChunks = found.localChunks
    this.#bases = found.bases
    this.index = index
    this.indexDigest = sha256(encoded)
    this.held = new ChunkSet(index.sizes.length)
    for (const chunk of [...found.localChunks.keys(), ...file.chunks()]) this.held.add(chunk)
  }

  /**
   * Opens a partial layer, resuming from `directory` if its content belongs to the same index.
   * @throws INVALID_ARGUMENT for an invalid index, STORAGE_FULL
   */
  static async open(
    storage: {
      readonly directory: string
      readonly layers: LocalLayers
      readonly reserve: DiskReserve
    },
    encoded: Uint8Array,
  ): Promise<PartialLayer> {
    const { directory, layers, reserve } = storage
    const index = decodeIndex(encoded)
    const storedIndex = await readStoredIndex(directory)
    if (storedIndex === undefined || !Buffer.from(encoded).equals(storedIndex)) {
      await removeTree(directory)
      await mkdir(directory, { recursive: true, mode: 0o700 })
      // Like the chunks, the index is verified instead of synced.
      await writeFile(`${directory}/index`, encoded, { mode: 0o600 }).catch((error: unknown) => {
        throw asStorageError(`file ${directory}/index`, error)
      })
    }
    const { digests: keys, metadataCount } = index
    const query = { keys, keyBytes: CHUNK_DIGEST_BYTES, metadataCount }
    const file = await ChunkFile.open(`${directory}/chunks`, index, reserve)
    return new PartialLayer(storage, await findChunks(layers, query), { index, encoded, file })
  }

  /** The local layers that share chunks with this one, in descending order of shared bytes. */
  get bases(): readonly Digest[] {
    return this.#bases
  }

  /**
   * Stops offering base layers as dictionaries. Called after a frame fails to decode with a base
   * layer, because that layer may be damaged.
   */
  forgetBases(): void {
    this.#bases = []
  }

  get isComplete(): boolean {
    return this.held.size === this.index.sizes.length
  }

  /** Total size of the missing chunks. */
  get missingBytes(): number {
    let bytes = 0
    for (const [chunk, size] of this.index.sizes.entries()) if (!this.held.has(chunk)) bytes += size
    return bytes
  }

  /**
   * Adds a verified run.
   * @throws STORAGE_FULL
   */
  async add(run: ChunkRun, compressed: Uint8Array): Promise<void> {
    await this.#file.add(run, compressed)
    for (let chunk = run.first; chunk < run.first + run.count; chunk++) this.held.add(chunk)
  }

  async read(first: number, count: number): Promise<Uint8Array> {
    const parts: Uint8Array[] = []
    for (let chunk = first; chunk < first + count;) {
      const run = this.#localRun(chunk, first + count - chunk)
      if (run === undefined) {
        parts.push(await this.#file.read(chunk++))
        continue
      }
      const layer = await this.#layers.open(run.diffId)
      parts.push(await layer.read(run.first, run.count))
      chunk += run.count
    }
    return Buffer.concat(parts)
  }

  encodedIndex(): Promise<Uint8Array> {
    return Promise.resolve(this.#encoded)
  }

  /**
   * Streams the tar of the complete layer.
   * @yields bytes that the caller must verify against the layer's digest
   */
  tar(): AsyncGenerator<Uint8Array, void> {
    return assembleTar(
      this.index,
      withReadAhead(this.index, (...run) => this.read(...run)),
    )
  }

  /** Marks damaged chunks as missing, and returns how many there were. */
  async dropDamaged(): Promise<number> {
    const before = this.held.size
    for (const chunk of this.index.sizes.keys()) {
      if (!this.held.has(chunk)) continue
      const bytes = await this.read(chunk, 1).catch(() => undefined)
      if (bytes !== undefined && matchesIndex(this.index, { first: chunk, count: 1 }, bytes))
        continue
      if (!this.#localChunks.delete(chunk)) this.#file.drop(chunk)
      this.held.delete(chunk)
    }
    return before - this.held.size
  }

  /** Closes the layer and keeps the downloaded chunks for a later attempt. */
  close(): Promise<void> {
    return this.#file.close()
  }

  /** Closes the layer and deletes the downloaded chunks. */
  async discard(): Promise<void> {
    await this.#file.close()
    await removeTree(this.#directory)
  }

  /**
   * Returns the longest run that starts at `chunk` and is stored as consecutive chunks of one local
   * layer.
   */
  #localRun(chunk: number, maxCount: number): (ChunkRun & { readonly diffId: Digest }) | undefined {
    const first = this.#localChunks.get(chunk)
    if (first === undefined) return undefined
    let count = 1
    for (; count < maxCount; count++) {
      const next = this.#localChunks.get(chunk + count)
      if (next?.diffId !== first.diffId || next.chunk !== first.chunk + count) break
    }
    return { diffId: first.diffId, first: first.chunk, count }
  }
}

interface IndexedFile {
  readonly index: LayerIndex
  readonly encoded: Uint8Array
  readonly file: ChunkFile
}

async function readStoredIndex(directory: string): Promise<Uint8Array | undefined> {
  return await readFile(`${directory}/index`).catch(ignoreErrno('ENOENT'))
}
