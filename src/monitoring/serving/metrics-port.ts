/**
 * Opens the port of `--metrics-addr`. If its address is in use or not assigned yet, or a credential
 * file is unusable, the node runs without the port, reports why, and keeps retrying: monitoring
 * must not keep an unattended node from starting.
 */
import type { MetricsEndpoint } from '../../api/metrics/ports.ts'
import type { ApiComponents } from '../../api/ports.ts'
import { errorText, isSwarmError } from '../../base/errors.ts'
import { RetryLoop } from '../../base/retry-loop.ts'
import { systemErrorCode } from '../../base/storage-error.ts'
import { formatHostPort } from '../../mesh/addresses.ts'
import { readTlsOptions, readToken } from './credential-files.ts'
import { MetricsServer } from './metrics-server.ts'
import type { MetricsPortOptions } from './port-options.ts'

const RETRY_BACKOFF = { backoffMinMs: 1_000, backoffMaxMs: 30_000 }

const LISTEN_ERRORS: Readonly<Record<string, string>> = {
  EADDRINUSE: 'the address is in use by another program',
  EADDRNOTAVAIL: 'this machine does not have that address',
  EACCES: 'only root can use that port',
}

export class MetricsPort implements MetricsEndpoint, AsyncDisposable {
  readonly url: string
  readonly #components: ApiComponents
  readonly #options: MetricsPortOptions
  readonly #loop: RetryLoop
  #server: MetricsServer | undefined
  #problem: string | undefined

  private constructor(components: ApiComponents, options: MetricsPortOptions) {
    const { host = '::', port, tls } = options
    this.url = `${tls === undefined ? 'http' : 'https'}://${formatHostPort({ host, port })}`
    this.#components = components
    this.#options = options
    this.#loop = new RetryLoop(components, RETRY_BACKOFF, {
      isNeeded: () => this.#server === undefined,
      attempt: () => this.#listen(),
    })
  }

  /** Resolves after the first attempt to listen. The retry loop makes any further ones. */
  static async open(components: ApiComponents, options: MetricsPortOptions): Promise<MetricsPort> {
    const port = new MetricsPort(components, options)
    await port.#listen()
    port.#loop.failed()
    return port
  }

  get problem(): string | undefined {
    return this.#problem
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#loop.stop()
    await this.#loop.settled()
    await this.#server?.close()
  }

  async #listen(): Promise<void> {
    const { log } = this.#components
    const options = this.#options
    try {
      const token = options.tokenFile === undefined ? undefined : await readToken(options.tokenFile)
      const tls = options.tls === undefined ? undefined : await readTlsOptions(options.tls)
      const server = new MetricsServer(this.#components, options, { token, tls })
      await server.listen(options)
      this.#server = server
      this.#problem = undefined
      log.info({ url: this.url }, 'metrics port is listening')
    } catch (error) {
      const problem = this.#explain(error)
      if (problem !== this.#problem) log.warn({ reason: problem }, 'metrics port is not listening')
      this.#problem = problem
    }
  }

  #explain(error: unknown): string {
    if (isSwarmError(error, 'INVALID_ARGUMENT')) return errorText(error)
    const reason = LISTEN_ERRORS[systemErrorCode(error) ?? ''] ?? errorText(error)
    return `${this.url}: ${reason}; choose another address with --metrics-addr`
  }
}
