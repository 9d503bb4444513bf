/**
 * Makes the index of a layer while it is unpacked, and writes down what its files do not hold. What
 * came out is tried before it is believed: the layer's bytes are not kept in another form.
 */
import { createHash } from 'node:crypto'
import { closeSync, openSync, readSync, writeSync } from 'node:fs'
import { zstdCompressSync, zstdDecompressSync } from 'node:zlib'
import { digestOfHex } from '../oci/digest.ts'
import type { Digest } from '../oci/digest.ts'
import { CHUNK_BYTES } from './chunker.ts'
import { ChunkedStream } from './chunked-stream.ts'
import type { LayerIndex } from './layer-index.ts'
import { ContentMap } from './layer-places.ts'
import type { LayerPlaces } from './layer-places.ts'
import { startsOf } from './starts.ts'
import { tarSteps } from './tar-steps.ts'

/** A file of the layer that has content. */
export interface FileWithContent {
  /** Byte string without a leading slash. */
  readonly path: string
  readonly sizeBytes: number
}

/** Takes a tar, split into content of files and all else. */
export class IndexBuilder {
  /** Open for reading and writing. */
  readonly #restFile: number
  readonly #rest = new ChunkedStream((pieces) => this.#store(pieces))
  readonly #content = new ChunkedStream()
  readonly #restBytes: number[] = []
  readonly #paths: string[] = []
  readonly #runs: number[] = [0]

  /** `restFile` is an open, empty file. */
  constructor(restFile: number) {
    this.#restFile = restFile
  }

  /** Bytes that belong to no file. */
  rest(bytes: Uint8Array): void {
    if (bytes.length === 0) return
    if (this.#runs.length % 2 === 0) this.#runs.push(0)
    this.#runs[this.#runs.length - 1] = (this.#runs.at(-1) ?? 0) + bytes.length
    this.#rest.write(bytes)
  }

  /**
   * Content of a file; what is large enough for a chunk begins one, so that it does not depend on
   * what is before it.
   */
  content(bytes: Uint8Array, { path, sizeBytes }: FileWithContent): void {
    const isNew = this.#runs.length % 2 === 1
    if (isNew) {
      if (sizeBytes >= CHUNK_BYTES.average) this.#content.cut()
      this.#runs.push(0)
      this.#paths.push(path)
    }
    this.#runs[this.#runs.length - 1] = (this.#runs.at(-1) ?? 0) + bytes.length
    this.#content.write(bytes)
    const isLast = this.#runs.at(-1) === sizeBytes
    if (isLast && sizeBytes >= CHUNK_BYTES.average) this.#content.cut()
  }

  /** To be called once, when the tar has ended. */
  finish(): { readonly index: LayerIndex; readonly places: LayerPlaces } {
    this.#rest.cut()
    this.#content.cut()
    const streams = [this.#rest, this.#content]
    const index = {
      sizes: Uint32Array.from(streams.flatMap(({ sizes }) => sizes)),
      digests: Buffer.concat(streams.flatMap(({ digests }) => digests)),
      restCount: this.#rest.sizes.length,
      runs: this.#runs,
    }
    return { index, places: { restBytes: this.#restBytes, paths: this.#paths } }
  }

  #store(pieces: readonly Uint8Array[]): void {
    const packed = zstdCompressSync(Buffer.concat(pieces))
    for (let written = 0; written < packed.length;) {
      written += writeSync(this.#restFile, packed, written)
    }
    this.#restBytes.push(packed.length)
  }
}

/** The digest of the tar that an unpacked layer gives back. `root` is where its files are. */
export function digestOfUnpacked(
  { index, places }: { readonly index: LayerIndex; readonly places: LayerPlaces },
  restFile: number,
  root: string,
): Digest {
  const map = new ContentMap(index, places)
  const restStarts = startsOf(places.restBytes)
  const hash = createHash('sha256')
  const readRest = (chunk: number): Uint8Array => {
    const packed = Buffer.alloc(places.restBytes[chunk] ?? 0)
    readSync(restFile, packed, 0, packed.length, restStarts[chunk] ?? 0)
    return zstdDecompressSync(packed)
  }
  const readContent = (chunk: number): Uint8Array => {
    const bytes = Buffer.alloc(index.sizes[chunk] ?? 0)
    let filled = 0
    for (const { path, offset, length } of map.stretches(chunk, 1)) {
      const file = openSync(Buffer.from(`${root}/${path}`, 'latin1'), 'r')
      readSync(file, bytes, filled, length, offset)
      closeSync(file)
      filled += length
    }
    return bytes
  }
  const steps = tarSteps(index)
  let given: Uint8Array | undefined
  for (let next = steps.next(); next.done !== true; next = steps.next(given)) {
    const step = next.value
    if (step.type === 'bytes') {
      hash.update(step.bytes)
      given = undefined
    } else {
      given = step.chunk < index.restCount ? readRest(step.chunk) : readContent(step.chunk)
    }
  }
  return digestOfHex(hash.digest('hex'))
}
