/** A minimal HTTP client for tests, over a Unix socket. */
import { request as httpRequest, type IncomingHttpHeaders, type IncomingMessage } from 'node:http'

/** A string or a buffer is sent as is; any other body is sent as JSON. */
interface TestRequest {
  readonly method?: string
  readonly path: string
  readonly body?: unknown
  readonly headers?: Readonly<Record<string, string>>
  readonly signal?: AbortSignal
}

/** A complete response. */
export interface TestResponse {
  readonly status: number
  readonly headers: IncomingHttpHeaders
  readonly text: string
  json(): unknown
}

/** Sends a request and reads the whole response. */
export async function send(socketPath: string, request: TestRequest): Promise<TestResponse> {
  const message = await open(socketPath, request)
  let text = ''
  for await (const chunk of message.setEncoding('utf8') as AsyncIterable<string>) text += chunk
  return {
    status: message.statusCode ?? 0,
    headers: message.headers,
    text,
    json: () => JSON.parse(text) as unknown,
  }
}

/** Sends a request and returns the response as a stream. */
export function open(socketPath: string, request: TestRequest): Promise<IncomingMessage> {
  return new Promise((resolve, reject) => {
    const { body, signal } = request
    const outgoing = httpRequest(
      {
        socketPath,
        method: request.method ?? 'GET',
        path: request.path,
        headers: { ...request.headers },
        agent: false,
        signal,
      },
      resolve,
    )
    outgoing.once('error', reject)
    const isRaw = body === undefined || typeof body === 'string' || Buffer.isBuffer(body)
    outgoing.end(isRaw ? body : JSON.stringify(body))
  })
}
