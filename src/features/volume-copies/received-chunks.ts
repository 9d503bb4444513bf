/**
 * Stores the chunks that have arrived for a volume until the copy is installed, so that a later
 * attempt does not need them again, even if it takes a new snapshot. Each file holds part of a
 * pack: a sequence of keys, each followed by its chunk. The files are verified instead of synced.
 */
import { mkdir, open, readFile, readdir, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { PackedMap } from '../../base/packed-map.ts'
import { StepSlices } from '../../base/time-slices.ts'
import { CHUNK_DIGEST_BYTES, type LayerIndex } from '../../image/chunks/layer-index.ts'
import type { ChunkRun } from '../../image/chunks/transfer/frame.ts'
import type { DiskReserve } from '../../image/storage/disk-reserve.ts'
import { BufferedFile } from './buffered-file.ts'
import {
  HASHED_BYTES_PER_SLICE,
  KEY_BYTES,
  keyOf,
  sizeOfKey,
} from '../../volumes/scanning/segments.ts'

interface Pack {
  readonly number: number
  readonly path: string
  /** Number of reads that the new volume still needs from this pack. */
  pendingReads: number
}

export class ReceivedChunks implements AsyncDisposable {
  readonly #directory: string
  readonly #reserve: DiskReserve
  readonly #packs = new Map<number, Pack>()
  /** The pack number and offset of each key. The pack may have been deleted. */
  readonly #chunks = new PackedMap<readonly [number, number]>()
  #open: { readonly pack: Pack; readonly file: BufferedFile } | undefined
  #nextNumber = 0

  private constructor(directory: string, reserve: DiskReserve) {
    this.#directory = directory
    this.#reserve = reserve
  }

  static async open(directory: string, reserve: DiskReserve): Promise<ReceivedChunks> {
    const chunks = new ReceivedChunks(directory, reserve)
    await mkdir(directory, { recursive: true, mode: 0o700 })
    for (const name of await readdir(directory)) await chunks.#load(name)
    return chunks
  }

  /** Stores a verified run of a pack's chunks. @throws STORAGE_FULL */
  async add({ sizes, digests }: LayerIndex, run: ChunkRun, content: Uint8Array): Promise<void> {
    const bytes = Buffer.allocUnsafeSlow(content.length + run.count * KEY_BYTES)
    const offsets = new Map<string, number>()
    for (let [chunk, start, end] = [run.first, 0, 0]; end < bytes.length; chunk++) {
      const size = sizes[chunk] ?? 0
      digests.copy(bytes, end, chunk * CHUNK_DIGEST_BYTES, (chunk + 1) * CHUNK_DIGEST_BYTES)
      bytes.writeUInt16BE(size - 1, end + CHUNK_DIGEST_BYTES)
      bytes.set(content.subarray(start, start + size), end + KEY_BYTES)
      offsets.set(bytes.toString('base64', end, end + KEY_BYTES), end + KEY_BYTES)
      start += size
      end += KEY_BYTES + size
    }
    await this.#reserve.consume(bytes.length)
    const pack = this.#addPack(this.#nextNumber)
    await writeFile(pack.path, bytes, { mode: 0o600 })
    for (const [key, offset] of offsets) this.#chunks.set(key, [pack.number, offset])
  }

  /** Forgets which reads are expected. */
  resetReads(): void {
    for (const pack of this.#packs.values()) pack.pendingReads = 0
  }

  /** Announces one read of a chunk, and returns false if the chunk has not arrived. */
  expectRead(key: string): boolean {
    const found = this.#find(key)
    if (found !== undefined) found.pack.pendingReads += 1
    return found !== undefined
  }

  /** Fills `buffer`, and returns false if the chunk has not arrived. */
  async read(key: string, buffer: Buffer): Promise<boolean> {
    const found = this.#find(key)
    if (found === undefined) return false
    const { pack, offset } = found
    if (this.#open?.pack !== pack) {
      await this[Symbol.asyncDispose]()
      this.#open = { pack, file: new BufferedFile(await open(pack.path)) }
    }
    await this.#open.file.read(buffer, offset)
    pack.pendingReads -= 1
    return true
  }

  /** Deletes the packs from which no more reads are expected. */
  async dropUnneeded(): Promise<void> {
    await this[Symbol.asyncDispose]()
    for (const pack of this.#packs.values()) {
      if (pack.pendingReads !== 0) continue
      this.#packs.delete(pack.number)
      await rm(pack.path, { force: true })
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const file = this.#open?.file
    this.#open = undefined
    await file?.[Symbol.asyncDispose]()
  }

  #find(key: string): { readonly pack: Pack; readonly offset: number } | undefined {
    const location = this.#chunks.get(key)
    if (location === undefined) return undefined
    const pack = this.#packs.get(location[0])
    return pack && { pack, offset: location[1] }
  }

  #addPack(number: number): Pack {
    const pack = { number, path: join(this.#directory, String(number)), pendingReads: 0 }
    this.#packs.set(number, pack)
    this.#nextNumber = Math.max(this.#nextNumber, number + 1)
    return pack
  }

  /** Reads a pack up to the first chunk that a crash has damaged. */
  async #load(name: string): Promise<void> {
    const pack = this.#addPack(Number(name))
    const bytes = await readFile(pack.path)
    const slices = new StepSlices(HASHED_BYTES_PER_SLICE)
    for (let offset = KEY_BYTES; offset < bytes.length;) {
      const key = bytes.toString('base64', offset - KEY_BYTES, offset)
      const chunk = bytes.subarray(offset, offset + sizeOfKey(key))
      if (keyOf(chunk) !== key) return
      this.#chunks.set(key, [pack.number, offset])
      offset += chunk.length + KEY_BYTES
      await slices.maybeYield(chunk.length)
    }
  }
}
