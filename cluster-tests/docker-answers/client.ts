/** Sends a recorded request and reads the whole response. */
import { request as httpRequest, type IncomingMessage } from 'node:http'
import type { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { open, send } from '../../src/api/testing/client.ts'
import { readRecords } from '../../src/formats/log-stream.ts'
import type { Exchange } from './recordings.ts'

/** How long to read from a streaming response that never ends. */
const STREAM_READ_MS = 1_500
const SWITCHING_PROTOCOLS = 101

/** The parts of a response that are compared. The body is in the same form as in the recording. */
export interface ApiResponse {
  readonly status: number
  readonly type: string
  readonly body: unknown
}

/**
 * Sends the request of a recorded exchange whose IDs have been translated to those of our swarm.
 */
export async function sendRequest(
  socketPath: string,
  { exchange, path }: { readonly exchange: Exchange; readonly path: string },
): Promise<ApiResponse> {
  if (exchange.status === SWITCHING_PROTOCOLS)
    return await sendUpgradeRequest(socketPath, { exchange, path })
  const { method, body } = exchange
  const isText = typeof body === 'string'
  const headers = body === undefined ? {} : { 'content-type': 'application/json' }
  const request = { method, path, headers, ...(body !== undefined && { body }) }
  const message = await open(socketPath, isText ? { ...request, body } : request)
  const isEndless = path.includes('follow=1')
  if (isEndless) void sleep(STREAM_READ_MS).then(() => message.destroy())
  const chunks: Buffer[] = []
  try {
    for await (const chunk of message as AsyncIterable<Buffer>) chunks.push(chunk)
  } catch (error) {
    if (!isEndless) throw error
  }
  return {
    status: message.statusCode ?? 0,
    type: message.headers['content-type'] ?? '',
    body: await parseBody(Buffer.concat(chunks), exchange, message.statusCode ?? 0),
  }
}

/**
 * Upgrades the connection to a raw stream, sends the input, half-closes it and reads to the end.
 */
async function sendUpgradeRequest(
  socketPath: string,
  { exchange, path }: { readonly exchange: Exchange; readonly path: string },
): Promise<ApiResponse> {
  const { method, body, input = '' } = exchange
  const headers = { connection: 'Upgrade', upgrade: 'tcp', 'content-type': 'application/json' }
  const [message, output] = await new Promise<[IncomingMessage, Readable]>((resolve, reject) => {
    httpRequest({ socketPath, method, path, headers }, (rejected) => resolve([rejected, rejected]))
      .once('upgrade', (response, socket, head) => {
        socket.unshift(head)
        resolve([response, socket.end(input)])
      })
      .once('error', reject)
      .end(JSON.stringify(body))
  })
  const status = message.statusCode ?? 0
  const type = message.headers['content-type'] ?? ''
  return { status, type, body: await parseBody(await buffer(output), exchange, status) }
}

/** Creates a service with the spec that `docker service create` sends when given no options. */
export async function createService(socketPath: string, name: string): Promise<void> {
  const ContainerSpec = { Image: 'bb:1', Args: ['sleep', '1000'], Init: false, DNSConfig: {} }
  const Resources = { Limits: {}, Reservations: {} }
  const TaskTemplate = { ContainerSpec, Resources, Placement: {}, ForceUpdate: 0 }
  const body = { Name: name, TaskTemplate, EndpointSpec: { Mode: 'vip' } }
  const response = await send(socketPath, { method: 'POST', path: '/services/create', body })
  if (response.status !== 201) throw new Error(`service ${name}: ${response.text}`)
}

async function parseBody(bytes: Buffer, exchange: Exchange, status: number): Promise<unknown> {
  if (exchange.stream !== undefined && status <= 200) {
    const records: unknown[] = []
    for await (const { stream, texts } of readRecords(oneChunk(bytes))) {
      records.push(...texts.map((data) => ({ stream, data })))
    }
    return records
  }
  const text = bytes.toString('utf8')
  const lines = text.trim().split('\n')
  if (exchange.lines !== undefined) return lines.map((line) => JSON.parse(line) as unknown)
  try {
    return text === '' ? '' : (JSON.parse(text) as unknown)
  } catch {
    return text
  }
}

async function* oneChunk(bytes: Buffer): AsyncGenerator<Buffer> {
  yield await Promise.resolve(bytes)
}
