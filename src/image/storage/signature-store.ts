/**
 * The cosign signatures on this node, in `<directory>/signatures/<hex of the signed digest>`.
 * Releases that do not know this directory ignore it.
 *
 * Anyone can make up signatures, and a node keeps only a few per image. Each one therefore has a
 * rank, and can displace only those that rank lower, or older ones of its own rank. An unverified
 * signature from a peer displaces nothing.
 */
import { mkdir, readFile, readdir, rm } from 'node:fs/promises'
import { writeFileDurably } from '../../base/durable-file.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { asStorageError, hasErrno } from '../../base/errors.ts'
import type { ImageSignature } from '../oci/cosign-signature.ts'
import { digestFromHex, digestHex, isDigest, type Digest } from '../oci/digest.ts'
import type { RankedSignature, SignatureRank } from '../signatures/ranking.ts'

export class SignatureStore {
  readonly #directory: string
  readonly #signed: Set<Digest>
  readonly #writes = new SerialQueue()

  private constructor(directory: string, signed: readonly Digest[]) {
    this.#directory = directory
    this.#signed = new Set(signed)
  }

  static async open(parent: string): Promise<SignatureStore> {
    const directory = `${parent}/signatures`
    const names = await readdir(directory).catch((error: unknown) => {
      if (hasErrno(error, 'ENOENT')) return []
      throw asStorageError('signatures', error)
    })
    return new SignatureStore(directory, names.map(digestFromHex).filter(isDigest))
  }

  has(digest: Digest): boolean {
    return this.#signed.has(digest)
  }

  /** Returns the signatures of an index or manifest, oldest first. */
  async read(digest: Digest): Promise<readonly ImageSignature[]> {
    return (await this.#readRanked(digest)).map(({ signature }) => signature)
  }

  /**
   * Durably adds signatures of `digest`, up to the limit.
   * @throws STORAGE_FULL
   */
  async add(
    digest: Digest,
    signatures: readonly ImageSignature[],
    rank: SignatureRank,
  ): Promise<void> {
    if (signatures.length === 0) return
    const { withSignatures } = await import('../signatures/ranking.ts')
    await this.#writes.run(async () => {
      const stored = await this.#readRanked(digest)
      const text = JSON.stringify(withSignatures(stored, signatures, rank))
      if (text === JSON.stringify(stored)) return
      try {
        await mkdir(this.#directory, { recursive: true, mode: 0o700 })
        await writeFileDurably(this.#path(digest), Buffer.from(text))
      } catch (error) {
        throw asStorageError(`signatures of ${digest}`, error)
      }
      this.#signed.add(digest)
    })
  }

  /** Deletes the signatures of the images that are no longer needed. */
  collect(shouldKeep: (digest: Digest) => boolean): Promise<void> {
    return this.#writes.run(async () => {
      for (const digest of this.#signed) {
        if (shouldKeep(digest)) continue
        this.#signed.delete(digest)
        await rm(this.#path(digest), { force: true })
      }
    })
  }

  async #readRanked(digest: Digest): Promise<readonly RankedSignature[]> {
    if (!this.has(digest)) return []
    const { decodeRanked } = await import('../signatures/ranking.ts')
    try {
      return decodeRanked(await readFile(this.#path(digest)))
    } catch (error) {
      if (hasErrno(error, 'ENOENT')) return []
      throw asStorageError(`signatures of ${digest}`, error)
    }
  }

  #path(digest: Digest): string {
    return `${this.#directory}/${digestHex(digest)}`
  }
}
