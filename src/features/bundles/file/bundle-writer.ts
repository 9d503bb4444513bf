/**
 * Writes a bundle file in one pass. The parts get their final names only once all of them are
 * complete and synced, so an interrupted write leaves an earlier bundle of that name intact.
 */
import { createHash, randomUUID } from 'node:crypto'
import { open, rename, rm, type FileHandle } from 'node:fs/promises'
import { dirname } from 'node:path'
import { at } from '../../../base/assert.ts'
import { syncPath } from '../../../base/durable-file.ts'
import { ignoreErrno, invalidArgument, SwarmError } from '../../../base/errors.ts'
import { memoryText } from '../../../formats/size-text.ts'
import { BLOCK_BYTES } from '../../../formats/tar/tar-header.ts'
import { tarEnd, tarHeader, tarPadding } from '../../../formats/tar/tar-writer.ts'
import { statOutput } from '../../../host/files/output-path.ts'
import { digestFromHex, type Digest } from '../../../image/oci/digest.ts'
import { writeAt } from '../../../image/storage/write-at.ts'
import { asFileError } from './file-errors.ts'
import {
  HEAD_BYTES_MAX,
  LABEL_BYTES,
  PARTS_MAX,
  bundleId,
  encodeLabel,
  findParts,
  partPath,
  type BundleHead,
  type MemberName,
  type Section,
} from './part-format.ts'
import { isBundlePart } from './part-reader.ts'

/** The largest file that FAT32 can store. */
export const FAT32_PART_BYTES = 2 ** 32 - 1
export const PART_BYTES_MIN = 16 << 10
/** Larger members would need a longer tar header, so they are continued in another member. */
const MEMBER_BYTES_MAX = 2 ** 32

export interface WrittenBundle {
  readonly paths: readonly string[]
  /** The total size of all parts. */
  readonly sizeBytes: number
}

export class BundleWriter implements AsyncDisposable {
  readonly #path: string
  readonly #partBytes: number
  readonly #parts: PartWriter[] = []
  #contentBytes = 0

  private constructor(path: string, partBytes: number) {
    this.#path = path
    this.#partBytes = partBytes
  }

  /**
   * Starts a bundle. If it grows beyond `partBytes`, it is split into `PATH.001`, `PATH.002` and so
   * on. Disposing of the writer before {@link finish} deletes what it has written.
   */
  static async create(
    path: string,
    { partBytes = Number.MAX_SAFE_INTEGER }: { readonly partBytes?: number | undefined } = {},
  ): Promise<BundleWriter> {
    if (!(partBytes >= PART_BYTES_MIN)) {
      throw invalidArgument(`${path}: a part must be at least ${memoryText(PART_BYTES_MIN)}`)
    }
    const existing = await statOutput(path)
    if (existing?.isFile() === false) {
      throw invalidArgument(`${path}: not a regular file; specify a file name`)
    }
    const writer = new BundleWriter(path, partBytes - (partBytes % BLOCK_BYTES))
    await writer.#withFileErrors(() => writer.#startPart())
    return writer
  }

  /** Appends to the content. The manifest must cover the result. */
  async add(source: AsyncIterable<Uint8Array> | Iterable<Uint8Array>): Promise<Section> {
    const offset = this.#contentBytes
    const hash = createHash('sha256')
    for await (const bytes of source) {
      hash.update(bytes)
      await this.#withFileErrors(() => this.#write('content', bytes))
      this.#contentBytes += bytes.length
    }
    const sizeBytes = this.#contentBytes - offset
    return { offset, sizeBytes, digest: digestFromHex(hash.digest('hex')) }
  }

  /** Writes the head, and durably replaces any earlier bundle of the same name. */
  async finish(head: BundleHead): Promise<WrittenBundle> {
    if (Math.max(head.manifest.length, head.signature.length) > HEAD_BYTES_MAX) {
      const limit = memoryText(HEAD_BYTES_MAX)
      const message = `${this.#path}: the manifest or its signature is larger than ${limit}`
      throw new SwarmError('RESOURCE_EXHAUSTED', message)
    }
    return await this.#withFileErrors(async () => {
      await this.#write('manifest', head.manifest)
      await this.#write('signature', head.signature)
      await this.#current.end()
      const parts = this.#parts
      const checksums = parts.map(({ checksum }) => checksum)
      const id = bundleId(checksums, head)
      for (const [index, part] of parts.entries()) await part.seal(id, index + 1, parts.length)
      const sizeBytes = parts.reduce((sum, part) => sum + part.sizeBytes, 0)
      return { paths: await this.#publish(), sizeBytes }
    })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const part of this.#parts) await part.discard()
  }

  get #current(): PartWriter {
    return at(this.#parts, this.#parts.length - 1)
  }

  async #write(name: MemberName, bytes: Uint8Array): Promise<void> {
    for (let rest = bytes; rest.length > 0;) {
      const written = await this.#current.append(name, rest)
      rest = rest.subarray(written)
      if (written > 0) continue
      await this.#current.end()
      await this.#startPart()
    }
  }

  async #startPart(): Promise<void> {
    if (this.#parts.length === PARTS_MAX) {
      const message = `${this.#path}: more than ${PARTS_MAX} parts; use a larger size for --split`
      throw new SwarmError('RESOURCE_EXHAUSTED', message)
    }
    const path = `${this.#path}.${randomUUID().slice(0, 8)}.partial`
    this.#parts.push(new PartWriter(path, await open(path, 'wx'), this.#partBytes))
  }

  async #publish(): Promise<readonly string[]> {
    const base = this.#path
    const isSplit = this.#parts.length > 1
    const paths = this.#parts.map((_, index) => (isSplit ? partPath(base, index + 1) : base))
    for (const [index, part] of this.#parts.entries()) await rename(part.path, at(paths, index))
    // The remains of an earlier bundle could be opened instead of this one.
    const numbers = [...(await findParts(base)).keys()]
    const others = [base, ...numbers.map((part) => partPath(base, part))]
    for (const path of others) {
      if (!paths.includes(path) && (await isBundlePart(path))) await rm(path)
    }
    // Some network and FUSE file systems cannot sync a directory.
    await syncPath(dirname(base)).catch(ignoreErrno('EINVAL'))
    return paths
  }

  async #withFileErrors<T>(work: () => Promise<T>): Promise<T> {
    try {
      return await work()
    } catch (error) {
      throw asFileError(this.#path, 'write', error)
    }
  }
}

/** Writes one part. Headers and the label are filled in once their values are known. */
class PartWriter {
  readonly path: string
  readonly #file: FileHandle
  readonly #limitBytes: number
  readonly #hash = createHash('sha256')
  #member: { readonly path: MemberName; readonly position: number; sizeBytes: number } | undefined
  #position = LABEL_BYTES

  constructor(path: string, file: FileHandle, partBytes: number) {
    this.path = path
    this.#file = file
    this.#limitBytes = partBytes - tarEnd().length
  }

  get sizeBytes(): number {
    return this.#position
  }

  get checksum(): Digest {
    return digestFromHex(this.#hash.copy().digest('hex'))
  }

  /** Writes as much of `bytes` as fits, and returns how much that was. */
  async append(name: MemberName, bytes: Uint8Array): Promise<number> {
    if (this.#member?.path !== name || this.#member.sizeBytes === MEMBER_BYTES_MAX) {
      await this.#endMember()
      if (this.#position + BLOCK_BYTES >= this.#limitBytes) return 0
      this.#member = { path: name, position: this.#position, sizeBytes: 0 }
      this.#position += BLOCK_BYTES
    }
    const member = this.#member
    const room = Math.min(this.#limitBytes - this.#position, MEMBER_BYTES_MAX - member.sizeBytes)
    const slice = bytes.subarray(0, room)
    await this.#put(slice)
    if (name === 'content') this.#hash.update(slice)
    member.sizeBytes += slice.length
    return slice.length
  }

  async end(): Promise<void> {
    await this.#endMember()
    await this.#put(tarEnd())
    await this.#file.close()
  }

  /** Writes the label and syncs the file. */
  async seal(id: Digest, part: number, parts: number): Promise<void> {
    const { sizeBytes, checksum } = this
    await using file = await open(this.path, 'r+')
    await writeAt(file, encodeLabel({ id, part, parts, sizeBytes, checksum }), 0)
    await file.sync()
  }

  /** Deletes the file, unless it has been renamed. */
  async discard(): Promise<void> {
    await this.#file.close()
    await rm(this.path, { force: true })
  }

  async #endMember(): Promise<void> {
    const member = this.#member
    if (member === undefined) return
    this.#member = undefined
    await writeAt(this.#file, tarHeader(member), member.position)
    await this.#put(tarPadding(member.sizeBytes))
  }

  async #put(bytes: Uint8Array): Promise<void> {
    await writeAt(this.#file, bytes, this.#position)
    this.#position += bytes.length
  }
}
