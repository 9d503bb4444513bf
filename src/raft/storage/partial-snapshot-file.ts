/**
 * A snapshot that is being received is stored in two files:
 *
 *   <term>-<index>-<digest>.part    the part of the snapshot file received so far
 *   <term>-<index>-<digest>.marks   for each chunk written: length (4) · CRC-32 (4)
 *
 * A mark is the length and checksum of one chunk. Nothing is synced until the transfer ends, and no
 * write ordering is assumed. Instead, the files are verified when they are opened: the header must
 * match the requested snapshot, and each mark must match its chunk. Both files are truncated at the
 * first mismatch. When the transfer ends, the size and SHA-256 must match what the sender
 * announced, or both files are deleted. A footer left by a crash lies beyond the last marked chunk,
 * so it is truncated too.
 */
import { createHash } from 'node:crypto'
import { constants, open, rm, type FileHandle } from 'node:fs/promises'
import { crc32 } from 'node:zlib'
import type { SnapshotIdentity } from './interfaces.ts'
import { encodeFooter, encodeHeader, readExactly } from './snapshot-file.ts'
import { snapshotMismatch } from './snapshot-generations.ts'

/** Suffixes of the two files. */
export const PARTIAL_SUFFIX = '.part'
export const MARKS_SUFFIX = '.marks'

const CRC_OFFSET = 4
const MARK_BYTES = 8
/** Number of marks to read at a time. */
const MARKS_PER_READ = 4096
/** Largest chunk length accepted in a mark. Real transfers use far smaller chunks. */
const CHUNK_BYTES_MAX = 64 * 1024 * 1024

/** The two open files of a partial snapshot. */
export class PartialSnapshotFile {
  readonly #path: string
  readonly #identity: SnapshotIdentity
  readonly #content: FileHandle
  readonly #marks: FileHandle
  readonly #header: Uint8Array
  readonly #hash = createHash('sha256')
  #checksum = 0
  #markCount = 0
  /** Number of content bytes stored so far. */
  sizeBytes = 0

  private constructor(
    path: string,
    identity: SnapshotIdentity,
    files: { readonly content: FileHandle; readonly marks: FileHandle },
  ) {
    this.#path = path
    this.#identity = identity
    this.#content = files.content
    this.#marks = files.marks
    this.#header = encodeHeader(identity.metadata, identity.membership)
  }

  /**
   * Opens or creates the files at `path` (without suffix) and truncates them to the verified part.
   */
  static async open(path: string, identity: SnapshotIdentity): Promise<PartialSnapshotFile> {
    const flags = constants.O_RDWR | constants.O_CREAT
    const content = await open(path + PARTIAL_SUFFIX, flags, 0o644)
    const marks = await open(path + MARKS_SUFFIX, flags, 0o644)
    const partial = new PartialSnapshotFile(path, identity, { content, marks })
    try {
      await partial.#verify()
      return partial
    } catch (error) {
      await partial.close()
      throw error
    }
  }

  /** Appends a chunk to the content and records its mark. */
  async write(chunk: Uint8Array): Promise<void> {
    if (chunk.length === 0) return
    const mark = new Uint8Array(MARK_BYTES)
    const view = new DataView(mark.buffer)
    view.setUint32(0, chunk.length)
    view.setUint32(CRC_OFFSET, crc32(chunk))
    await writeAt(this.#content, chunk, this.#header.length + this.sizeBytes)
    await writeAt(this.#marks, mark, this.#markCount * MARK_BYTES)
    this.#recordChunk(chunk)
  }

  /**
   * Writes the footer, syncs the content and closes the files.
   * @throws UNAVAILABLE if the content is not the announced snapshot
   */
  async finish(): Promise<void> {
    const { sizeBytes, digest } = this.#identity
    const actualDigest = this.#hash.digest('hex')
    if (this.sizeBytes !== sizeBytes || actualDigest !== digest) {
      await this.close()
      await this.remove()
      throw snapshotMismatch(this.#identity)
    }
    const footer = encodeFooter(sizeBytes, this.#checksum, digest)
    await writeAt(this.#content, footer, this.#header.length + sizeBytes)
    await this.#content.sync()
    await this.close()
  }

  async close(): Promise<void> {
    await this.#content.close()
    await this.#marks.close()
  }

  /** Deletes both files. */
  async remove(): Promise<void> {
    await rm(this.#path + PARTIAL_SUFFIX, { force: true })
    await rm(this.#path + MARKS_SUFFIX, { force: true })
  }

  async #verify(): Promise<void> {
    const header = await readExactly(this.#content, 0, this.#header.length)
    if (header !== undefined && Buffer.compare(header, this.#header) === 0)
      await this.#verifyChunks()
    else await writeAt(this.#content, this.#header, 0)
    await this.#content.truncate(this.#header.length + this.sizeBytes)
    await this.#marks.truncate(this.#markCount * MARK_BYTES)
  }

  /** Accepts chunks in order until one does not match its mark. */
  async #verifyChunks(): Promise<void> {
    const count = Math.floor((await this.#marks.stat()).size / MARK_BYTES)
    while (this.#markCount < count) {
      const from = this.#markCount
      const batch = Math.min(MARKS_PER_READ, count - from)
      const marks = await readExactly(this.#marks, from * MARK_BYTES, batch * MARK_BYTES)
      if (marks === undefined) return
      const view = new DataView(marks.buffer, marks.byteOffset)
      for (let at = 0; at < marks.length; at += MARK_BYTES) {
        const chunk = await this.#readChunk(view.getUint32(at), view.getUint32(at + CRC_OFFSET))
        if (chunk === undefined) return
        this.#recordChunk(chunk)
      }
    }
  }

  async #readChunk(length: number, checksum: number): Promise<Uint8Array | undefined> {
    const isPlausible = length > 0 && length <= CHUNK_BYTES_MAX
    if (!isPlausible || this.sizeBytes + length > this.#identity.sizeBytes) return undefined
    const chunk = await readExactly(this.#content, this.#header.length + this.sizeBytes, length)
    return chunk !== undefined && crc32(chunk) === checksum ? chunk : undefined
  }

  #recordChunk(chunk: Uint8Array): void {
    this.#hash.update(chunk)
    this.#checksum = crc32(chunk, this.#checksum)
    this.sizeBytes += chunk.length
    this.#markCount += 1
  }
}

async function writeAt(file: FileHandle, bytes: Uint8Array, position: number): Promise<void> {
  let written = 0
  while (written < bytes.length) {
    const remaining = bytes.length - written
    written += (await file.write(bytes, written, remaining, position + written)).bytesWritten
  }
}
