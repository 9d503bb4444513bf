/**
 * Builds the layers and blobs of a pack from its frames and from local chunks. Like a download, an
 * entry is collected in a partial layer, which survives an interruption.
 */
import { existsSync } from 'node:fs'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { ChunkSet } from '../chunks/chunk-set.ts'
import { chunkKey } from '../chunks/layer-index.ts'
import { ExpectedFrames, assertDictionary } from '../chunks/transfer/expected-frames.ts'
import { compressChunks, type Frame } from '../chunks/transfer/frame.ts'
import { PartialLayer } from '../chunks/transfer/partial-layer.ts'
import { verifyRun } from '../chunks/transfer/verified-run.ts'
import { digestHex, type Digest } from '../oci/digest.ts'
import type { DiskReserve } from '../storage/disk-reserve.ts'
import type { ImageStorage } from '../storage/local-images.ts'
import { fromBase64, indexOf, invalidPack, type Entry } from './catalogue.ts'
import { NO_LAYERS, dictionariesOf } from './pack-builder.ts'

/** Calls must not overlap. */
export class EntryReceiver {
  readonly #storage: ImageStorage
  readonly #reserve: DiskReserve
  readonly #directory: string
  /** Entries that were assembled wrongly, so that their local chunks are verified next time. */
  readonly #suspects = new Set<Digest>()

  /** `directory` is that of the chunk exchange, whose garbage collection also covers imports. */
  constructor(storage: ImageStorage, reserve: DiskReserve, directory: string) {
    this.#storage = storage
    this.#reserve = reserve
    this.#directory = directory
  }

  /** Returns the chunks that need not be sent, given those that other layers have. */
  async heldChunks(entry: Entry, localChunks: Iterable<number>): Promise<ChunkSet> {
    if (this.#suspects.has(entry.digest) || existsSync(this.#directoryOf(entry))) {
      const partial = await this.#open(entry)
      await partial.close()
      return partial.held
    }
    const held = new ChunkSet(indexOf(entry).sizes.length)
    for (const chunk of localChunks) held.add(chunk)
    return held
  }

  /** @throws INVALID_ARGUMENT, STORAGE_FULL, STORAGE_CORRUPT, ABORTED */
  async receive(entry: Entry, frames: AsyncIterable<Frame>, signal: AbortSignal): Promise<void> {
    const partial = await this.#open(entry)
    let isStored = false
    try {
      const request = { wanted: fromBase64(entry.carried), bases: dictionariesOf(entry) }
      const expected = new ExpectedFrames(partial.index, request)
      for await (const frame of frames) {
        expected.accept(frame.header)
        if (frame.packed.length > 0) await this.#addFrame(entry, partial, frame)
      }
      await copyRepeatedChunks(partial)
      if (!partial.isComplete) throw this.#incomplete(entry)
      await this.#store(entry, partial, signal)
      this.#suspects.delete(entry.digest)
      isStored = true
    } finally {
      await (isStored ? partial.discard() : partial.close())
    }
  }

  async #open(entry: Entry): Promise<PartialLayer> {
    const layers = entry.kind === 'blob' ? NO_LAYERS : this.#storage.layers
    const storage = { directory: this.#directoryOf(entry), layers, reserve: this.#reserve }
    const partial = await PartialLayer.open(storage, fromBase64(entry.index))
    if (this.#suspects.has(entry.digest)) await partial.dropDamaged()
    return partial
  }

  #directoryOf({ digest }: Entry): string {
    return `${this.#directory}/${digestHex(digest)}.pack`
  }

  async #addFrame(entry: Entry, partial: PartialLayer, frame: Frame): Promise<void> {
    const range = frame.header.dictionary
    let dictionary: Uint8Array | undefined
    if (range !== undefined && entry.dictionary !== undefined) {
      const base = await this.#storage.layers.open(entry.dictionary)
      assertDictionary(base.index, range)
      dictionary = await base.read(range.first, range.count)
    }
    const verified = await verifyRun(partial.index, frame, dictionary).catch((cause: unknown) => {
      throw dictionary === undefined ? cause : damagedBase(entry, cause)
    })
    const { run, bytes, packed } = verified
    if (run.count > 0) await partial.add(run, packed ?? (await compressChunks(bytes, 'fast')))
  }

  async #store(entry: Entry, partial: PartialLayer, signal: AbortSignal): Promise<void> {
    const { content, layers } = this.#storage
    const { digest } = entry
    try {
      if (entry.kind === 'layer') {
        await layers.ensure({ digest, diffId: digest, read: () => partial.tar() }, signal)
        return
      }
      await content.download(digest, signal, async (blob) => {
        await blob.clear()
        for await (const bytes of partial.tar()) await blob.append(bytes)
        if (blob.digest === digest) return
        await blob.clear()
        throw invalidPack(`blob ${digest} does not match its digest`)
      })
    } catch (cause) {
      const isWrong = isSwarmError(cause, 'INVALID_ARGUMENT', 'STORAGE_CORRUPT')
      if (!isWrong || (await partial.dropDamaged()) === 0) throw cause
      this.#suspects.add(digest)
      const problem = 'chunks that this node already had are damaged; apply the bundle again'
      throw new SwarmError('STORAGE_CORRUPT', `layer ${digest}: ${problem}`, { cause })
    }
  }

  #incomplete(entry: Entry): SwarmError {
    if (this.#suspects.has(entry.digest)) return damagedBase(entry)
    const problem = 'chunks that this node had have been deleted; apply the bundle again'
    return new SwarmError('UNAVAILABLE', `layer ${entry.digest}: ${problem}`)
  }
}

/** A pack has each chunk once, but a partial layer needs it at every position. */
async function copyRepeatedChunks(partial: PartialLayer): Promise<void> {
  const { index, held } = partial
  const chunks = [...index.sizes.keys()]
  const missing = Map.groupBy(
    chunks.filter((chunk) => !held.has(chunk)),
    (chunk) => chunkKey(index, chunk),
  )
  for (const chunk of chunks) {
    const copies = held.has(chunk) ? missing.get(chunkKey(index, chunk)) : undefined
    if (copies === undefined) continue
    missing.delete(chunkKey(index, chunk))
    const compressed = await compressChunks(await partial.read(chunk, 1), 'fast')
    for (const first of copies) await partial.add({ first, count: 1 }, compressed)
  }
}

function damagedBase({ digest }: Entry, cause?: unknown): SwarmError {
  const problem = 'its previous version on this node is damaged; use a bundle without --since'
  return new SwarmError('STORAGE_CORRUPT', `layer ${digest}: ${problem}`, { cause })
}
