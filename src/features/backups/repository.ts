/** The operations on one restic repository, which other nodes may be using at the same time. */
import { glob, rm } from 'node:fs/promises'
import { join } from 'node:path'
import * as z from 'zod'
import { delay } from '../../base/clock.ts'
import { flooredTimeMs, isClockBehind, wallTimeText } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { Random } from '../../base/random.ts'
import { isOlder } from '../../host/requirements/installed.ts'
import { maybeRemoveLocks } from './abandoned-locks.ts'
import type { LockRecords } from './lock-records.ts'
import { Restic, type ResticComponents } from './restic-commands.ts'
import { LOCKED, type ResticResult } from './restic.ts'
import { SHORT_ID_LENGTH, parseSnapshots, type Snapshot } from './snapshots.ts'

/** The limit for a transfer that hangs. The next attempt reuses most of an interrupted upload. */
const TRANSFER_TIMEOUT_MS = 48 * 3_600_000
/** The list of snapshots is the first request, so it should reveal a wrong setting quickly. */
const LIST_RETRIES_MAX = 3

/** restic does not wait for a lock, so a command is repeated at random intervals. */
const LOCK_RETRY_MS_MAX = 20_000
const UPLOAD_LOCK_ATTEMPTS = 30
const FORGET_LOCK_ATTEMPTS = 3

const ABSENT = /config.*(?:no such file|(?:file|specified (?:key|bucket)) does not exist)/
const LOST_PACK = /^pack \w+: (?:does not exist|unexpected file size)/m
const LOST_BLOB = /\b(?:blob|id|tree) \S+ not found/
const TEMPORARY_FILES = `{data/??,index,snapshots,locks}/${'[0-9a-f]'.repeat(64)}-tmp-*`

export interface RepositoryComponents extends ResticComponents {
  readonly random: Random
  /** Without them, no lock is ever removed. */
  readonly locks?: LockRecords
}

interface Upload {
  /** The directory that holds `names`, which become the top level of the snapshot. */
  readonly directory: string
  readonly names: readonly string[]
  readonly tags: readonly string[]
  readonly hostname: string
}

/** Every method throws RUNTIME_FAILED if restic fails. */
export class Repository {
  /** Whether a restore creates holes for runs of zeros. */
  readonly restoresHoles: boolean
  readonly restic: Restic
  readonly #components: RepositoryComponents

  private constructor(components: RepositoryComponents, restic: Restic) {
    this.#components = components
    this.restic = restic
    this.restoresHoles = !isOlder(restic.version, '0.15')
  }

  /** @throws FAILED_PRECONDITION if restic is missing */
  static async open(components: RepositoryComponents): Promise<Repository> {
    return new Repository(components, await Restic.open(components))
  }

  /** Returns undefined if the repository does not exist. Read access is enough. */
  async snapshots(): Promise<Snapshot[] | undefined> {
    const args = ['snapshots', '--json', '--no-lock']
    const result = await this.restic.run(args, { retriesMax: LIST_RETRIES_MAX })
    if (!result.isOk && ABSENT.test(result.errors)) return undefined
    return parseSnapshots(this.restic.output(result))
  }

  async id(): Promise<string> {
    const output = this.restic.output(await this.restic.run(['cat', 'config', '--no-lock']))
    return z.object({ id: z.hex() }).parse(JSON.parse(output)).id
  }

  async create(): Promise<void> {
    this.restic.output(await this.restic.run(['init']))
  }

  /** Returns the short ID of the new snapshot, which {@link isComplete} has yet to confirm. */
  async upload({ directory, names, tags, hostname }: Upload): Promise<string> {
    // The staging copy is new each time, so its inodes and times say nothing about its content.
    const flags = ['--json', '--quiet', '--force', '--cleanup-cache', `--host=${hostname}`]
    // Skein orders snapshots by their tags, but restic's own `latest` and `forget` go by the time.
    const { clock } = this.#components
    if (isClockBehind(clock))
      flags.push(`--time=${wallTimeText(flooredTimeMs(clock)).slice(0, 19).replace('T', ' ')}`)
    const args = ['backup', ...flags, ...tags.map((tag) => `--tag=${tag}`), '--', ...names]
    const result = await this.#runWithLock(args, UPLOAD_LOCK_ATTEMPTS, directory)
    const [, id] = /"snapshot_id":"([\da-f]+)"/.exec(this.restic.output(result)) ?? []
    if (id !== undefined) return id.slice(0, SHORT_ID_LENGTH)
    throw new SwarmError('RUNTIME_FAILED', 'restic did not report a snapshot')
  }

  /**
   * Whether the repository has all data of a snapshot. restic reports success even if its lock was
   * removed and a prune has deleted the upload. No file's content is downloaded.
   *
   * If the index lists lost files, it is rebuilt, because no backup would store their data again.
   * @throws FAILED_PRECONDITION if a lock prevents that
   */
  async isComplete(id: string, onLoss: () => void): Promise<boolean> {
    // This waits for a prune that is running. Any later one knows the snapshot.
    const isIndexed = await this.#isIndexed(id)
    // A prune that replaces files during the first look can make them seem lost.
    if (!(await this.#hasLostPacks()) || !(await this.#hasLostPacks())) return isIndexed
    onLoss()
    const repair = isOlder(this.restic.version, '0.16') ? ['rebuild-index'] : ['repair', 'index']
    const result = await this.#runWithLock([...repair, '--quiet'], FORGET_LOCK_ATTEMPTS)
    if (result.isOk) return await this.#isIndexed(id)
    const problem = 'the repository has lost files, and its index cannot be rebuilt'
    const code = LOCKED.test(result.errors) ? 'FAILED_PRECONDITION' : 'RUNTIME_FAILED'
    throw new SwarmError(code, `${problem}: ${this.restic.failure(result).message}`)
  }

  /** Returns false if the repository is in use. With `prunes`, it also frees the space. */
  async maybeForget(ids: readonly string[], { prunes }: { prunes: boolean }): Promise<boolean> {
    const args = ['forget', '--quiet', ...(prunes ? ['--prune'] : []), ...ids]
    const unfinished = prunes ? await this.#temporaryFiles() : []
    const result = await this.#runWithLock(args, FORGET_LOCK_ATTEMPTS)
    if (!result.isOk && LOCKED.test(result.errors)) return false
    this.restic.output(result)
    // The prune had the only lock, so the processes that were writing these files have ended.
    for (const path of unfinished) await rm(path, { force: true })
    return true
  }

  /** Writes the top-level file or directory `name` of a snapshot into `directory`. */
  async extract(id: string, name: string, directory: string): Promise<void> {
    const flags = ['--quiet', '--no-lock', ...(this.restoresHoles ? ['--sparse'] : [])]
    const args = ['restore', ...flags, `--target=${directory}`, `--include=/${name}`, id]
    const result = await this.restic.run(args, { timeoutMs: TRANSFER_TIMEOUT_MS })
    if (!result.isOk || result.errors.includes('ignoring error')) throw this.restic.failure(result)
  }

  /** restic renames each file once it is complete, and ignores those that a power cut has left. */
  async #temporaryFiles(): Promise<string[]> {
    const { location } = this.#components.settings
    if (location.type !== 'directory') return []
    const paths: string[] = []
    for await (const name of glob(TEMPORARY_FILES, { cwd: location.path }))
      paths.push(join(location.path, name))
    return paths
  }

  async #isIndexed(id: string): Promise<boolean> {
    const result = await this.#runWithLock(['stats', '--mode=raw-data', id], UPLOAD_LOCK_ATTEMPTS)
    if (result.isOk || LOST_BLOB.test(result.errors)) return result.isOk
    throw this.restic.failure(result)
  }

  /** The rest of `restic check` is skipped, because it downloads the trees of all other nodes. */
  async #hasLostPacks(): Promise<boolean> {
    const until = 'check snapshots, trees and blobs'
    const options = { until, timeoutMs: TRANSFER_TIMEOUT_MS }
    const result = await this.restic.run(['check', '--no-lock', '--with-cache'], options)
    if (result.isOk || result.output.includes(until)) return LOST_PACK.test(result.errors)
    throw this.restic.failure(result)
  }

  async #runWithLock(
    args: readonly string[],
    attempts: number,
    directory = '/',
  ): Promise<ResticResult> {
    const { clock, random, signal, locks } = this.#components
    const options = { directory, timeoutMs: TRANSFER_TIMEOUT_MS, hostname: locks?.name }
    for (let attempt = 1; ; attempt++) {
      const result = await this.restic.run(args, options)
      if (result.isOk || !LOCKED.test(result.errors) || attempt === attempts) return result
      const isFree = locks !== undefined && (await maybeRemoveLocks(this.restic, locks))
      if (!isFree) await delay(clock, random.integer(LOCK_RETRY_MS_MAX), signal)
    }
  }
}
