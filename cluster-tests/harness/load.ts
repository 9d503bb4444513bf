/**
 * An HTTP load generator. Its clients send requests continuously, each on a new connection, and
 * record the results.
 */
import { get } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'

export interface LoadOptions {
  /** Number of concurrent clients. Defaults to 4. */
  readonly clients?: number
  /** Request timeout. Defaults to 10 s. */
  readonly timeoutMs?: number
  /** Delay between a client's requests. Defaults to none. */
  readonly pauseMs?: number
}

/** The outcome of one request. Timestamps come from {@link nowMs}. */
export interface LoadRequest {
  readonly startedMs: number
  readonly durationMs: number
  /** Time from the start of the request until it connected; undefined if it never did. */
  readonly connectedAfterMs: number | undefined
  /** The client's source port, which identifies the connection in the kernel's tables. */
  readonly port: number | undefined
  /** Undefined if the request succeeded. */
  readonly error: string | undefined
  readonly responseBody: string
}

/** Statistics for one distinct response body. */
interface ResponseStats {
  readonly responseBody: string
  readonly count: number
  /** When the first and the last request with this response finished. */
  readonly firstMs: number
  readonly lastMs: number
}

export interface LoadReport {
  readonly requests: number
  /** Failed requests, in the order in which they finished. */
  readonly failures: readonly LoadRequest[]
  /** The slowest successful request. */
  readonly slowest: LoadRequest | undefined
  readonly responses: readonly ResponseStats[]
}

const CLIENTS = 4
const REQUEST_TIMEOUT_MS = 10_000

/**
 * Wall-clock time with the resolution of the monotonic clock. It is comparable across processes on
 * one machine.
 */
export function nowMs(): number {
  return performance.timeOrigin + performance.now()
}

/** Describes a failed request. If `sinceMs` is given, the start time is shown relative to it. */
export function describeFailure(request: LoadRequest, sinceMs?: number): string {
  const { startedMs, durationMs, connectedAfterMs, port, error = '' } = request
  const started =
    sinceMs === undefined
      ? new Date(startedMs).toISOString()
      : `started after ${Math.round(startedMs - sinceMs)} ms`
  const connected =
    connectedAfterMs === undefined
      ? 'never connected'
      : `connected after ${Math.round(connectedAfterMs)} ms`
  return `${started}, lasted ${Math.round(durationMs)} ms, ${connected}, from port ${port}: ${error}`
}

/** Runs `clients` loops of requests from construction until `stop`. */
export class Load {
  readonly #loops: readonly Promise<void>[]
  readonly #options: LoadOptions
  readonly #failures: LoadRequest[] = []
  readonly #responses = new Map<string, { count: number; firstMs: number; lastMs: number }>()
  #slowest: LoadRequest | undefined
  #requests = 0
  #stopped = false

  constructor(host: string, port: number, options: LoadOptions = {}) {
    this.#options = options
    const { clients = CLIENTS } = options
    this.#loops = Array.from({ length: clients }, () => this.#run(host, port))
  }

  get requests(): number {
    return this.#requests
  }

  async stop(): Promise<LoadReport> {
    this.#stopped = true
    await Promise.all(this.#loops)
    return {
      requests: this.#requests,
      failures: this.#failures,
      slowest: this.#slowest,
      responses: [...this.#responses].map(([responseBody, stats]) => ({ responseBody, ...stats })),
    }
  }

  async #run(host: string, port: number): Promise<void> {
    const { timeoutMs = REQUEST_TIMEOUT_MS, pauseMs = 0 } = this.#options
    while (!this.#stopped) {
      this.#record(await requestOnce({ host, port, timeoutMs }))
      if (pauseMs > 0) await sleep(pauseMs)
    }
  }

  #record(request: LoadRequest): void {
    this.#requests += 1
    if (request.error !== undefined) {
      this.#failures.push(request)
      return
    }
    if (request.durationMs > (this.#slowest?.durationMs ?? 0)) this.#slowest = request
    const endedMs = request.startedMs + request.durationMs
    const stats = this.#responses.get(request.responseBody) ?? {
      count: 0,
      firstMs: endedMs,
      lastMs: 0,
    }
    this.#responses.set(request.responseBody, { ...stats, count: stats.count + 1, lastMs: endedMs })
  }
}

/** Sends one GET request. Never rejects. */
function requestOnce(target: {
  readonly host: string
  readonly port: number
  readonly timeoutMs: number
}): Promise<LoadRequest> {
  const { host, port, timeoutMs } = target
  const startedMs = nowMs()
  let connectedAfterMs: number | undefined
  let clientPort: number | undefined
  return new Promise((resolve) => {
    const end = (error: string | undefined, responseBody: string): void => {
      const durationMs = nowMs() - startedMs
      resolve({ startedMs, durationMs, connectedAfterMs, port: clientPort, error, responseBody })
    }
    const signal = AbortSignal.timeout(timeoutMs)
    const request = get({ host, port, agent: false, signal }, (response) => {
      let body = ''
      response.setEncoding('utf8')
      response.on('data', (chunk: string) => (body += chunk))
      response.on('end', () => end(undefined, body.trim()))
      response.on('error', (error) => end(String(error), ''))
    })
    request.on('socket', (socket) => {
      // Read the port in a microtask. By then the kernel has assigned it, even if the server never
      // responds.
      queueMicrotask(() => (clientPort = socket.localPort))
      socket.once('connect', () => {
        connectedAfterMs = nowMs() - startedMs
        clientPort = socket.localPort
      })
    })
    request.on('error', (error) => end(signal.aborted ? 'request timed out' : String(error), ''))
  })
}
