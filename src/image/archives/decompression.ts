/**
 * Decompression with limits. The format is detected from magic bytes, because producers often get
 * the file name or media type wrong.
 *
 * A cap on the output size stops decompression bombs. The compression ratio is not capped, because
 * legitimate files full of zeros would exceed any cap; layers store such files as sparse files. A
 * zstd window is limited to 128 MiB.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { Readable, type Transform } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { constants, createGunzip, createZstdDecompress } from 'node:zlib'
import { SwarmError, systemErrorCode, hasErrno } from '../../base/errors.ts'
import { toolEnvironment } from '../../host/run-command.ts'

/**
 * Memory limit for `xz`. Data compressed with `xz -9` needs 65 MiB to decompress. Data that needs
 * more than the limit is reported as damaged.
 */
const XZ_MEMORY_FLAG = '--memlimit-decompress=256MiB'

const TOOLS = {
  xz: { argv: ['xz', '--decompress', '--stdout', '--quiet', XZ_MEMORY_FLAG], package: 'xz-utils' },
  bzip2: { argv: ['bzip2', '--decompress', '--stdout', '--quiet'], package: 'bzip2' },
} as const

/** A format that requires an external tool. */
type ToolFormat = keyof typeof TOOLS

interface DecompressionLimits {
  /** Prefix for error messages, such as `layer sha256:…`. */
  readonly subject: string
  readonly maxOutputBytes: number
  /** Explains the limit at the end of its error message. */
  readonly advice?: string
}

/** log2 of the largest zstd window in bytes. */
const MAX_ZSTD_WINDOW_LOG = 27
/** Number of leading bytes needed to detect the format. */
export const MAGIC_BYTES = 6

type Format = 'plain' | 'gzip' | 'zstd' | ToolFormat

/**
 * Streams `source`, decompressing it if it is gzip, zstd, xz or bzip2.
 * @yields the uncompressed bytes
 * @throws INVALID_ARGUMENT for damaged data, RESOURCE_EXHAUSTED for a bomb, FAILED_PRECONDITION
 *   if this host cannot read the format; errors from `source` pass through unchanged
 */
export async function* decompress(
  source: AsyncIterable<Uint8Array>,
  limits: DecompressionLimits,
): AsyncGenerator<Uint8Array, void> {
  const iterator = toGenerator(source)
  try {
    const head = await readHead(iterator)
    const format = detectFormat(head)
    const input = withHead(head, iterator)
    const output = format === 'plain' ? input : decode(input, format, limits.subject)
    let outputBytes = 0
    for await (const chunk of output) {
      outputBytes += chunk.length
      if (outputBytes > limits.maxOutputBytes) {
        const message = `${limits.subject}: more than ${limits.maxOutputBytes} bytes uncompressed`
        throw new SwarmError('RESOURCE_EXHAUSTED', message + (limits.advice ?? ''))
      }
      yield chunk
    }
  } finally {
    await iterator.return()
  }
}

async function* toGenerator(source: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void> {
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

/** Detects the compression format from the first bytes of a stream. */
export function detectFormat(head: Uint8Array): Format {
  const magic = Buffer.from(head.subarray(0, MAGIC_BYTES)).toString('hex')
  if (magic.startsWith('1f8b')) return 'gzip'
  if (magic.startsWith('28b52ffd') || /^5.2a4d18/.test(magic)) return 'zstd'
  if (magic === 'fd377a585a00') return 'xz'
  return magic.startsWith('425a68') ? 'bzip2' : 'plain'
}

function decode(
  source: AsyncGenerator<Uint8Array, void>,
  format: Exclude<Format, 'plain'>,
  subject: string,
): AsyncGenerator<Uint8Array, void> {
  const isBuiltIn = format === 'gzip' || format === 'zstd'
  return isBuiltIn
    ? decodeWithZlib(source, format, subject)
    : decodeWithTool(source, format, { subject })
}

async function* decodeWithZlib(
  source: AsyncGenerator<Uint8Array, void>,
  format: 'gzip' | 'zstd',
  subject: string,
): AsyncGenerator<Uint8Array, void> {
  const decoder = newDecoder(format)
  const piping = pipeline(Readable.from(source, { objectMode: false }), decoder)
  // The loop below gets the same error from the decoder. This only prevents an unhandled rejection.
  piping.catch(() => undefined)
  try {
    for await (const chunk of decoder) yield chunk as Uint8Array
    await piping
  } catch (error) {
    const code = systemErrorCode(error)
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

/**
 * Decompresses formats that Node does not support by streaming through the host's `xz` or `bzip2`.
 * The caller limits the output size, and the tool is killed when the caller stops reading.
 *
 * Decompresses `source`. `subject` prefixes error messages, and `path` overrides `PATH`.
 * @yields the uncompressed bytes
 * @throws FAILED_PRECONDITION if the tool is missing, INVALID_ARGUMENT for damaged data; errors
 *   from `source` pass through unchanged
 */
export async function* decodeWithTool(
  source: AsyncIterable<Uint8Array>,
  format: ToolFormat,
  { subject, path }: { readonly subject: string; readonly path?: string | undefined },
): AsyncGenerator<Uint8Array, void> {
  const [program, ...args] = TOOLS[format].argv
  const env = { ...toolEnvironment(), ...(path !== undefined && { PATH: path }) }
  const child = spawn(program, args, { env, stdio: ['pipe', 'pipe', 'ignore'] })
  try {
    await once(child, 'spawn')
  } catch (cause) {
    const remedy = `install the package ${TOOLS[format].package}, or load it uncompressed`
    const problem = `${subject}: compressed with ${format}, which is not installed on this node`
    throw new SwarmError('FAILED_PRECONDITION', `${problem}: ${remedy}`, { cause })
  }
  const closed = once(child, 'close')
  const piping = pipeline(Readable.from(source, { objectMode: false }), child.stdin).then(
    () => undefined,
    (error: Error) => error,
  )
  try {
    for await (const chunk of child.stdout) yield chunk as Uint8Array
    const [code] = (await closed) as [number | null]
    const error = await piping
    // A tool that fails stops reading, so EPIPE is expected and the exit code reports the failure.
    if (error !== undefined && !hasErrno(error, 'EPIPE')) throw error
    if (code !== 0) {
      throw new SwarmError('INVALID_ARGUMENT', `${subject}: ${format} data is damaged`)
    }
  } finally {
    child.kill('SIGKILL')
    await closed
  }
}
