/**
 * Keeps track of the images in Buildah's storage, which are its layer cache, and limits their size.
 * Buildah does not record when it last used an image, so `cache.json` does. That file also maps the
 * inputs of recent builds to their results, so that repeating a build does not start Buildah.
 *
 * Buildah does not sync the files of a layer, so a power cut can damage recent ones. The disk
 * is therefore synced, in the background, before `cache.json` is written, and an image that it
 * does not list is removed when the cache is opened.
 */
import { lstat, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import * as z from 'zod'
import type { Clock } from '../../base/clock.ts'
import { readJsonFile, writeJsonFile } from '../../base/json-file.ts'
import { LatestTask } from '../../base/latest-task.ts'
import { bytesAboveReserve } from '../../host/disk-space.ts'
import { runTool } from '../../host/run-command.ts'
import type { Buildah } from './buildah/buildah.ts'
import { withoutCacheKeys } from './dockerfile/cache-keys.ts'
import { lastInstruction } from './image-config.ts'
import type { CachePruning, CacheRecord } from './interfaces.ts'
import { totalBytes } from '../../base/numbers.ts'
import type { ClockAndLog } from '../../base/components.ts'
import { removeTree } from '../../host/files/tree-removal.ts'

/** A cache with another version is discarded. Raise this when cached layers may be wrong. */
const CACHE_VERSION = 2
/** @limit images Build cache of a node. It is smaller on a disk with little free space. */
const CACHE_BYTES_MAX = 10 * 1024 ** 3
/** The share of the space for replaceable data that the cache may take. */
const CACHE_FRACTION_MAX = 1 / 4
/** Buildah examines every image at every step, so a long list slows builds down. */
const RECORDS_MAX = 500
const RESULTS_MAX = 100
const CACHE_MOUNTS_ID = 'cache-mounts'
const BLOCK_BYTES = 512
/** Syncing a large build to an SD card takes minutes. */
const SYNC_TIMEOUT_MS = 600_000

const usageSchema = z.object({
  description: z.string(),
  createdMs: z.number(),
  lastUsedMs: z.number(),
  usageCount: z.number(),
})
const stateSchema = z.object({
  version: z.literal(CACHE_VERSION),
  usage: z.record(z.string(), usageSchema),
  /** Oldest first. */
  results: z.array(z.object({ inputs: z.string(), id: z.string(), uses: z.array(z.string()) })),
  cacheMountBytes: z.number(),
})
type State = z.infer<typeof stateSchema>

/** A finished build: a hash of its inputs, its image, and the IDs of all records that it used. */
export type BuildResult = State['results'][number]

const EMPTY: State = { version: CACHE_VERSION, usage: {}, results: [], cacheMountBytes: 0 }

/** The caller must not call the methods that change the cache concurrently. */
export class BuildCache {
  readonly #clock: Clock
  readonly #buildah: Buildah
  readonly #writer: LatestTask<State>
  #state: State

  private constructor({ clock, log }: ClockAndLog, buildah: Buildah, state: State) {
    this.#clock = clock
    this.#buildah = buildah
    this.#state = state
    this.#writer = new LatestTask(
      async (latest) => {
        await runTool(['sync', '--file-system', buildah.directory], { timeoutMs: SYNC_TIMEOUT_MS })
        await writeJsonFile(statePath(buildah), latest)
      },
      (error) => log.warn({ err: error }, 'failed to save the build cache'),
    )
  }

  static async open(components: ClockAndLog, buildah: Buildah): Promise<BuildCache> {
    const stored = stateSchema.safeParse(await readJsonFile(statePath(buildah)))
    return new BuildCache(components, buildah, stored.data ?? EMPTY)
  }

  /** Removes the images that may not have reached the disk before the previous daemon stopped. */
  async removeUnsynced(): Promise<void> {
    const records = await this.records()
    const unsynced = records.filter(({ id }) => this.#state.usage[id] === undefined)
    await this.#remove(records, new Set(unsynced.map(({ id }) => id)))
  }

  /** Resolves when every change has been saved. */
  settled(): Promise<void> {
    return this.#writer.settled()
  }

  /** Returns the result of an earlier build. Its image may have been pruned since. */
  findResult(inputs: string): BuildResult | undefined {
    return this.#state.results.find((result) => result.inputs === inputs)
  }

  /** Forgets earlier results, which the steps of a build without the cache supersede. */
  forgetResults(): void {
    this.#state = { ...this.#state, results: [] }
  }

  addResult(result: BuildResult): void {
    const others = this.#state.results.filter(({ inputs }) => inputs !== result.inputs)
    this.#state = { ...this.#state, results: [...others, result].slice(-RESULTS_MAX) }
  }

  /** Returns the records, oldest first. */
  async records(): Promise<readonly CacheRecord[]> {
    const { usage, cacheMountBytes } = this.#state
    const counted = new Set<string>()
    const records: CacheRecord[] = []
    for (const { id, layers } of (await this.#buildah.storage.images()).values()) {
      const own = layers.filter((layer) => !counted.has(layer.id))
      for (const layer of own) counted.add(layer.id)
      const sizeBytes = totalBytes(own)
      records.push({ id, type: 'regular', sizeBytes, ...(usage[id] ?? this.#newUsage('')) })
    }
    const mounts = usage[CACHE_MOUNTS_ID]
    if (mounts === undefined) return records
    const id = CACHE_MOUNTS_ID
    return [...records, { id, type: 'exec.cachemount', sizeBytes: cacheMountBytes, ...mounts }]
  }

  /**
   * Records that a build, successful or not, used these images and any that are new. Then shrinks
   * the cache to its limits, except for what that build used.
   */
  async recordUse(used: ReadonlySet<string>, usedCacheMounts: boolean): Promise<void> {
    const { storage, directory } = this.#buildah
    const nowMs = this.#clock.wallMs()
    const usage: State['usage'] = {}
    const current = new Set<string>()
    const touch = (id: string, known: State['usage'][string]): void => {
      usage[id] = { ...known, lastUsedMs: nowMs, usageCount: known.usageCount + 1 }
      current.add(id)
    }
    for (const id of (await storage.images()).keys()) {
      const known = this.#state.usage[id]
      if (known !== undefined && !used.has(id)) usage[id] = known
      else
        touch(
          id,
          known ?? this.#newUsage(withoutCacheKeys(lastInstruction(await storage.config(id)))),
        )
    }
    const mounts = this.#state.usage[CACHE_MOUNTS_ID]
    if (usedCacheMounts) touch(CACHE_MOUNTS_ID, mounts ?? this.#newUsage('RUN --mount=type=cache'))
    else if (mounts !== undefined) usage[CACHE_MOUNTS_ID] = mounts
    const cacheMountBytes = usedCacheMounts
      ? await this.#measureMounts()
      : this.#state.cacheMountBytes
    this.#save({ ...this.#state, usage, cacheMountBytes })

    const records = await this.records()
    const space = totalBytes(records) + (await bytesAboveReserve(directory))
    const keepBytes = Math.min(CACHE_BYTES_MAX, space * CACHE_FRACTION_MAX)
    // Cache mounts are not exempt, because they grow with every build that uses them.
    const matches = ({ id }: CacheRecord): boolean =>
      id === CACHE_MOUNTS_ID ? !current.has(id) || cacheMountBytes > keepBytes : !current.has(id)
    await this.#remove(records, chooseVictims(records, { matches, keepBytes }, RECORDS_MAX))
  }

  /** Returns the records that were removed. */
  async prune(pruning: Omit<CachePruning, 'signal'>): Promise<readonly CacheRecord[]> {
    const records = await this.records()
    await this.#remove(
      records,
      chooseVictims(records, pruning, pruning.keepBytes > 0 ? Infinity : 0),
    )
    const remaining = new Set((await this.records()).map(({ id }) => id))
    return records.filter(({ id }) => !remaining.has(id))
  }

  async clear(): Promise<void> {
    await this.#buildah.erase()
    this.#save(EMPTY)
  }

  async #remove(records: readonly CacheRecord[], victims: ReadonlySet<string>): Promise<void> {
    if (victims.size === 0) return
    if (victims.size === records.length) return await this.clear()
    if (victims.has(CACHE_MOUNTS_ID)) {
      for (const path of await this.#buildah.cacheMounts()) await removeTree(path)
      const { [CACHE_MOUNTS_ID]: _removed, ...usage } = this.#state.usage
      this.#save({ ...this.#state, usage, cacheMountBytes: 0 })
    }
    const images = records.filter(({ id, type }) => type === 'regular' && victims.has(id))
    await this.#buildah.removeImages(images.map(({ id }) => id).toReversed())
  }

  #newUsage(description: string): State['usage'][string] {
    const nowMs = this.#clock.wallMs()
    return { description, createdMs: nowMs, lastUsedMs: nowMs, usageCount: 0 }
  }

  async #measureMounts(): Promise<number> {
    let sizeBytes = 0
    for (const directory of await this.#buildah.cacheMounts())
      sizeBytes += await diskUsage(Buffer.from(directory))
    return sizeBytes
  }

  #save(state: State): void {
    this.#state = state
    this.#writer.request(state)
  }
}

/** Chooses the least recently used records. Among equals, a step goes before its parent. */
function chooseVictims(
  records: readonly CacheRecord[],
  { matches, keepBytes }: Omit<CachePruning, 'signal'>,
  keepRecords: number,
): ReadonlySet<string> {
  const victims = new Set<string>()
  let sizeBytes = totalBytes(records)
  const candidates = records.filter(matches).toReversed()
  for (const record of candidates.toSorted((a, b) => a.lastUsedMs - b.lastUsedMs)) {
    if (sizeBytes <= keepBytes && records.length - victims.size <= keepRecords) break
    victims.add(record.id)
    sizeBytes -= record.sizeBytes
  }
  return victims
}

/** Paths are buffers, because a RUN step can create names that are not valid UTF-8. */
async function diskUsage(path: Buffer): Promise<number> {
  const stats = await lstat(path)
  let sizeBytes = stats.blocks * BLOCK_BYTES
  for (const name of stats.isDirectory() ? await readdir(path, 'buffer') : []) {
    sizeBytes += await diskUsage(Buffer.concat([path, Buffer.from('/'), name]))
  }
  return sizeBytes
}

function statePath({ directory }: Buildah): string {
  return join(directory, 'cache.json')
}
