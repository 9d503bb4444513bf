/**
 * Stages the archive that is passed to `load`. Every file in it becomes a blob in `ingest/` and is
 * hashed as it arrives. As a result, file names are never trusted to describe the content, nothing
 * is buffered in memory, and nothing enters the store until the whole archive has been parsed.
 */
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import type { ContentStore } from '../storage/content-store.ts'
import type { DiskReserve } from '../storage/disk-reserve.ts'
import { documentTooLarge, type StagedBlob } from '../storage/staged-blob.ts'
import type { Digest } from '../oci/digest.ts'
import { decompress } from './decompression.ts'
import type { BlobReader } from '../oci/image-tree.ts'
import { abortError } from '../single-flight.ts'
import { TarReader } from '../../formats/tar/tar-reader.ts'
import type { TarEntry } from '../../formats/tar/tar-header.ts'

/**
 * Maximum number of entries in an archive: images × layers × three files.
 * @limit images Entries in an archive for `image load`.
 */
const MAX_ARCHIVE_ENTRIES = 20_000
/** @limit images Archive for `image load`, uncompressed. */
const MAX_ARCHIVE_BYTES = 64 * 2 ** 30
/** Maximum length of a chain of links. Old docker-archives use links to share layers. */
const MAX_LINKS = 16

/** A staged archive. Call {@link discard} when done; it leaves committed blobs in place. */
export class Archive implements BlobReader {
  readonly #store: ContentStore
  /** Set only while the tar is read. Later, the caller holds the lock that making room needs. */
  #reserve: DiskReserve | undefined
  readonly #files = new Map<string, StagedBlob>()
  readonly #links = new Map<string, string>()
  readonly #byDigest = new Map<Digest, StagedBlob>()
  /** Every staged blob. `#files` is not enough, because a path may occur twice. */
  readonly #blobs = new Set<StagedBlob>()

  private constructor(store: ContentStore, reserve?: DiskReserve) {
    this.#store = store
    this.#reserve = reserve
  }

  /** Creates an empty archive to be filled with {@link add} and {@link addStream}. */
  static empty(store: ContentStore): Archive {
    return new Archive(store)
  }

  /** Reads the whole tar. @throws INVALID_ARGUMENT, RESOURCE_EXHAUSTED, STORAGE_FULL, ABORTED */
  static async stage(
    store: ContentStore,
    tar: AsyncIterable<Uint8Array>,
    { signal, reserve }: { readonly signal?: AbortSignal; readonly reserve?: DiskReserve } = {},
  ): Promise<Archive> {
    const archive = new Archive(store, reserve)
    try {
      await archive.#read(tar, signal)
      archive.#reserve = undefined
      return archive
    } catch (error) {
      await archive.discard()
      if (!isSwarmError(error, 'INVALID_ARGUMENT')) throw error
      throw new SwarmError('INVALID_ARGUMENT', `image archive: ${errorText(error)}`, {
        cause: error,
      })
    }
  }

  /** Returns the staged file at `path`, following links inside the archive. */
  file(path: string): StagedBlob | undefined {
    let target = memberPath(path)
    for (let step = 0; step < MAX_LINKS; step++) {
      const blob = this.#files.get(target)
      const link = this.#links.get(target)
      if (blob !== undefined || link === undefined) return blob
      target = link
    }
    return undefined
  }

  /**
   * Reads a small file.
   * @throws INVALID_ARGUMENT if it is too large
   */
  async readFile(path: string): Promise<Uint8Array | undefined> {
    const blob = this.file(path)
    return blob === undefined ? undefined : readDocument(blob, path)
  }

  /** Adds a locally generated document. */
  async add(bytes: Uint8Array): Promise<StagedBlob> {
    return await this.addStream([bytes])
  }

  /**
   * Adds a locally generated blob.
   * @throws STORAGE_FULL, or any error from `chunks`
   */
  async addStream(chunks: Iterable<Uint8Array> | AsyncIterable<Uint8Array>): Promise<StagedBlob> {
    const blob = await this.#stage()
    for await (const chunk of chunks) await blob.append(chunk)
    await this.#finishBlob(blob)
    return blob
  }

  sizeOf(digest: Digest): number | undefined {
    return this.#byDigest.get(digest)?.sizeBytes ?? this.#store.sizeOf(digest)
  }

  /** Returns a blob of the archive itself, ignoring the store. */
  blob(digest: Digest): StagedBlob | undefined {
    return this.#byDigest.get(digest)
  }

  document(digest: Digest): Promise<Uint8Array> {
    const blob = this.#byDigest.get(digest)
    return blob === undefined ? this.#store.document(digest) : readDocument(blob, `blob ${digest}`)
  }

  /**
   * Adds a blob to the store. Returns false if the store already has it or the archive does not.
   * The archive keeps it too, because a garbage collection may precede another attempt to load it.
   */
  async commit(digest: Digest): Promise<boolean> {
    const blob = this.#byDigest.get(digest)
    if (blob === undefined || this.#store.has(digest)) return false
    await this.#store.link(blob)
    return true
  }

  /** Deletes everything that was not committed. */
  async discard(): Promise<void> {
    for (const blob of this.#blobs) await blob.discard()
  }

  async #read(tar: AsyncIterable<Uint8Array>, signal?: AbortSignal): Promise<void> {
    const reader = new TarReader({ maxEntries: MAX_ARCHIVE_ENTRIES })
    const limits = { subject: 'content', maxOutputBytes: MAX_ARCHIVE_BYTES }
    let currentBlob: StagedBlob | undefined
    for await (const chunk of decompress(tar, limits)) {
      if (signal?.aborted === true) throw abortError('image archive', signal)
      for (const event of reader.push(chunk)) {
        if (event.type === 'entry') currentBlob = await this.#beginEntry(event.entry)
        else if (event.type === 'data') await currentBlob?.append(event.bytes)
        else if (event.type === 'hole') await currentBlob?.appendHole(event.sizeBytes)
        else currentBlob = await this.#finishBlob(currentBlob)
      }
    }
    reader.finish()
  }

  async #beginEntry(entry: TarEntry): Promise<StagedBlob | undefined> {
    const path = memberPath(Buffer.from(entry.path, 'latin1').toString('utf8'))
    const link = Buffer.from(entry.linkPath, 'latin1').toString('utf8')
    if (entry.type === 'hardlink') this.#links.set(path, memberPath(link))
    if (entry.type === 'symlink') {
      const folder = path.slice(0, path.lastIndexOf('/') + 1)
      this.#links.set(path, memberPath(folder + link))
    }
    if (entry.type !== 'file') return undefined
    await this.#reserve?.assertFits(entry.sizeBytes)
    const blob = await this.#stage()
    this.#files.set(path, blob)
    return blob
  }

  async #stage(): Promise<StagedBlob> {
    const blob = await this.#store.stage(this.#reserve)
    this.#blobs.add(blob)
    return blob
  }

  async #finishBlob(blob: StagedBlob | undefined): Promise<undefined> {
    if (blob === undefined) return
    await blob.seal()
    if (!this.#byDigest.has(blob.digest)) this.#byDigest.set(blob.digest, blob)
  }
}

async function readDocument(blob: StagedBlob, subject: string): Promise<Uint8Array> {
  const bytes = await blob.document()
  if (bytes !== undefined) return bytes
  throw documentTooLarge(subject)
}

/** Normalises `./a//b/../c` to `a/c`. A path cannot escape the archive root. */
function memberPath(path: string): string {
  const parts: string[] = []
  for (const part of path.split('/')) {
    if (part === '..') parts.pop()
    else if (part !== '' && part !== '.') parts.push(part)
  }
  return parts.join('/')
}
