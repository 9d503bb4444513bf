/**
 * Decompression with limits. Format by magic bytes, never by name or media type: producers lie.
 *
 * A bomb is stopped by a cap on the output. There is none on its ratio to the input, which honest
 * files of zeros exceed: layers keep those as holes. A zstd window is at most 128 MiB.
 */
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { constants, createGunzip, createZstdDecompress } from 'node:zlib'
import type { Transform } from 'node:stream'
import { SwarmError } from '../../base/errors.ts'
import { systemCode } from '../../base/storage-error.ts'
import { decodedByTool } from './tool-decoder.ts'
import type { ToolFormat } from './tool-decoder.ts'

/** Bounds of one expansion. */
interface ExpansionLimits {
  /** Begins the message of an error: `layer sha256:…`. */
  readonly subject: string
  readonly maxOutputBytes: number
}

/** log2 of the largest zstd window in bytes. */
const MAX_ZSTD_WINDOW_LOG = 27
/** Bytes that decide the format. */
export const MAGIC_BYTES = 6

type Format = 'plain' | 'gzip' | 'zstd' | ToolFormat

/**
 * The content of `source`, decompressed if it is gzip, zstd, xz or bzip2.
 * @yields its bytes
 * @throws INVALID_ARGUMENT for damaged data, RESOURCE_EXHAUSTED for a bomb, FAILED_PRECONDITION
 *   when this host cannot read the format; errors of `source` pass unchanged
 */
export async function* expanded(
  source: AsyncIterable<Uint8Array>,
  limits: ExpansionLimits,
): AsyncGenerator<Uint8Array, void> {
  const iterator = pulled(source)
  try {
    const head = await readHead(iterator)
    const format = detectFormat(head)
    const whole = withHead(head, iterator)
    const output = format === 'plain' ? whole : decoded(whole, format, limits.subject)
    let outputBytes = 0
    for await (const chunk of output) {
      outputBytes += chunk.length
      if (outputBytes > limits.maxOutputBytes) {
        const what = `${limits.subject}: more than ${limits.maxOutputBytes} bytes uncompressed`
        throw new SwarmError('RESOURCE_EXHAUSTED', what)
      }
      yield chunk
    }
  } finally {
    await iterator.return()
  }
}

async function* pulled(source: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void> {
  yield* source
}

async function readHead(iterator: AsyncGenerator<Uint8Array, void>): Promise<Uint8Array> {
  const parts: Uint8Array[] = []
  let length = 0
  while (length < MAGIC_BYTES) {
    const next = await iterator.next()
    if (next.done === true) break
    parts.push(next.value)
    length += next.value.length
  }
  return Buffer.concat(parts)
}

async function* withHead(
  head: Uint8Array,
  rest: AsyncGenerator<Uint8Array, void>,
): AsyncGenerator<Uint8Array, void> {
  if (head.length > 0) yield head
  yield* rest
}

/** How bytes that begin so are packed. */
export function detectFormat(head: Uint8Array): Format {
  const magic = Buffer.from(head.subarray(0, MAGIC_BYTES)).toString('hex')
  if (magic.startsWith('1f8b')) return 'gzip'
  if (magic.startsWith('28b52ffd') || /^5.2a4d18/.test(magic)) return 'zstd'
  if (magic === 'fd377a585a00') return 'xz'
  return magic.startsWith('425a68') ? 'bzip2' : 'plain'
}

function decoded(
  source: AsyncGenerator<Uint8Array, void>,
  format: Exclude<Format, 'plain'>,
  subject: string,
): AsyncGenerator<Uint8Array, void> {
  const isHere = format === 'gzip' || format === 'zstd'
  return isHere ? decodedHere(source, format, subject) : decodedByTool(source, format, { subject })
}

async function* decodedHere(
  source: AsyncGenerator<Uint8Array, void>,
  format: 'gzip' | 'zstd',
  subject: string,
): AsyncGenerator<Uint8Array, void> {
  const decoder = newDecoder(format)
  const feeding = pipeline(Readable.from(source, { objectMode: false }), decoder)
  // The reader below sees the same error through the decoder; here it only must not be unhandled.
  feeding.catch(() => undefined)
  try {
    for await (const chunk of decoder) yield chunk as Uint8Array
    await feeding
  } catch (error) {
    const code = systemCode(error)
    if (code === undefined || !/^(Z_|ZSTD_)/.test(code)) throw error
    throw new SwarmError('INVALID_ARGUMENT', `${subject}: ${format} data is damaged`, {
      cause: error,
    })
  } finally {
    decoder.destroy()
  }
}

function newDecoder(format: 'gzip' | 'zstd'): Transform {
  if (format === 'gzip') return createGunzip({ chunkSize: 1 << 18 })
  const params = { [constants.ZSTD_d_windowLogMax]: MAX_ZSTD_WINDOW_LOG }
  return createZstdDecompress({ chunkSize: 1 << 18, params })
}
