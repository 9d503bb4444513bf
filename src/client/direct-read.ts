/**
 * Sends a GET request over a local socket without `node:http`, whose loading and first request
 * would take a fifth of the run time of a command such as `service ls`. The daemon closes the
 * connection after its response, so the response is parsed once it is complete (RFC 9112 §6).
 */
import { connect } from 'node:net'

interface DirectRead {
  /** The path and the query. Like the headers, it must not contain line breaks. */
  readonly target: string
  readonly headers: Readonly<Record<string, string>>
  readonly signal?: AbortSignal | undefined
}

type WholeResponse = Readonly<{ status: number; text: string }>

/** @throws the socket's error, or ECONNRESET if the response is incomplete */
export async function readDirectly(
  path: string,
  { target, headers, signal }: DirectRead,
): Promise<WholeResponse> {
  const fields = Object.entries(headers).map(([name, value]) => `${name}: ${value}\r\n`)
  const parts: Buffer[] = []
  await new Promise((resolve, reject) => {
    connect({ path, signal })
      .on('data', (part: Buffer) => parts.push(part))
      .on('error', reject)
      .on('end', resolve)
      .write(`GET ${target} HTTP/1.1\r\n${fields.join('')}Connection: close\r\n\r\n`)
  })
  return parseResponse(Buffer.concat(parts))
}

function parseResponse(bytes: Buffer): WholeResponse {
  const [head, rest] = split(bytes, '\r\n\r\n')
  const [, status] = /^HTTP\/1\.[01] (\d{3})/.exec(head) ?? []
  if (status === undefined) throw new Error('the response is not HTTP')
  const [, length = 0] = /^content-length:\s*(\d+)/im.exec(head) ?? []
  if (rest.length < Number(length)) throw connectionReset()
  const body = /^transfer-encoding:\s*chunked/im.test(head) ? joinChunks(rest) : rest
  return { status: Number(status), text: body.toString() }
}

function joinChunks(bytes: Buffer): Buffer {
  const chunks: Buffer[] = []
  for (let remaining = bytes; ;) {
    const [line, rest] = split(remaining, '\r\n')
    const size = Number.parseInt(line, 16)
    if (size === 0) return Buffer.concat(chunks)
    if (!(size > 0)) throw new Error('the response has an invalid chunk')
    chunks.push(rest.subarray(0, size))
    remaining = rest.subarray(size + '\r\n'.length)
  }
}

function split(bytes: Buffer, separator: string): [before: string, after: Buffer] {
  const index = bytes.indexOf(separator)
  if (index < 0) throw connectionReset()
  return [bytes.toString('latin1', 0, index), bytes.subarray(index + separator.length)]
}

function connectionReset(): Error {
  return Object.assign(new Error('socket hang up'), { code: 'ECONNRESET' })
}
