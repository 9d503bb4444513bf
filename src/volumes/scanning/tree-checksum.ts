/**
 * Condenses a section of a walk into one checksum, so that a later walk can prove that nothing has
 * changed without comparing the files one by one. It covers the name and metadata of every file.
 * For a file that changed after a cutoff, the ctime proves nothing (`settling.ts`), so the
 * checksum also covers its attributes and content.
 */
import { createCipheriv, hash, type CipherChaCha20Poly1305 } from 'node:crypto'
import type { FileInfo } from '../../host/files/file-inspection.ts'
import type { IsAhead } from './settling.ts'
import type { FileBatch } from './tree-walk.ts'

export const CHECKSUM_KEY_BYTES = 32
const NONCE = Buffer.alloc(12)
const RECORD_BYTES = 64
const CHECKSUM_LENGTH = 22
/** Later than any ctime. */
const ALL_SETTLED_NS = 2n ** 100n

export interface TreeProof {
  /** Unset if no file had changed after it. */
  readonly cutoffNs?: string
  readonly checksum: string
}

/** Computes Poly1305, which is a universal hash as long as its results stay secret. */
export class KeyedChecksum {
  readonly #cipher: CipherChaCha20Poly1305

  constructor(key: Buffer) {
    this.#cipher = createCipheriv('chacha20-poly1305', key, NONCE, { authTagLength: 16 })
  }

  add(bytes: Buffer): this {
    this.#cipher.setAAD(bytes, { plaintextLength: 0 })
    return this
  }

  finish(): string {
    this.#cipher.final()
    return this.#cipher.getAuthTag().toString('base64')
  }
}

export class TreeChecksum {
  readonly cutoffNs: bigint
  readonly #isAhead: IsAhead
  // Each kind of data has its own stream, so that the result does not depend on the batches.
  readonly #records: KeyedChecksum
  readonly #names: KeyedChecksum
  readonly #contents: KeyedChecksum
  #isComplete = true
  #hasRecentFiles = false

  constructor(cutoffNs: bigint, isAhead: IsAhead, key: Buffer) {
    this.cutoffNs = cutoffNs
    this.#isAhead = isAhead
    this.#records = new KeyedChecksum(key)
    this.#names = new KeyedChecksum(key)
    this.#contents = new KeyedChecksum(key)
  }

  /** Starts a checksum that can be compared with `proof`. */
  static like(proof: TreeProof | undefined, isAhead: IsAhead, key: Buffer): TreeChecksum {
    return new TreeChecksum(BigInt(proof?.cutoffNs ?? ALL_SETTLED_NS), isAhead, key)
  }

  /** Whether the file's attributes and content must have been read before it is added. */
  isRecent(file: FileInfo): boolean {
    return file.ctimeNs > this.cutoffNs && !this.#isAhead(file)
  }

  add({ prefix, files }: FileBatch): void {
    const records = new DataView(new ArrayBuffer(files.length * RECORD_BYTES))
    let [text, offset] = ['', 0]
    for (const file of files) {
      writeRecord(records, offset, file)
      offset += RECORD_BYTES
      text += `${prefix}${file.name}\0${file.type}${file.linkPath}\0`
      // The checksum must differ once the clock has reached the ctime.
      if (this.#isAhead(file)) text += '\0'
      if (!this.isRecent(file)) continue
      this.#hasRecentFiles = true
      if (file.xattrs.size > 0) text += JSON.stringify([...file.xattrs])
      if (file.content !== undefined) this.#contents.add(file.content)
      else if (file.type === 'file') this.#isComplete = false
    }
    this.#records.add(Buffer.from(records.buffer))
    this.#names.add(Buffer.from(text, 'latin1'))
  }

  /** Returns undefined if the content of a recent file was missing, because it is not small. */
  finish(): TreeProof | undefined {
    if (!this.#isComplete) return undefined
    const sums = [this.#records, this.#names, this.#contents].map((sum) => sum.finish())
    const checksum = hash('sha256', sums.join(''), 'base64').slice(0, CHECKSUM_LENGTH)
    return this.#hasRecentFiles ? { cutoffNs: String(this.cutoffNs), checksum } : { checksum }
  }
}

function writeRecord(records: DataView, offset: number, file: FileInfo): void {
  records.setBigUint64(offset, file.dev)
  records.setBigUint64(offset + 8, file.ino)
  records.setBigInt64(offset + 16, file.ctimeNs)
  records.setBigInt64(offset + 24, file.mtimeNs)
  records.setFloat64(offset + 32, file.sizeBytes)
  records.setFloat64(offset + 40, file.rdev)
  records.setUint32(offset + 48, file.mode)
  records.setUint32(offset + 52, file.uid)
  records.setUint32(offset + 56, file.gid)
  records.setUint32(offset + 60, file.nlink)
}
