/** Runs restic's commands on one repository, with time limits and a cache that may be damaged. */
import { glob, mkdir, rm } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { deadline } from '../../base/deadline.ts'
import { SwarmError, ignoreErrno } from '../../base/errors.ts'
import { hashFile } from '../../host/files/file-hash.ts'
import { canRenameHost, failureText, resticVersion, runRestic } from './restic.ts'
import type { ResticContext, ResticOptions, ResticResult } from './restic.ts'
import type { ReadWriteLock } from '../../base/read-write-lock.ts'

/** The default limit for a restic that hangs. */
const QUERY_TIMEOUT_MS = 10 * 60_000
/** Older releases of restic never replace a damaged file if they read it from their cache. */
const DAMAGED_METADATA = /load <(?:snapshot|index)\/\w+>: invalid data returned/
/** This can be a directory listing, which is cached, or a file's content, which is not. */
const DAMAGED_BLOB = /ciphertext verification failed/
const CACHED_FILES = `*/{snapshots,index,data}/*/${'[0-9a-f]'.repeat(64)}`

export interface ResticComponents extends ResticContext {
  readonly cacheDirectory: string
  /** Held by every command, so that the cache is not deleted under it. */
  readonly cacheLock?: ReadWriteLock
  readonly signal: AbortSignal
}

export type CommandOptions = Partial<Omit<ResticOptions, 'signal'>> & {
  readonly timeoutMs?: number
}

export class Restic {
  readonly version: string
  /** Whether the options `hostname` and `hidesProcesses` have an effect. */
  readonly canRename: boolean
  readonly #components: ResticComponents

  private constructor(components: ResticComponents, version: string, canRename: boolean) {
    this.#components = components
    this.version = version
    this.canRename = canRename
  }

  /** @throws FAILED_PRECONDITION if restic is missing */
  static async open(components: ResticComponents): Promise<Restic> {
    const version = await resticVersion()
    return new Restic(components, version, await canRenameHost())
  }

  /** Resolves whatever the exit code. @throws TIMED_OUT, ABORTED */
  run(args: readonly string[], more: CommandOptions = {}): Promise<ResticResult> {
    const run = (): Promise<ResticResult> => this.#run(args, more)
    return this.#components.cacheLock?.shared(run) ?? run()
  }

  async #run(args: readonly string[], more: CommandOptions): Promise<ResticResult> {
    const { clock, signal } = this.#components
    const { timeoutMs = QUERY_TIMEOUT_MS, cacheDirectory = this.#components.cacheDirectory } = more
    await mkdir(cacheDirectory, { recursive: true, mode: 0o700 })
    using limit = deadline(clock, timeoutMs, `restic ${args[0]}`, signal)
    const hostname = this.canRename ? more.hostname : undefined
    const options = { directory: '/', ...more, signal: limit.signal, cacheDirectory, hostname }
    const result = await runRestic(this.#components, args, options)
    const isMetadata = DAMAGED_METADATA.test(result.errors)
    if (!isMetadata && !DAMAGED_BLOB.test(result.errors)) return result
    const hasRemoved = await removeDamagedFiles(cacheDirectory)
    // Another command may have removed the damaged metadata already.
    if (!hasRemoved && !isMetadata) return result
    // With its snapshots gone, a second run would succeed without pruning.
    if (args[0] === 'forget') return result
    // A listing succeeds, but leaves out the snapshots that it cannot read.
    const isComplete = result.isOk && args[0] !== 'snapshots'
    return isComplete ? result : await runRestic(this.#components, args, options)
  }

  /** @throws RUNTIME_FAILED if the command has failed */
  output(result: ResticResult): string {
    if (result.isOk) return result.output
    throw this.failure(result)
  }

  failure({ errors }: ResticResult): SwarmError {
    return new SwarmError('RUNTIME_FAILED', failureText(errors, this.#components.settings))
  }

  /** Returns the IDs of the repository's files of one kind. @throws RUNTIME_FAILED */
  async list(kind: 'locks' | 'index' | 'packs'): Promise<string[]> {
    return this.output(await this.run(['list', kind, '--no-lock'])).match(/^[\da-f]{64}$/gm) ?? []
  }
}

/** Each file is named after its digest. Returns whether any was removed. */
async function removeDamagedFiles(cacheDirectory: string): Promise<boolean> {
  let hasRemoved = false
  for await (const file of glob(CACHED_FILES, { cwd: cacheDirectory })) {
    const path = join(cacheDirectory, file)
    if ((await hashFile(path).catch(ignoreErrno('ENOENT'))) === basename(path)) continue
    await rm(path, { force: true })
    hasRemoved = true
  }
  return hasRemoved
}
