/**
 * Images that are being fetched: an empty file for each, `<directory>/unfinished/<hex>`, so that
 * what has come of one is there when the daemon is started anew. Whoever wants the image asks for
 * it again and again; an hour after the last time its parts may go. The time that a machine is off
 * does not count.
 */
import { mkdir, readdir, rm, writeFile } from 'node:fs/promises'
import type { Clock } from '../../base/clock.ts'
import { digestHex, digestFromHex, isDigest } from '../oci/digest.ts'
import type { Digest } from '../oci/digest.ts'
import { UNUSED_MS } from '../gc/retention.ts'

/** The list of one node. */
export class UnfinishedImages {
  readonly #clock: Clock
  readonly #directory: string
  /** When each was asked for last; monotonic. */
  readonly #askedMs: Map<Digest, number>

  private constructor(clock: Clock, directory: string, found: readonly Digest[]) {
    this.#clock = clock
    this.#directory = directory
    this.#askedMs = new Map(found.map((digest) => [digest, clock.monotonicMs()]))
  }

  static async open(clock: Clock, parent: string): Promise<UnfinishedImages> {
    const directory = `${parent}/unfinished`
    await mkdir(directory, { recursive: true, mode: 0o700 })
    const digests = (await readdir(directory)).map(digestFromHex).filter(isDigest)
    return new UnfinishedImages(clock, directory, digests)
  }

  /** The image is being fetched. */
  async begin(digest: Digest): Promise<void> {
    const isNew = !this.#askedMs.has(digest)
    this.#askedMs.set(digest, this.#clock.monotonicMs())
    if (isNew) await writeFile(this.#pathOf(digest), '')
  }

  /** It is here, or nobody wants it. */
  async end(digest: Digest): Promise<void> {
    this.#askedMs.delete(digest)
    await rm(this.#pathOf(digest), { force: true })
  }

  /** Those whose parts are kept. */
  async list(): Promise<readonly Digest[]> {
    const since = this.#clock.monotonicMs() - UNUSED_MS
    for (const [digest, askedMs] of this.#askedMs) if (askedMs < since) await this.end(digest)
    return [...this.#askedMs.keys()]
  }

  #pathOf(digest: Digest): string {
    return `${this.#directory}/${digestHex(digest)}`
  }
}
