/** The browser's client for the dashboard's server. Reads are passed on to the node's API. */
import type { Action, ActionResult } from '../../actions.ts'
import { contextPrefix } from '../../context-path.ts'
import { LineSplitter } from './line-splitter.ts'
import {
  queryText,
  routeTarget,
  type RouteName,
  type RouteArguments,
  type Declared,
} from '../../../../http/skein-routes.ts'

/** The server refused a request, or could not be reached. */
export class RequestError extends Error {
  override readonly name = 'RequestError'
  /** The HTTP status, or 0 if there was no response. */
  readonly status: number

  constructor(status: number, message: string) {
    super(message)
    this.status = status
  }
}

export const UNAUTHORISED = 401
const NORMAL_CLOSURE = 1000
const UNREACHABLE_TEXT = 'The dashboard’s server cannot be reached.'
/** The API's response to a route that its release does not have. */
const UNKNOWN_ROUTE = 'page not found'
const TOO_OLD_TEXT = 'This needs a newer release of Skein on the node. Upgrade it.'

interface RequestOptions {
  readonly token?: string
  /** Sent as JSON. */
  readonly body?: unknown
  readonly signal?: AbortSignal | undefined
}

/** @throws RequestError, or the signal's reason */
export async function send(
  method: string,
  path: string,
  { token, body, signal }: RequestOptions,
): Promise<Response> {
  const headers = {
    ...(token !== undefined && { Authorization: `Bearer ${token}` }),
    ...(body !== undefined && { 'Content-Type': 'application/json' }),
  }
  const options = { method, headers, body: JSON.stringify(body) as string | null }
  const response = await fetch(path, { ...options, signal: signal ?? null }).catch(() => {
    signal?.throwIfAborted()
    throw new RequestError(0, UNREACHABLE_TEXT)
  })
  if (response.ok) return response
  const isJson = response.headers.get('Content-Type')?.includes('json') === true
  const message = isJson
    ? ((await response.json()) as { readonly message: string }).message
    : await response.text()
  if (message === UNKNOWN_ROUTE) throw new RequestError(response.status, TOO_OLD_TEXT)
  throw new RequestError(response.status, message.trim() || response.statusText)
}

/** A path that responds with `T`. `response` exists only for the compiler. */
export type ApiPath<T> = string & { readonly response?: T }

/** Returns the path and query of a request to a `/skein/` route. */
export function routePath<Name extends RouteName>(
  name: Name,
  ...input: RouteArguments<Name>
): ApiPath<Declared<Name, 'lines', Declared<Name, 'response'>>>
export function routePath(name: string, input: object = {}): string {
  const { query = {} }: { readonly query?: Parameters<typeof queryText>[0] } = input
  return routeTarget(name, input)[1] + queryText(query)
}

export interface StreamHandlers<T> {
  onData(data: T): void
  /** Called once, unless the caller closes the stream. There is no error after a normal end. */
  onEnd(error: RequestError | undefined): void
}

/** A signed-in client. Paths are those of the API, with their query: `/services?status=1`. */
export class Api {
  readonly #token: string
  readonly #prefix: string
  readonly #onUnauthorised: (error: RequestError) => void

  /** @param context selects the swarm, if the server has several */
  constructor(token: string, onUnauthorised: (error: RequestError) => void, context?: string) {
    this.#prefix = contextPrefix(context)
    this.#token = token
    this.#onUnauthorised = onUnauthorised
  }

  /** @throws RequestError */
  async get<T>(path: string, signal?: AbortSignal): Promise<T> {
    return (await (await this.request('GET', `/api${path}`, { signal })).json()) as T
  }

  /** @throws RequestError */
  async perform(action: Action): Promise<ActionResult> {
    return (await (await this.request('POST', '/actions', { body: action })).json()) as ActionResult
  }

  /** Sends a request to a path of the dashboard's server. @throws RequestError */
  async request(method: string, path: string, options: RequestOptions = {}): Promise<Response> {
    try {
      return await send(method, this.#prefix + path, { ...options, token: this.#token })
    } catch (error) {
      if (error instanceof RequestError && error.status === UNAUTHORISED) {
        this.#onUnauthorised(error)
      }
      throw error
    }
  }

  /** Opens a WebSocket to a path of the dashboard's server. */
  openSocket(path: string): WebSocket {
    const url = `${location.origin.replace(/^http/, 'ws')}${this.#prefix}${path}`
    return Object.assign(new WebSocket(url, ['skein', this.#token]), { binaryType: 'arraybuffer' })
  }

  /**
   * Reads a streaming response. Returns a function that closes the stream. If the WebSocket does
   * not open, an ordinary request is made instead: some versions of Safari refuse WebSockets to a
   * server with a self-signed certificate, even after the user has accepted it.
   */
  stream(path: string, handlers: StreamHandlers<Uint8Array>): () => void {
    const socket = this.openSocket(`/stream${path}`)
    const listening = new AbortController()
    const close = (): void => {
      listening.abort()
      socket.close()
    }
    const end = (error: RequestError | undefined): void => {
      close()
      if (error?.status === UNAUTHORISED) this.#onUnauthorised(error)
      handlers.onEnd(error)
    }
    const onMessage = ({ data }: MessageEvent<string | ArrayBuffer>): void => {
      if (typeof data !== 'string') return handlers.onData(new Uint8Array(data))
      const { status, message } = JSON.parse(data) as Pick<RequestError, 'status' | 'message'>
      return end(new RequestError(status, message))
    }
    let hasOpened = false
    const onClose = ({ code }: CloseEvent): void => {
      if (!hasOpened) void this.#fetchStream(path, { ...handlers, onEnd: end }, listening.signal)
      else end(code === NORMAL_CLOSURE ? undefined : new RequestError(0, UNREACHABLE_TEXT))
    }
    socket.addEventListener('open', () => (hasOpened = true))
    socket.addEventListener('message', onMessage, { signal: listening.signal })
    socket.addEventListener('close', onClose, { signal: listening.signal })
    return close
  }

  /** Like {@link stream}, for a response with one JSON value on each line. */
  streamJson<T>(path: ApiPath<T>, handlers: StreamHandlers<T>): () => void {
    const splitter = new LineSplitter()
    return this.stream(path, {
      onData: (chunk) => {
        for (const line of splitter.push(chunk)) handlers.onData(JSON.parse(line) as T)
      },
      onEnd: (error) => handlers.onEnd(error),
    })
  }

  async #fetchStream(
    path: string,
    handlers: StreamHandlers<Uint8Array>,
    signal: AbortSignal,
  ): Promise<void> {
    let failure: RequestError | undefined
    try {
      const { body } = await send('GET', `${this.#prefix}/api${path}`, {
        token: this.#token,
        signal,
      })
      await body?.pipeTo(new WritableStream({ write: (chunk) => handlers.onData(chunk) }), {
        signal,
      })
    } catch (error) {
      failure = error instanceof RequestError ? error : new RequestError(0, UNREACHABLE_TEXT)
    }
    if (!signal.aborted) handlers.onEnd(failure)
  }
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error)
}
