/**
 * Fetches executables from other nodes, serves them, and deletes the unneeded ones. An executable
 * is needed while a rollout keeps it, and for an hour after its last use or the start of the
 * daemon. Any member may fetch any executable, since they all run Skein.
 */
import { join } from 'node:path'
import { backoffMs } from '../../base/backoff.ts'
import { delay, type Timer } from '../../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { LayerExchange } from '../../image/chunks/transfer/layer-exchange.ts'
import type { Digest } from '../../image/oci/digest.ts'
import { serveSearches } from '../../image/peers/holder-search-server.ts'
import type { SearchComponents } from '../../image/peers/holder-search.ts'
import { ExecutableFiles } from './executable-files.ts'
import type { FetchStatus } from './methods.ts'
import { Uploads } from './uploads.ts'
import type { DiskSpace } from '../../host/reclaimer.ts'

export const UNUSED_MS = 60 * 60_000
const BACKOFF = { minMs: 500, maxMs: 60_000 }

export interface StoreOptions {
  readonly directory: string
  /** Undefined unless the daemon is a one-file executable. */
  readonly runningPath: string | undefined
  readonly diskSpace?: DiskSpace
}

interface Download {
  readonly controller: AbortController
  /** Why the last attempt failed. */
  error?: unknown
  /** Ends the wait before the next attempt. */
  retryNow?: () => void
}

export class ReleaseStore {
  readonly files: ExecutableFiles
  readonly uploads: Uploads
  readonly #components: SearchComponents
  readonly #exchange: LayerExchange
  readonly #downloads = new Map<Digest, Download>()
  readonly #running = new Set<Promise<void>>()
  readonly #collections = new SerialQueue()
  /** Monotonic times. Files from before the start count as used at `#openedAtMs`. */
  readonly #usedAtMs = new Map<Digest, number>()
  readonly #openedAtMs: number
  #kept: ReadonlySet<Digest> = new Set()
  #timer: Timer | undefined
  #isClosed = false

  private constructor(components: SearchComponents, files: ExecutableFiles, directory: string) {
    this.#components = components
    this.files = files
    this.uploads = new Uploads(
      {
        files,
        onUse: (digest) => this.#touch(digest),
        tryFetch: (digest, signal) => this.#tryFetch(digest, signal),
      },
      join(directory, 'uploads'),
    )
    this.#exchange = new LayerExchange(
      { ...components, access: { index: 0 } },
      { layers: files, reserve: files.reserve, directory: join(directory, 'partial') },
    )
    this.#exchange.serve(() => Promise.resolve())
    serveSearches(components, (digest) => files.has(digest))
    this.#openedAtMs = components.clock.monotonicMs()
    this.#scheduleCollection()
  }

  /** `components.peers` is the release channel of the chunk exchange. */
  static async open(components: SearchComponents, options: StoreOptions): Promise<ReleaseStore> {
    const { directory, runningPath, diskSpace } = options
    const files = await ExecutableFiles.open(join(directory, 'files'), runningPath, diskSpace)
    return new ReleaseStore(components, files, directory)
  }

  /** Fetches an executable in the background. After a failure, it skips the backoff. */
  fetch(digest: Digest): void {
    this.#touch(digest)
    if (this.#isClosed || this.progress(digest)?.state === 'ready') return
    const earlier = this.#downloads.get(digest)
    if (earlier?.controller.signal.aborted === false) return earlier.retryNow?.()
    const download = { controller: new AbortController() }
    this.#downloads.set(digest, download)
    const done = this.#download(digest, download).finally(() => this.#running.delete(done))
    this.#running.add(done)
  }

  /** Fetches these executables, and keeps them until the next call. */
  keep(digests: readonly Digest[]): void {
    for (const digest of this.#kept) this.#touch(digest)
    this.#kept = new Set(digests)
    for (const digest of digests) this.fetch(digest)
  }

  /** Counts as a use. Returns undefined if the executable is neither here nor being fetched. */
  progress(digest: Digest): Omit<FetchStatus, 'version' | 'digest'> | undefined {
    this.#touch(digest)
    if (this.files.has(digest)) return { state: 'ready', fraction: 1 }
    const download = this.#downloads.get(digest)
    if (download === undefined) return undefined
    const transfer = this.#exchange.transferOf(digest)
    if (transfer !== undefined || download.error === undefined) {
      return { state: 'fetching', fraction: transfer?.fraction ?? 0 }
    }
    const state = isSwarmError(download.error, 'STORAGE_FULL') ? 'failed' : 'fetching'
    return { state, fraction: 0, error: errorText(download.error) }
  }

  /** Deletes what is not needed, such as a second copy of the running executable. Never rejects. */
  collect(): Promise<void> {
    return this.#collections.run(async () => {
      const { clock, log } = this.#components
      const isNeeded = (digest: Digest): boolean => {
        const unusedMs = clock.monotonicMs() - (this.#usedAtMs.get(digest) ?? this.#openedAtMs)
        return digest !== this.files.running && (this.#kept.has(digest) || unusedMs < UNUSED_MS)
      }
      for (const [digest, { controller }] of this.#downloads) {
        if (!isNeeded(digest)) controller.abort()
      }
      try {
        for (const digest of this.files.stored()) {
          if (!isNeeded(digest)) await this.files.remove(digest)
        }
        await this.#exchange.collect(isNeeded)
        await this.uploads.collect(isNeeded)
      } catch (error) {
        log.warn({ err: error }, 'could not delete unused releases')
      }
      const used = [...this.#usedAtMs.keys()]
      if (used.some((digest) => !this.#kept.has(digest) && isNeeded(digest))) {
        this.#scheduleCollection()
      }
    })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isClosed = true
    this.#timer?.cancel()
    for (const { controller } of this.#downloads.values()) controller.abort()
    await Promise.all([...this.#running, this.#collections.settled()])
  }

  /** Retries until the executable is here or the download is cancelled. Never rejects. */
  async #download(digest: Digest, download: Download): Promise<void> {
    const { clock, log } = this.#components
    const { signal } = download.controller
    for (let failures = 0; !signal.aborted; failures++) {
      try {
        if (await this.#tryFetch(digest, signal)) break
        throw new SwarmError('NOT_FOUND', 'no reachable node has the executable')
      } catch (error) {
        download.error = error
        log.debug({ digest, err: error }, 'could not fetch a release')
      }
      const wait = new AbortController()
      download.retryNow = () => wait.abort()
      const delayMs = backoffMs(Math.min(failures, 16), BACKOFF)
      await Promise.allSettled([delay(clock, delayMs, AbortSignal.any([signal, wait.signal]))])
    }
    if (this.#downloads.get(digest) === download) this.#downloads.delete(digest)
    // A download that was abandoned leaves its chunks for the next collection.
    this.#scheduleCollection()
  }

  /** Returns false if no reachable node has the executable. @throws UNAVAILABLE, STORAGE_FULL */
  async #tryFetch(digest: Digest, signal: AbortSignal): Promise<boolean> {
    return this.files.has(digest) || (await this.#exchange.fetch(digest, signal))
  }

  #touch(digest: Digest): void {
    this.#usedAtMs.set(digest, this.#components.clock.monotonicMs())
    this.#scheduleCollection()
  }

  #scheduleCollection(): void {
    if (this.#isClosed) return
    this.#timer ??= this.#components.clock.after(UNUSED_MS, () => {
      this.#timer = undefined
      void this.collect()
    })
  }
}
