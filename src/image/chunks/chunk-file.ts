/**
 * Stores the chunks of a partly downloaded layer. Runs of consecutive chunks are compressed and
 * appended to one file. Each run is preceded by a header with its first chunk number, chunk count
 * and compressed length. An incomplete run left by a crash is truncated when the file is opened, so
 * the download resumes where it stopped.
 */
import { constants } from 'node:fs'
import { open, type FileHandle } from 'node:fs/promises'
import { BoundedMap } from '../../base/bounded-map.ts'
import { asStorageError } from '../../base/errors.ts'
import type { DiskReserve } from '../storage/disk-reserve.ts'
import { writeAt } from '../storage/write-at.ts'
import { decompressChunks, type ChunkRun } from './transfer/frame.ts'
import type { LayerIndex } from './layer-index.ts'

const HEADER_BYTES = 12
/** Number of decompressed runs to cache: one of metadata, one of content and one spare. */
const CACHED_RUNS_MAX = 3

interface StoredRun extends ChunkRun {
  readonly position: number
  readonly compressedBytes: number
}

/** An append-only file of compressed runs, from which single chunks can be read. */
export class ChunkFile {
  readonly #file: FileHandle
  readonly #index: LayerIndex
  readonly #reserve: DiskReserve
  /** The run that contains each stored chunk. */
  readonly #runs = new Map<number, StoredRun>()
  readonly #cache = new BoundedMap<StoredRun, Promise<Uint8Array>>(CACHED_RUNS_MAX)
  #end = 0

  private constructor(file: FileHandle, index: LayerIndex, reserve: DiskReserve) {
    this.#file = file
    this.#index = index
    this.#reserve = reserve
  }

  /**
   * Opens or creates a chunk file.
   * @throws STORAGE_FULL
   */
  static async open(path: string, index: LayerIndex, reserve: DiskReserve): Promise<ChunkFile> {
    try {
      const handle = await open(path, constants.O_RDWR | constants.O_CREAT, 0o600)
      const file = new ChunkFile(handle, index, reserve)
      await file.#resume()
      return file
    } catch (error) {
      throw asStorageError('layer', error)
    }
  }

  /** Returns the numbers of the stored chunks. */
  chunks(): IterableIterator<number> {
    return this.#runs.keys()
  }

  /**
   * Appends a run that was compressed without a dictionary.
   * @throws STORAGE_FULL
   */
  async add(run: ChunkRun, compressed: Uint8Array): Promise<void> {
    const header = Buffer.alloc(HEADER_BYTES)
    for (const [field, number] of [run.first, run.count, compressed.length].entries()) {
      header.writeUInt32BE(number, field * 4)
    }
    await this.#reserve.consume(header.length + compressed.length)
    const position = this.#end
    this.#end += header.length + compressed.length
    try {
      await writeAt(this.#file, Buffer.concat([header, compressed]), position)
    } catch (error) {
      throw asStorageError('layer', error)
    }
    this.#register({ ...run, position, compressedBytes: compressed.length })
  }

  /**
   * Reads a stored chunk without verifying it.
   * @throws INVALID_ARGUMENT if its run is damaged
   */
  async read(chunk: number): Promise<Uint8Array> {
    const run = this.#runs.get(chunk)
    if (run === undefined) throw new RangeError(`chunk ${chunk} is not in the file`)
    const content = this.#cache.get(run) ?? this.#readRun(run)
    this.#cache.set(run, content)
    content.catch(() => this.#cache.delete(run))
    const start = this.#runBytes({ first: run.first, count: chunk - run.first })
    return (await content).subarray(start, start + (this.#index.sizes[chunk] ?? 0))
  }

  /** Forgets a damaged chunk. */
  drop(chunk: number): void {
    this.#runs.delete(chunk)
  }

  close(): Promise<void> {
    return this.#file.close()
  }

  async #resume(): Promise<void> {
    const { size } = await this.#file.stat()
    const header = Buffer.alloc(HEADER_BYTES)
    while (this.#end + HEADER_BYTES <= size) {
      await this.#file.read(header, 0, HEADER_BYTES, this.#end)
      const [first, count] = [header.readUInt32BE(0), header.readUInt32BE(4)]
      const compressedBytes = header.readUInt32BE(8)
      const next = this.#end + HEADER_BYTES + compressedBytes
      if (count === 0 || first + count > this.#index.sizes.length || next > size) break
      this.#register({ first, count, position: this.#end, compressedBytes })
      this.#end = next
    }
    if (this.#end < size) await this.#file.truncate(this.#end)
  }

  #register(run: StoredRun): void {
    for (let chunk = run.first; chunk < run.first + run.count; chunk++) this.#runs.set(chunk, run)
  }

  async #readRun(run: StoredRun): Promise<Uint8Array> {
    const compressed = Buffer.alloc(run.compressedBytes)
    await this.#file.read(compressed, 0, compressed.length, run.position + HEADER_BYTES)
    return await decompressChunks({ packed: compressed }, this.#runBytes(run))
  }

  #runBytes({ first, count }: ChunkRun): number {
    return runBytes(this.#index, { first, count })
  }
}

/** Returns the total size of a run of chunks. */
export function runBytes({ sizes }: LayerIndex, { first, count }: ChunkRun): number {
  let bytes = 0
  for (let chunk = first; chunk < first + count; chunk++) bytes += sizes[chunk] ?? 0
  return bytes
}
