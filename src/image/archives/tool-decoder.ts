/**
 * Decompresses formats that Node does not support by streaming through the host's `xz` or `bzip2`.
 * The caller limits the output size, and the tool is killed when the caller stops reading.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { SwarmError, hasErrno } from '../../base/errors.ts'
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
export type ToolFormat = keyof typeof TOOLS

/**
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
