/**
 * A layer that is on its way here. Chunks that a layer of this node has are taken from there, the
 * others are fetched; whatever is here can be passed on meanwhile.
 */
import { mkdir, readFile, rm } from 'node:fs/promises'
import { writeFileDurably } from '../../../base/durable-file.ts'
import { systemCode } from '../../../base/storage-error.ts'
import { sha256 } from '../../oci/digest.ts'
import type { Digest } from '../../oci/digest.ts'
import type { DiskRoom } from '../../storage/disk-reserve.ts'
import { ChunkFile } from '../chunk-file.ts'
import { ChunkSet } from '../chunk-set.ts'
import { matchesIndex } from '../chunked-stream.ts'
import type { ChunkRun } from './frame.ts'
import { CHUNK_DIGEST_BYTES, decodeIndex } from '../layer-index.ts'
import type { LayerIndex } from '../layer-index.ts'
import { findChunks } from '../local-chunks.ts'
import type { ChunkSource, FoundChunks, LocalChunk, LocalLayers } from '../local-chunks.ts'
import { readingAhead } from '../stored-layer.ts'
import { tarOfChunks } from '../tar-steps.ts'

/** Collects the chunks of one layer. */
export class ArrivingLayer implements ChunkSource {
  readonly index: LayerIndex
  readonly indexDigest: Digest
  readonly held: ChunkSet
  #bases: readonly Digest[]
  readonly #encoded: Uint8Array
  readonly #directory: string
  readonly #layers: LocalLayers
  readonly #file: ChunkFile
  readonly #own: Map<number, LocalChunk>

  private constructor(
    place: { readonly directory: string; readonly layers: LocalLayers },
    found: FoundChunks,
    { index, encoded, file }: IndexedFile,
  ) {
    this.#directory = place.directory
    this.#layers = place.layers
    this.#encoded = encoded
    this.#file = file
    this.#own = found.own
    this.#bases = found.bases
    this.index = index
    this.indexDigest = sha256(encoded)
    this.held = new ChunkSet(index.sizes.length)
    for (const chunk of [...found.own.keys(), ...file.chunks()]) this.held.add(chunk)
  }

  /**
   * Takes up what is in `directory` if it belongs to the same index.
   * @throws INVALID_ARGUMENT for an index that no layer has, STORAGE_FULL
   */
  static async open(
    place: { readonly directory: string; readonly layers: LocalLayers; readonly room: DiskRoom },
    encoded: Uint8Array,
  ): Promise<ArrivingLayer> {
    const { directory, layers, room } = place
    const index = decodeIndex(encoded)
    const known = await storedIndex(directory)
    if (known === undefined || !Buffer.from(encoded).equals(known)) {
      await rm(directory, { recursive: true, force: true })
      await mkdir(directory, { recursive: true, mode: 0o700 })
      await writeFileDurably(`${directory}/index`, encoded)
    }
    const { digests: keys, restCount } = index
    const wanted = { keys, keyBytes: CHUNK_DIGEST_BYTES, restCount }
    const file = await ChunkFile.open(`${directory}/chunks`, index, room)
    return new ArrivingLayer(place, await findChunks(layers, wanted), { index, encoded, file })
  }

  /** Layers of this node that have chunks of it, those with most first. */
  get bases(): readonly Digest[] {
    return this.#bases
  }

  /** One of them may be damaged: what was packed with it came out wrong. */
  forgetBases(): void {
    this.#bases = []
  }

  get isComplete(): boolean {
    return this.held.size === this.index.sizes.length
  }

  /** Bytes of chunks that are not here. */
  get missingBytes(): number {
    let bytes = 0
    for (const [chunk, size] of this.index.sizes.entries()) if (!this.held.has(chunk)) bytes += size
    return bytes
  }

  /** Adds a run that was checked. @throws STORAGE_FULL */
  async add(run: ChunkRun, packed: Uint8Array): Promise<void> {
    await this.#file.add(run, packed)
    for (let chunk = run.first; chunk < run.first + run.count; chunk++) this.held.add(chunk)
  }

  async read(first: number, count: number): Promise<Uint8Array> {
    const parts: Uint8Array[] = []
    for (let chunk = first; chunk < first + count;) {
      const run = this.#ownRun(chunk, first + count - chunk)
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
   * The layer's tar, once all is here.
   * @yields its bytes, which are to be checked against the layer's digest
   */
  tar(): AsyncGenerator<Uint8Array, void> {
    return tarOfChunks(
      this.index,
      readingAhead(this.index, (...run) => this.read(...run)),
    )
  }

  /** Looks for damaged chunks, which are missing from then on. Returns how many there were. */
  async dropDamaged(): Promise<number> {
    const before = this.held.size
    for (const chunk of this.index.sizes.keys()) {
      if (!this.held.has(chunk)) continue
      const bytes = await this.read(chunk, 1).catch(() => undefined)
      if (bytes !== undefined && matchesIndex(this.index, { first: chunk, count: 1 }, bytes))
        continue
      if (!this.#own.delete(chunk)) this.#file.drop(chunk)
      this.held.delete(chunk)
    }
    return before - this.held.size
  }

  /** Ends the work; what was fetched stays for later. */
  close(): Promise<void> {
    return this.#file.close()
  }

  /** Ends the work and deletes what was fetched. */
  async discard(): Promise<void> {
    await this.#file.close()
    await rm(this.#directory, { recursive: true, force: true })
  }

  /** Chunks from `chunk` on that stand in a row in a layer of this node, too. */
  #ownRun(chunk: number, countMax: number): (ChunkRun & { readonly diffId: Digest }) | undefined {
    const first = this.#own.get(chunk)
    if (first === undefined) return undefined
    let count = 1
    for (; count < countMax; count++) {
      const next = this.#own.get(chunk + count)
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

async function storedIndex(directory: string): Promise<Uint8Array | undefined> {
  try {
    return await readFile(`${directory}/index`)
  } catch (error) {
    if (systemCode(error) === 'ENOENT') return undefined
    throw error
  }
}
