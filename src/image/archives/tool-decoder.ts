/**
 * Decompression that Node does not have, by the host's `xz` and `bzip2`: data goes in and out of
 * the tool as it comes. The caller bounds the output; a tool that is no longer read is killed.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { SwarmError } from '../../base/errors.ts'
import { toolEnvironment } from '../../host/run-command.ts'
import { systemCode } from '../../base/storage-error.ts'

/** The largest dictionary that `xz -9` writes takes 65 MiB; more is refused as damaged. */
const XZ_MEMORY = '--memlimit-decompress=256MiB'

const TOOLS = {
  xz: { argv: ['xz', '--decompress', '--stdout', '--quiet', XZ_MEMORY], package: 'xz-utils' },
  bzip2: { argv: ['bzip2', '--decompress', '--stdout', '--quiet'], package: 'bzip2' },
} as const

/** A format that takes a tool. */
export type ToolFormat = keyof typeof TOOLS

/**
 * The content of `source`. `subject` begins messages; `path` is where the tool is looked for.
 * @yields its bytes
 * @throws FAILED_PRECONDITION without the tool, INVALID_ARGUMENT for damaged data; errors of
 *   `source` pass unchanged
 */
export async function* decodedByTool(
  source: AsyncIterable<Uint8Array>,
  format: ToolFormat,
  { subject, path }: { readonly subject: string; readonly path?: string | undefined },
): AsyncGenerator<Uint8Array, void> {
  const [program, ...words] = TOOLS[format].argv
  const env = { ...toolEnvironment(), ...(path !== undefined && { PATH: path }) }
  const child = spawn(program, words, { env, stdio: ['pipe', 'pipe', 'ignore'] })
  try {
    await once(child, 'spawn')
  } catch (cause) {
    const remedy = `install the package ${TOOLS[format].package}, or load it uncompressed`
    const what = `${subject}: is compressed with ${format}, which this node does not have`
    throw new SwarmError('FAILED_PRECONDITION', `${what}: ${remedy}`, { cause })
  }
  const ended = once(child, 'close')
  const feeding = pipeline(Readable.from(source, { objectMode: false }), child.stdin).then(
    () => undefined,
    (error: Error) => error,
  )
  try {
    for await (const chunk of child.stdout) yield chunk as Uint8Array
    const [code] = (await ended) as [number | null]
    const error = await feeding
    // A tool that gives up reads no further: its exit code says why.
    if (error !== undefined && systemCode(error) !== 'EPIPE') throw error
    if (code !== 0) {
      throw new SwarmError('INVALID_ARGUMENT', `${subject}: ${format} data is damaged`)
    }
  } finally {
    child.kill('SIGKILL')
    await ended
  }
}
