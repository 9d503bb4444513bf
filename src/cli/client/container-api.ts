/** Typed wrappers for the API calls that act on one container. */
import type { Duplex, Readable } from 'node:stream'
import { json } from 'node:stream/consumers'
import { finished } from 'node:stream/promises'
import { CommandError } from '../parser/command.ts'
import { ApiError, type ApiClient, type Query } from '../../client/connection.ts'
import type { ContainerDetailsJson } from '../../api/containers/container-json.ts'
import { printableLine } from '../../base/printable.ts'

interface WaitResult {
  readonly StatusCode: number
  readonly Error?: { readonly Message: string } | null
  /** Explains the exit. */
  readonly SkeinWarning?: string
}

/** The bits of Go's `fs.FileMode` that mark a directory and a symbolic link. */
const GO_MODE_DIRECTORY = 0x8000_0000
const GO_MODE_SYMLINK = 0x0800_0000

/** The streams of a container that a client connects to. */
export interface AttachOptions {
  readonly hasInput: boolean
  readonly hasOutput: boolean
  readonly hasErrors: boolean
  readonly detachKeys: string | undefined
}

/** A file in a container. */
interface PathStat {
  readonly isDirectory: boolean
  /** The absolute path that a symbolic link leads to; undefined for any other file. */
  readonly linkTarget: string | undefined
}

export class ContainerApi {
  readonly #client: ApiClient
  readonly #path: string

  /**
   * @param reference a name, an ID or `SERVICE.SLOT`
   * @throws CommandError if it is empty
   */
  constructor(client: ApiClient, reference: string) {
    if (reference === '') throw new CommandError('the container name cannot be empty')
    this.#client = client
    this.#path = `/containers/${encodeURIComponent(reference)}`
  }

  async inspect(): Promise<ContainerDetailsJson> {
    return (await this.#client.get(`${this.#path}/json`)) as ContainerDetailsJson
  }

  async start(): Promise<void> {
    await this.#client.call('POST', `${this.#path}/start`)
  }

  async stop(query: Query): Promise<void> {
    await this.#client.call('POST', `${this.#path}/stop`, { query })
  }

  async restart(query: Query): Promise<void> {
    await this.#client.call('POST', `${this.#path}/restart`, { query })
  }

  async remove(query: Query): Promise<void> {
    await this.#client.call('DELETE', this.#path, { query })
  }

  async kill(signal: string): Promise<void> {
    const options = { query: { signal }, hasOwnConnection: true }
    await this.#client.call('POST', `${this.#path}/kill`, options)
  }

  async resize(rows: number, columns: number): Promise<void> {
    const query = { h: String(rows), w: String(columns) }
    await this.#client.call('POST', `${this.#path}/resize`, { query })
  }

  attach({ hasInput, hasOutput, hasErrors, detachKeys }: AttachOptions): Promise<Duplex> {
    const [stdin, stdout, stderr] = [hasInput, hasOutput, hasErrors].map((isSet) => {
      return isSet ? '1' : undefined
    })
    const query = { stream: '1', stdin, stdout, stderr, detachKeys }
    return this.#client.openSession(`${this.#path}/attach`, { query, hasOwnConnection: true })
  }

  /**
   * Subscribes to the container's exit. Resolves, once the daemon is watching, to a function that
   * waits for the exit code.
   */
  async watchExit(
    condition: 'not-running' | 'next-exit' | 'removed',
    signal: AbortSignal,
  ): Promise<() => Promise<number>> {
    const options = { query: { condition }, signal }
    const response = await this.#client.open('POST', `${this.#path}/wait`, options)
    const body = json(response).catch(() => undefined)
    return async () => {
      const result = (await body) as WaitResult | undefined
      if (result === undefined) {
        throw new CommandError(
          'the connection was lost before the container exited; it may still be running',
        )
      }
      if (result.Error) throw new CommandError(`waiting for container: ${result.Error.Message}`)
      if (result.SkeinWarning)
        process.stderr.write(`skein: ${printableLine(result.SkeinWarning)}\n`)
      return result.StatusCode
    }
  }

  /** Returns undefined if the file or the container does not exist. */
  async stat(path: string): Promise<PathStat | undefined> {
    try {
      const response = await this.#client.open('HEAD', `${this.#path}/archive`, { query: { path } })
      const header = String(response.resume().headers['x-docker-container-path-stat'])
      const { mode, linkTarget } = JSON.parse(Buffer.from(header, 'base64').toString()) as {
        readonly mode: number
        readonly linkTarget: string
      }
      return {
        isDirectory: (mode & GO_MODE_DIRECTORY) !== 0,
        linkTarget: (mode & GO_MODE_SYMLINK) === 0 ? undefined : linkTarget,
      }
    } catch (error) {
      if (!(error instanceof ApiError)) throw error
      if (error.status === 404) return undefined
      // The response to HEAD has no body, so repeat the request with GET to learn the reason.
      const archive = this.readArchive(path)
      await archive.next()
      await archive.return(undefined)
      throw error
    }
  }

  readArchive(path: string): AsyncGenerator<Uint8Array> {
    return this.#client.download(`${this.#path}/archive`, { path })
  }

  /** Extracts a tar archive into an existing directory. */
  async writeArchive(
    path: string,
    source: Readable,
    { isOwnedByUser }: { readonly isOwnedByUser: boolean },
  ): Promise<void> {
    const copyUIDGID = isOwnedByUser ? 'true' : undefined
    const query = { path, noOverwriteDirNonDir: 'true', copyUIDGID }
    const response = await this.#client.open('PUT', `${this.#path}/archive`, { query, source })
    await finished(response.resume())
  }
}
