/**
 * HTTP client for the daemon's API. Each call makes one request and exchanges JSON.
 * Errors from the daemon are worded as Docker prints them.
 */
import type { Agent, ClientRequest, IncomingMessage, RequestOptions } from 'node:http'
import type { Duplex, Readable } from 'node:stream'
import { ApiError, ConnectionError, apiError } from './connection-errors.ts'
import { connectionErrorText, isRead, type RequestLine } from './connection-errors.ts'
import { readDirectly } from './direct-read.ts'
import { parseJson } from '../http/go-json.ts'
import {
  routeTarget,
  queryText,
  type Declared,
  type RouteArguments,
  type RouteName,
} from '../http/skein-routes.ts'

export { ApiError, ConnectionError }

/** API version that this client speaks. */
export const API_VERSION = '1.50'

/** Skein's own routes. A path with an empty name in it is unknown to every release. */
const SKEIN_ROUTE = /^\/skein(\/[^/]+)+$/

/** How often a read is sent again after the daemon that it went to has failed. */
const REPEATS_MAX = 2

/** Query parameters. Undefined values are omitted, and a list becomes a repeated parameter. */
export type Query = Readonly<Record<string, string | readonly string[] | undefined>>

export interface CallOptions {
  readonly query?: Query
  /** Sent as JSON. */
  readonly body?: unknown
  readonly signal?: AbortSignal | undefined
  readonly headers?: Readonly<Record<string, string>>
  /**
   * Opens a new connection instead of reusing an idle one. Over SSH, Ctrl-C closes a command's
   * first connection, so requests that must survive it cannot use that one.
   */
  readonly hasOwnConnection?: boolean
}

type RouteOptions = Omit<CallOptions, 'query' | 'body'>
type StreamOptions = RouteOptions & { readonly source?: Readable }

/** A response whose lines have a declared type. `line` exists only for the compiler. */
type LineStream<Line> = IncomingMessage & { readonly line?: Line }

/** The path of a Unix socket, or a function that opens a connection in another way. */
export type Socket = string | (() => Duplex)

/** Chooses among several daemons that serve the same swarm. */
export interface Failover {
  /** The address of the daemon in use. */
  readonly host: string
  /** Resolves to the socket of the daemon to use. @throws ConnectionError if there is none */
  socketPath(signal?: AbortSignal): Promise<Socket>
  /** Makes the next request check this daemon again, and choose another if necessary. */
  reportFailure(socketPath: Socket): void
}

export type Endpoint = Socket | Failover

/** A client for one daemon. */
export class ApiClient {
  readonly #host: string
  readonly endpoint: Endpoint
  /** The CLI command, such as `service update`, which the daemon records in the audit log. */
  readonly command: string
  readonly #agent: Agent | undefined
  /** The host that sent each response. A failover changes {@link host} while one is being read. */
  readonly #senders = new WeakMap<IncomingMessage, string>()
  #hasResponded = false

  /**
   * @param endpoint required if the host is not a local socket
   * @param agent keeps idle connections to a socket, instead of Node's global agent
   */
  constructor(
    host: string,
    command: string,
    endpoint: Endpoint = host.replace(/^unix:\/\//, ''),
    agent?: Agent,
  ) {
    this.#agent = agent
    this.#host = host
    this.command = command
    this.endpoint = endpoint
  }

  /** The daemon's address as the user gave it, such as `unix:///run/skein/skein.sock`. */
  get host(): string {
    return typeof this.endpoint === 'object' ? this.endpoint.host : this.#host
  }

  /** Calls a `/skein/` route, and trusts the daemon to respond as declared. See {@link call}. */
  request<Name extends RouteName>(
    name: Name,
    ...options: RouteArguments<Name, RouteOptions>
  ): Promise<Declared<Name, 'response', void>>
  request(name: string, options: object = {}): Promise<unknown> {
    return this.call(...routeTarget(name, options), options)
  }

  /** Calls a `/skein/` route whose request or response is a stream. See {@link open}. */
  stream<Name extends RouteName>(
    name: Name,
    ...options: RouteArguments<Name, StreamOptions>
  ): Promise<LineStream<Declared<Name, 'lines', unknown>>>
  stream(name: string, options: object = {}): Promise<IncomingMessage> {
    return this.open(...routeTarget(name, options), options)
  }

  /** Calls a `/skein/` route, and yields each line of its response. Plain JSON is one line. */
  lines<Name extends RouteName>(
    name: Name,
    ...options: RouteArguments<Name, StreamOptions>
  ): AsyncGenerator<Declared<Name, 'lines', NonNullable<Declared<Name, 'response'>>>>
  async *lines(name: string, options: object = {}): AsyncGenerator {
    const target = routeTarget(name, options)
    yield* readJsonLines(await this.open(...target, { hasOwnConnection: false, ...options }))
  }

  /**
   * Returns the parsed JSON response, or undefined if the body is empty.
   * @throws ApiError, ConnectionError
   */
  async call(method: string, path: string, options: CallOptions = {}): Promise<unknown> {
    const body = options.body === undefined ? undefined : JSON.stringify(options.body)
    const line = { method, path }
    const text = await this.#attempt(isRead(line), options, async (socket) => {
      if (this.#mayReadDirectly(socket, line, options)) {
        return await this.#readDirectly(socket, line, options)
      }
      const message = await this.#sendTo(socket, line, options, (request) => request.end(body))
      return await readAll(message).catch((error: unknown) => {
        if (options.signal?.aborted === true) throw error
        throw this.toConnectionError(error as Error, line, this.#senders.get(message))
      })
    })
    return text === '' ? undefined : parseJson(text)
  }

  get(path: string, query: Query = {}, signal?: AbortSignal): Promise<unknown> {
    return this.call('GET', path, { query, signal })
  }

  /**
   * Streams a request body to the daemon.
   * @yields each line of the response as parsed JSON, as it arrives
   * @throws ApiError, ConnectionError
   */
  async *upload(path: string, source: Readable, options: CallOptions = {}): AsyncGenerator {
    yield* readJsonLines(await this.#send('POST', path, options, (request) => source.pipe(request)))
  }

  /**
   * Starts a long-running operation.
   * @yields each line of the response as parsed JSON, as it arrives
   * @throws ApiError, ConnectionError
   */
  async *follow(path: string, options: CallOptions = {}): AsyncGenerator {
    yield* readJsonLines(await this.#send('POST', path, options, (request) => request.end()))
  }

  /**
   * Streams a response body until the daemon ends it.
   * @yields chunks as they arrive
   * @throws ApiError, or ConnectionError (also if the connection is lost mid-stream)
   */
  async *download(
    path: string,
    query: Query = {},
    signal?: AbortSignal,
    headers: CallOptions['headers'] = {},
  ): AsyncGenerator<Uint8Array> {
    const message = await this.open('GET', path, { query, signal, headers })
    const { socket } = message
    try {
      yield* message as AsyncIterable<Uint8Array>
    } catch (error) {
      throw this.toConnectionError(error as Error, undefined, this.#senders.get(message))
    } finally {
      // If the caller stops reading early, the open connection would keep this process alive.
      socket.destroy()
    }
  }

  /**
   * Makes a request, by default on a connection of its own, and resolves as soon as the response
   * headers arrive. If reading `source` fails, the request is aborted.
   * @throws ApiError, ConnectionError
   */
  open(
    method: string,
    path: string,
    options: CallOptions & { readonly source?: Readable } = {},
  ): Promise<IncomingMessage> {
    const { source } = options
    return this.#send(method, path, { hasOwnConnection: true, ...options }, (request) => {
      if (source === undefined) request.end(JSON.stringify(options.body))
      else source.once('error', (error) => request.destroy(error)).pipe(request)
    })
  }

  /**
   * Upgrades a request to a raw bidirectional connection.
   * @throws ApiError, ConnectionError
   */
  openSession(path: string, options: CallOptions = {}): Promise<Duplex> {
    return this.#attempt(false, options, (socket) => this.#upgrade(socket, path, options))
  }

  /** A connection for each request is cheap only if the daemon is on this machine. */
  #mayReadDirectly(socket: Socket, line: RequestLine, options: CallOptions): socket is string {
    const isLocal = typeof socket === 'string' && this.host === `unix://${socket}`
    const isPlain = options.body === undefined && options.headers === undefined
    const isEscaped = !/[^!-~]/.test(line.path)
    return isLocal && this.#agent === undefined && line.method === 'GET' && isPlain && isEscaped
  }

  async #readDirectly(socket: string, line: RequestLine, options: CallOptions): Promise<string> {
    const { host } = this
    const { signal } = options
    const headers = { ...(await requestHeaders('GET', options)), 'Skein-Command': this.command }
    const request = { target: requestTarget(line.path, options), headers, signal }
    const { status, text } = await readDirectly(socket, request).catch((error: unknown) => {
      throw signal?.aborted === true ? error : this.toConnectionError(error as Error, line, host)
    })
    this.#hasResponded = true
    if (status >= 400) throw this.#responseError(line, status, text)
    return text
  }

  async #upgrade(socket: Socket, path: string, options: CallOptions): Promise<Duplex> {
    const { host } = this
    const body = JSON.stringify(options.body ?? {})
    const upgrade = { Connection: 'Upgrade', Upgrade: 'tcp' }
    const headers = { ...(await requestHeaders('POST', { body })), ...upgrade }
    const { promise, resolve, reject } = Promise.withResolvers<Duplex>()
    const request = httpRequest(
      this.#requestOptions(socket, { method: 'POST', path }, options, {
        ...headers,
        'Skein-Command': this.command,
      }),
    )
    request.once('upgrade', (_response, connection, head) => {
      if (head.length > 0) connection.unshift(head)
      resolve(connection)
    })
    request.once('response', (response) => {
      const status = response.statusCode ?? 0
      readAll(response).then((text) => reject(apiError(status, text)), reject)
    })
    request.once('error', (error) => reject(this.toConnectionError(error, undefined, host)))
    request.end(body)
    return promise
  }

  /** Runs `send`. If the daemon fails and another can take over, only a read is repeated. */
  async #attempt<T>(
    isRepeatable: boolean,
    { signal }: CallOptions,
    send: (socket: Socket) => Promise<T>,
  ): Promise<T> {
    const { endpoint } = this
    if (typeof endpoint !== 'object') return await send(endpoint)
    for (let repeats = 0; ; repeats++) {
      const socketPath = await endpoint.socketPath(signal)
      try {
        return await send(socketPath)
      } catch (error) {
        // A manager that was demoted, or that has lost its leader, answers with one of these.
        const isRefusal = error instanceof ApiError && [503, 504].includes(error.status)
        if (!isRefusal && !(error instanceof ConnectionError)) throw error
        endpoint.reportFailure(socketPath)
        if (!isRepeatable || repeats === REPEATS_MAX) throw error
        if (isRefusal && (await endpoint.socketPath(signal)) === socketPath) throw error
      }
    }
  }

  #send(
    method: string,
    path: string,
    options: CallOptions,
    sendBody: (request: ClientRequest) => unknown,
  ): Promise<IncomingMessage> {
    return this.#attempt(method === 'GET', options, (socket) =>
      this.#sendTo(socket, { method, path }, options, sendBody),
    )
  }

  async #sendTo(
    socket: Socket,
    line: RequestLine,
    options: CallOptions,
    sendBody: (request: ClientRequest) => unknown,
  ): Promise<IncomingMessage> {
    const { host } = this
    const headers = {
      ...(await requestHeaders(line.method, options)),
      ...options.headers,
      'Skein-Command': this.command,
    }
    const message = await new Promise<IncomingMessage>((resolve, reject) => {
      const request = httpRequest(
        this.#requestOptions(socket, line, options, headers),
        (response) => {
          // The daemon stops reading after an error response. Destroy the request, so that an
          // unfinished upload does not keep this process alive.
          if (isErrorResponse(response)) response.once('close', () => request.destroy())
          resolve(response)
        },
      )
      request.once('error', (error) => {
        reject(options.signal?.aborted === true ? error : this.toConnectionError(error, line, host))
      })
      sendBody(request)
    })
    this.#hasResponded = true
    this.#senders.set(message, host)
    if (!isErrorResponse(message)) return message
    throw this.#responseError(line, message.statusCode ?? 0, await readAll(message))
  }

  #responseError({ path }: RequestLine, status: number, body: string): ApiError {
    const error = apiError(status, body)
    // A missing route and a missing object have the same status.
    if (error.message !== 'page not found' || !SKEIN_ROUTE.test(path)) return error
    const advice = 'upgrade Skein on its node and restart it'
    return new ApiError(status, `this daemon is too old for "skein ${this.command}"; ${advice}`)
  }

  #requestOptions(
    socket: Socket,
    { method, path }: RequestLine,
    options: CallOptions,
    headers: Readonly<Record<string, string>>,
  ): RequestOptions & { readonly servername: '' } {
    const agent = options.hasOwnConnection === true ? false : this.#agent
    return {
      ...(typeof socket === 'string'
        ? { socketPath: socket, agent }
        : { createConnection: socket }),
      method,
      path: requestTarget(path, options),
      headers,
      // Otherwise Node derives a name for TLS, and compiles its slow pattern for IPv6 addresses.
      servername: '',
      signal: options.signal,
    }
  }

  /** Turns a socket error into a message for the user. */
  toConnectionError(
    error: NodeJS.ErrnoException,
    request?: RequestLine,
    host = this.host,
  ): ConnectionError {
    const hasResponded = this.#hasResponded || typeof this.endpoint === 'object'
    const text = connectionErrorText(error, { host, hasResponded, request })
    return new ConnectionError(text, { cause: error })
  }
}

/** @yields each line of a response as parsed JSON */
export async function* readJsonLines<Line>(message: LineStream<Line>): AsyncGenerator<Line> {
  let partialLine = ''
  for await (const chunk of message.setEncoding('utf8') as AsyncIterable<string>) {
    const lines = (partialLine + chunk).split('\n')
    partialLine = lines.pop() ?? ''
    for (const line of lines) if (line !== '') yield JSON.parse(line) as Line
  }
}

/**
 * Loads `node:http` on first use. An `import` would evaluate all its exports, some of which load a
 * whole WebSocket client.
 */
function httpRequest(
  options: RequestOptions,
  onResponse?: (response: IncomingMessage) => void,
): ClientRequest {
  return process.getBuiltinModule('node:http').request(options, onResponse)
}

function requestTarget(path: string, { query = {} }: CallOptions): string {
  return `/v${API_VERSION}${path}${queryText(query)}`
}

function isErrorResponse(response: IncomingMessage): boolean {
  return (response.statusCode ?? 0) >= 400
}

/** Builds the request headers. Every write carries a request ID, so that retries are idempotent. */
async function requestHeaders(
  method: string,
  options: CallOptions,
): Promise<Record<string, string>> {
  return {
    Host: 'skein',
    ...(options.body === undefined ? {} : { 'Content-Type': 'application/json' }),
    ...(method === 'GET' ? {} : { 'Skein-Request-Id': await newRequestId() }),
  }
}

/**
 * Generates a request ID. `node:crypto` is imported lazily, because it takes longer to load than
 * everything else here and read requests do not need it.
 */
async function newRequestId(): Promise<string> {
  const { randomBytes } = await import('node:crypto')
  const { IDENTIFIER_BYTES, IDENTIFIER_DIGITS, base36 } = await import('../base/identifiers.ts')
  return base36(randomBytes(IDENTIFIER_BYTES), IDENTIFIER_DIGITS)
}

async function readAll(message: IncomingMessage): Promise<string> {
  let text = ''
  for await (const chunk of message.setEncoding('utf8') as AsyncIterable<string>) text += chunk
  return text
}
