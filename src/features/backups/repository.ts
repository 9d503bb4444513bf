/** The operations on one restic repository, which other nodes may be using at the same time. */
import { glob, mkdir, rm } from 'node:fs/promises'
import { uptime } from 'node:os'
import { join } from 'node:path'
import { delay, type Clock } from '../../base/clock.ts'
import { deadline } from '../../base/deadline.ts'
import { SwarmError } from '../../base/errors.ts'
import type { Random } from '../../base/random.ts'
import { parseDuration } from '../../formats/quantity.ts'
import type { ResticSettings } from '../../formats/restic-settings.ts'
import { isOlder } from '../../host/requirements/installed.ts'
import { failureText, resticVersion, runRestic } from './restic.ts'
import type { ResticOptions, ResticResult } from './restic.ts'
import { SHORT_ID_LENGTH, parseSnapshots, type Snapshot } from './snapshots.ts'
import { NS_PER_SECOND } from '../../base/numbers.ts'

/** Limits for a restic that hangs. The next attempt reuses most of an interrupted upload. */
const QUERY_TIMEOUT_MS = 10 * 60_000
const TRANSFER_TIMEOUT_MS = 48 * 3_600_000
/** The list of snapshots is the first request, so it should reveal a wrong setting quickly. */
const LIST_RETRIES_MAX = 3

/** restic does not wait for a lock, so a command is repeated at random intervals. */
const LOCK_RETRY_MS_MAX = 20_000
const UPLOAD_LOCK_ATTEMPTS = 30
const FORGET_LOCK_ATTEMPTS = 3
/** restic regards any lock as stale once it has not been refreshed for this long. */
const LOCK_EXPIRY_SECONDS = 30 * 60

const LOCKED = /repository is already locked/
/** Older releases of restic never replace such a file if they read it from their cache. */
const DAMAGED = /load <(snapshot|index)\/\w+>: invalid data returned/
const ABSENT = /config.*(?:no such file|(?:file|specified (?:key|bucket)) does not exist)/

export interface RepositoryComponents {
  readonly clock: Clock
  readonly random: Random
  readonly settings: ResticSettings
  readonly cacheDirectory: string
  readonly signal: AbortSignal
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
  readonly #components: RepositoryComponents

  private constructor(components: RepositoryComponents, version: string) {
    this.#components = components
    this.restoresHoles = !isOlder(version, '0.15')
  }

  /** @throws FAILED_PRECONDITION if restic is missing */
  static async open(components: RepositoryComponents): Promise<Repository> {
    const version = await resticVersion()
    await mkdir(components.cacheDirectory, { recursive: true, mode: 0o700 })
    return new Repository(components, version)
  }

  /** Returns undefined if the repository does not exist. Read access is enough. */
  async snapshots(): Promise<Snapshot[] | undefined> {
    const args = ['snapshots', '--json', '--no-lock']
    const result = await this.#run(args, QUERY_TIMEOUT_MS, { retriesMax: LIST_RETRIES_MAX })
    if (!result.isOk && ABSENT.test(result.errors)) return undefined
    return parseSnapshots(this.#output(result))
  }

  async create(): Promise<void> {
    this.#output(await this.#run(['init'], QUERY_TIMEOUT_MS))
  }

  /** Returns the short ID of the new snapshot. */
  async upload({ directory, names, tags, hostname }: Upload): Promise<string> {
    // The staging copy is new each time, so its inodes and times say nothing about its content.
    const flags = ['--json', '--quiet', '--force', '--cleanup-cache', `--host=${hostname}`]
    const args = ['backup', ...flags, ...tags.map((tag) => `--tag=${tag}`), '--', ...names]
    const result = await this.#runWithLock(args, UPLOAD_LOCK_ATTEMPTS, directory)
    const [, id] = /"snapshot_id":"([\da-f]+)"/.exec(this.#output(result)) ?? []
    if (id !== undefined) return id.slice(0, SHORT_ID_LENGTH)
    throw new SwarmError('RUNTIME_FAILED', 'restic did not report a snapshot')
  }

  /** Returns false if the repository is in use. With `prunes`, it also frees the space. */
  async maybeForget(ids: readonly string[], { prunes }: { prunes: boolean }): Promise<boolean> {
    const args = ['forget', '--quiet', ...(prunes ? ['--prune'] : []), ...ids]
    const result = await this.#runWithLock(args, FORGET_LOCK_ATTEMPTS)
    if (!result.isOk && LOCKED.test(result.errors)) return false
    this.#output(result)
    return true
  }

  /** Writes the top-level file or directory `name` of a snapshot into `directory`. */
  async extract(id: string, name: string, directory: string): Promise<void> {
    const flags = ['--quiet', '--no-lock', ...(this.restoresHoles ? ['--sparse'] : [])]
    const args = ['restore', ...flags, `--target=${directory}`, `--include=/${name}`, id]
    const result = await this.#run(args, TRANSFER_TIMEOUT_MS)
    this.#output({ ...result, isOk: result.isOk && !result.errors.includes('ignoring error') })
  }

  async #runWithLock(
    args: readonly string[],
    attempts: number,
    directory = '/',
  ): Promise<ResticResult> {
    const { clock, random, signal } = this.#components
    for (let attempt = 1; ; attempt++) {
      const result = await this.#run(args, TRANSFER_TIMEOUT_MS, { directory })
      if (result.isOk || !LOCKED.test(result.errors) || attempt === attempts) return result
      if (attempt > 1) await delay(clock, random.integer(LOCK_RETRY_MS_MAX), signal)
      // This removes only locks that have expired, or whose process on this host has ended.
      if (!isFromLastBoot(result.errors))
        this.#output(await this.#run(['unlock'], QUERY_TIMEOUT_MS))
    }
  }

  async #run(
    args: readonly string[],
    timeoutMs: number,
    more: Partial<ResticOptions> = {},
  ): Promise<ResticResult> {
    const { clock, cacheDirectory, signal } = this.#components
    using limit = deadline(clock, timeoutMs, `restic ${args[0]}`, signal)
    const options = { signal: limit.signal, directory: '/', cacheDirectory, ...more }
    const result = await runRestic(this.#components, args, options)
    const [, kind] = DAMAGED.exec(result.errors) ?? []
    if (kind === undefined) return result
    for await (const file of glob(`*/${kind}*/*/*`, { cwd: cacheDirectory }))
      await rm(join(cacheDirectory, file), { force: true })
    // A listing succeeds, but leaves out the snapshots that it cannot read.
    const isComplete = result.isOk && args[0] !== 'snapshots'
    return isComplete ? result : await runRestic(this.#components, args, options)
  }

  #output({ isOk, output, errors }: ResticResult): string {
    if (isOk) return output
    const message = LOCKED.test(errors)
      ? 'another restic has locked the repository; an abandoned lock expires in 30 minutes'
      : failureText(errors, this.#components.settings)
    throw new SwarmError('RUNTIME_FAILED', message)
  }
}

/**
 * Whether a lock is older than this boot, and has not expired. restic would test its process with
 * SIGHUP, and the PID may now belong to another program.
 */
function isFromLastBoot(errors: string): boolean {
  const [, age = '0s'] = /\((\S+) ago\)/.exec(errors) ?? []
  const seconds = parseDuration(age) / NS_PER_SECOND
  return seconds > uptime() && seconds < LOCK_EXPIRY_SECONDS
}
