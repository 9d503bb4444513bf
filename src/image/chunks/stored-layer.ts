/**
 * A layer as stored on disk: its unpacked files, plus the files `index`, `rest` (tar metadata) and
 * `places` (chunk locations), from which its tar can be reproduced byte for byte.
 */
import { constants } from 'node:fs'
import { lstat, open, readFile, type FileHandle } from 'node:fs/promises'
import { promisify } from 'node:util'
import { zstdDecompress } from 'node:zlib'
import { SwarmError, asStorageError, hasErrno } from '../../base/errors.ts'
import { sha256, type Digest } from '../oci/digest.ts'
import { forEachConcurrently } from '../for-each-concurrently.ts'
import { decodeIndex, type LayerIndex } from './layer-index.ts'
import { ContentMap, decodeLocations } from './chunk-locations.ts'
import { prefixSums } from './offsets.ts'
import { assembleTar } from './tar-assembly.ts'

const decompress = promisify(zstdDecompress)

/** Maximum number of files that one read opens concurrently. */
const MAX_OPEN_FILES = 8
/** Read-ahead size when streaming a whole layer. */
const READ_AHEAD_BYTES = 1 << 20

export class StoredLayer {
  readonly index: LayerIndex
  /** Digest of the encoded index. Nodes with the same digest have the same chunks. */
  readonly indexDigest: Digest
  readonly #directory: string
  readonly #filesDirectory: string
  readonly #map: ContentMap
  readonly #metadataStarts: Float64Array

  private constructor(
    paths: { readonly directory: string; readonly filesDirectory: string },
    { index, locations }: { readonly index: Uint8Array; readonly locations: Uint8Array },
  ) {
    this.#directory = paths.directory
    this.#filesDirectory = paths.filesDirectory
    this.index = decodeIndex(index)
    this.indexDigest = sha256(index)
    const decoded = decodeLocations(locations)
    this.#map = new ContentMap(this.index, decoded)
    this.#metadataStarts = prefixSums(decoded.metadataBytes)
  }

  /**
   * Opens a layer whose unpacked files are in `filesDirectory`.
   * @throws STORAGE_CORRUPT
   */
  static async open(paths: {
    readonly directory: string
    readonly filesDirectory: string
  }): Promise<StoredLayer> {
    const subject = `layer in ${paths.directory}`
    const damaged = (cause: unknown): SwarmError =>
      new SwarmError('STORAGE_CORRUPT', `${subject}: its index is damaged`, { cause })
    const [index, locations, rest] = await Promise.all([
      readFile(`${paths.directory}/index`),
      readFile(`${paths.directory}/places`),
      lstat(`${paths.directory}/rest`),
    ]).catch((error: unknown) => {
      throw hasErrno(error, 'ENOENT', 'EIO') ? damaged(error) : asStorageError(subject, error)
    })
    try {
      const layer = new StoredLayer(paths, { index, locations })
      if (rest.size >= (layer.#metadataStarts.at(-1) ?? 0)) return layer
    } catch (error) {
      throw damaged(error)
    }
    throw damaged('the file "rest" is truncated')
  }

  /** Returns a file that is missing or too short, if there is one. No content is read. */
  async findTruncatedFile(signal: AbortSignal): Promise<string | undefined> {
    const { sizes, metadataCount } = this.index
    const files = [...this.#map.fileRanges(metadataCount, sizes.length - metadataCount)]
    let truncated: string | undefined
    await forEachConcurrently(files, MAX_OPEN_FILES, async ({ path, length }) => {
      signal.throwIfAborted()
      const stats = await lstat(this.#pathOf(path)).catch((error: unknown) => {
        if (hasErrno(error, 'ENOENT', 'ENOTDIR', 'EIO')) truncated = path
        // A container may be able to reach a file that the daemon cannot.
        else if (!hasErrno(error, 'EACCES', 'ENAMETOOLONG')) throw asStorageError('layer', error)
      })
      if (stats?.isFile() === true && stats.size < length) truncated = path
    })
    return truncated
  }

  encodedIndex(): Promise<Uint8Array> {
    return readFile(`${this.#directory}/index`)
  }

  /**
   * Reads `count` consecutive chunks of one stream (metadata or content) without verifying them.
   */
  async read(first: number, count = 1): Promise<Uint8Array> {
    try {
      return await (first < this.index.metadataCount
        ? this.#readMetadata(first, count)
        : this.#readContent(first, count))
    } catch (error) {
      throw asStorageError('layer', error)
    }
  }

  /**
   * Streams the layer's tar, starting at `offset`.
   * @yields unverified bytes
   */
  tar(offset = 0): AsyncGenerator<Uint8Array, void> {
    return assembleTar(
      this.index,
      withReadAhead(this.index, (...run) => this.read(...run)),
      offset,
    )
  }

  /** Paths within a layer are byte strings, whereas the directory's is text. */
  #pathOf(path: string): Buffer {
    return Buffer.concat([Buffer.from(`${this.#filesDirectory}/`), Buffer.from(path, 'latin1')])
  }

  async #readMetadata(first: number, count: number): Promise<Uint8Array> {
    const start = this.#metadataStarts[first] ?? 0
    const compressed = Buffer.alloc((this.#metadataStarts[first + count] ?? 0) - start)
    await using file = await open(`${this.#directory}/rest`, 'r')
    await readFully(file, compressed, start)
    const chunks: Buffer[] = []
    for (let chunk = first; chunk < first + count; chunk++) {
      const from = (this.#metadataStarts[chunk] ?? 0) - start
      const to = (this.#metadataStarts[chunk + 1] ?? 0) - start
      chunks.push(await decompress(compressed.subarray(from, to)))
    }
    return Buffer.concat(chunks)
  }

  async #readContent(first: number, count: number): Promise<Uint8Array> {
    const { sizes } = this.index
    const bytes = Buffer.alloc(sizes.subarray(first, first + count).reduce((a, b) => a + b, 0))
    let filled = 0
    const parts = [...this.#map.fileRanges(first, count)].map((range) => {
      const part = bytes.subarray(filled, (filled += range.length))
      return { ...range, part }
    })
    await forEachConcurrently(parts, MAX_OPEN_FILES, async ({ path, offset, part }) => {
      await using file = await open(this.#pathOf(path), constants.O_RDONLY | constants.O_NOFOLLOW)
      await readFully(file, part, offset)
    })
    return bytes
  }
}

/** Wraps `read` in a function that returns single chunks but reads ahead in larger runs. */
export function withReadAhead(
  { sizes, metadataCount }: LayerIndex,
  read: (first: number, count: number) => Promise<Uint8Array>,
): (chunk: number) => Promise<Uint8Array> {
  const empty: Uint8Array = new Uint8Array(0)
  const buffers = [
    { next: -1, bytes: empty, end: metadataCount },
    { next: -1, bytes: empty, end: sizes.length },
  ]
  return async (chunk) => {
    const run = buffers[chunk < metadataCount ? 0 : 1]
    if (run === undefined) return empty
    if (run.next !== chunk || run.bytes.length === 0) {
      let count = 0
      for (let ahead = 0; chunk + count < run.end && ahead < READ_AHEAD_BYTES; count++) {
        ahead += sizes[chunk + count] ?? 0
      }
      run.bytes = await read(chunk, count)
    }
    const size = sizes[chunk] ?? 0
    const bytes = run.bytes.subarray(0, size)
    run.bytes = run.bytes.subarray(size)
    run.next = chunk + 1
    return bytes
  }
}

/**
 * Reads until `bytes` is full.
 * @throws STORAGE_CORRUPT if the file ends first
 */
export async function readFully(file: FileHandle, bytes: Buffer, position: number): Promise<void> {
  for (let filled = 0; filled < bytes.length;) {
    const remaining = bytes.length - filled
    const { bytesRead } = await file.read(bytes, filled, remaining, position + filled)
    if (bytesRead === 0) {
      throw new SwarmError('STORAGE_CORRUPT', 'layer: a file has been truncated')
    }
    filled += bytesRead
  }
}
