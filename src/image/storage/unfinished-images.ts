/**
 * Records the images that are being fetched, as one empty file each in
 * `<directory>/unfinished/<hex>`, so that their partial content survives a daemon restart. A caller
 * that needs an image keeps requesting it. An hour after the last request, the image's content may
 * be garbage-collected. Time during which the machine is off does not count.
 */
import { mkdir, readdir, rm, writeFile } from 'node:fs/promises'
import type { Clock } from '../../base/clock.ts'
import { digestHex, digestFromHex, isDigest, type Digest } from '../oci/digest.ts'
import { RETENTION_MS } from '../gc/retention.ts'

export class UnfinishedImages {
  readonly #clock: Clock
  readonly #directory: string
  /** The monotonic time of each image's last request. */
  readonly #requestedMs: Map<Digest, number>

  private constructor(clock: Clock, directory: string, found: readonly Digest[]) {
    this.#clock = clock
    this.#directory = directory
    this.#requestedMs = new Map(found.map((digest) => [digest, clock.monotonicMs()]))
  }

  static async open(clock: Clock, parent: string): Promise<UnfinishedImages> {
    const directory = `${parent}/unfinished`
    await mkdir(directory, { recursive: true, mode: 0o700 })
    const digests = (await readdir(directory)).map(digestFromHex).filter(isDigest)
    return new UnfinishedImages(clock, directory, digests)
  }

  /** Records that the image is being fetched. */
  async begin(digest: Digest): Promise<void> {
    const isNew = !this.#requestedMs.has(digest)
    this.#requestedMs.set(digest, this.#clock.monotonicMs())
    if (isNew) await writeFile(this.#pathOf(digest), '')
  }

  /** Removes the record of an image that is complete or no longer needed. */
  async end(digest: Digest): Promise<void> {
    this.#requestedMs.delete(digest)
    await rm(this.#pathOf(digest), { force: true })
  }

  /** Runs a fetch. If it fails, what it has fetched is kept for an hour from then. */
  async during<T>(digest: Digest, fetch: () => Promise<T>): Promise<T> {
    await this.begin(digest)
    try {
      const result = await fetch()
      await this.end(digest)
      return result
    } catch (error) {
      await this.begin(digest)
      throw error
    }
  }

  /** Drops expired entries and returns the remaining images. */
  async list(): Promise<readonly Digest[]> {
    const since = this.#clock.monotonicMs() - RETENTION_MS
    for (const [digest, requestedMs] of this.#requestedMs)
      if (requestedMs < since) await this.end(digest)
    return [...this.#requestedMs.keys()]
  }

  #pathOf(digest: Digest): string {
    return `${this.#directory}/${digestHex(digest)}`
  }
}
