/** One request as the recordings have it, and the whole answer. */
import { request as httpRequest } from 'node:http'
import type { IncomingMessage } from 'node:http'
import type { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { open, send } from '../../src/api/testing/client.ts'
import { readRecords } from '../../src/cli/client/log-stream.ts'
import type { Exchange } from './recordings.ts'

/** How long an answer that does not end by itself is read. */
const STREAM_MS = 1_500
const UPGRADED = 101

/** What an answer is compared by: its status, and its body in the form that the recording has. */
export interface Answer {
  readonly status: number
  readonly type: string
  readonly body: unknown
}

/** Sends a translated exchange's request. */
export async function ask(
  socketPath: string,
  { exchange, path }: { readonly exchange: Exchange; readonly path: string },
): Promise<Answer> {
  if (exchange.status === UPGRADED) return await askUpgraded(socketPath, { exchange, path })
  const { method, body } = exchange
  const isText = typeof body === 'string'
  const headers = body === undefined ? {} : { 'content-type': 'application/json' }
  const request = { method, path, headers, ...(body !== undefined && { body }) }
  const message = await open(socketPath, isText ? { ...request, body } : request)
  const isEndless = path.includes('follow=1')
  if (isEndless) void sleep(STREAM_MS).then(() => message.destroy())
  const chunks: Buffer[] = []
  try {
    for await (const chunk of message as AsyncIterable<Buffer>) chunks.push(chunk)
  } catch (error) {
    if (!isEndless) throw error
  }
  return {
    status: message.statusCode ?? 0,
    type: message.headers['content-type'] ?? '',
    body: await read(Buffer.concat(chunks), exchange, message.statusCode ?? 0),
  }
}

/** Asks for the raw stream, sends the input, closes that half, and reads to the end. */
async function askUpgraded(
  socketPath: string,
  { exchange, path }: { readonly exchange: Exchange; readonly path: string },
): Promise<Answer> {
  const { method, body, input = '' } = exchange
  const headers = { connection: 'Upgrade', upgrade: 'tcp', 'content-type': 'application/json' }
  const [message, output] = await new Promise<[IncomingMessage, Readable]>((resolve, reject) => {
    httpRequest({ socketPath, method, path, headers }, (refusal) => resolve([refusal, refusal]))
      .once('upgrade', (answer, socket, head) => {
        socket.unshift(head)
        resolve([answer, socket.end(input)])
      })
      .once('error', reject)
      .end(JSON.stringify(body))
  })
  const status = message.statusCode ?? 0
  const type = message.headers['content-type'] ?? ''
  return { status, type, body: await read(await buffer(output), exchange, status) }
}

/** A service as `docker service create` makes one of two words. */
export async function createService(socketPath: string, name: string): Promise<void> {
  const ContainerSpec = { Image: 'bb:1', Args: ['sleep', '1000'], Init: false, DNSConfig: {} }
  const Resources = { Limits: {}, Reservations: {} }
  const TaskTemplate = { ContainerSpec, Resources, Placement: {}, ForceUpdate: 0 }
  const body = { Name: name, TaskTemplate, EndpointSpec: { Mode: 'vip' } }
  const answer = await send(socketPath, { method: 'POST', path: '/services/create', body })
  if (answer.status !== 201) throw new Error(`service ${name}: ${answer.text}`)
}

async function read(bytes: Buffer, exchange: Exchange, status: number): Promise<unknown> {
  if (exchange.stream !== undefined && status <= 200) {
    const records: unknown[] = []
    for await (const { stream, text } of readRecords(oneChunk(bytes))) {
      records.push({ stream, data: text })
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
