/**
 * Unpacks one layer blob. The daemon streams, verifies and decompresses it, and a chrooted child
 * process (`child.ts`) writes the files.
 *
 * Invariants: both the blob's digest and the uncompressed digest (diff_id) are verified before the
 * caller sees success. Output size, entry count and time are limited. After any failure, the child
 * has exited by the time the promise rejects, and the caller must delete what it wrote.
 */
import { spawn, type ChildProcess } from 'node:child_process'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { open, type FileHandle } from 'node:fs/promises'
import { getCompileCacheDir } from 'node:module'
import { extname, join } from 'node:path'
import { isSea } from 'node:sea'
import type { Readable, Writable } from 'node:stream'
import type { Clock } from '../../base/clock.ts'
import { errorText, isSwarmError, invalidArgument, SwarmError } from '../../base/errors.ts'
import { digestFromHex, type Digest } from '../oci/digest.ts'
import { DiskReserve } from '../storage/disk-reserve.ts'
import { decompress } from '../archives/decompression.ts'
import { abortError } from '../single-flight.ts'
import { INDEX_FILES, UNPACK_COMMAND } from './protocol.ts'
import type { UnpackRequest, UnpackReport, UnpackSummary } from './protocol.ts'
import { tarEnd, tarHeader, tarPadding } from '../../formats/tar/tar-writer.ts'
import { WASM_MODULE_PATH } from '../oci/oci-document.ts'

const MAGIC = Buffer.from('\0asm')

/** A layer's content and its expected digests. */
export interface LayerSource {
  readonly digest: Digest
  readonly diffId: Digest
  /** Streams the stored blob, which may be compressed, from the start. */
  readonly read: () => AsyncIterable<Uint8Array>
  /** The size of the blob, if it is a WebAssembly module instead of a tar. */
  readonly moduleBytes?: number
}

/** @limit images Files and directories in a layer. */
const MAX_LAYER_ENTRIES = 500_000
/** @limit images Layer, uncompressed. */
export const MAX_LAYER_BYTES = 16 * 2 ** 30
/** Timeout for unpacking one layer. A slow single-board computer writes only 5 MB/s. */
const UNPACK_TIMEOUT_MS = 60 * 60_000
/** Maximum number of characters kept from the child's output. */
const MAX_CHILD_OUTPUT = 4 << 20

type Child = ChildProcess & {
  readonly stdin: Writable
  readonly stdout: Readable
  readonly stderr: Readable
}

interface UnpackTarget {
  /** The directory for the layer's files. */
  readonly directory: string
  /** The directory for the layer's index files (`chunks/stored-layer.ts`). */
  readonly indexDirectory: string
  /** If true, the files already exist and only the index is built. */
  readonly indexOnly?: boolean
  readonly limits: UnpackLimits
}

/** Limits that a caller, such as a test or a policy, may tighten. */
export interface UnpackLimits {
  readonly maxEntries: number
  readonly maxBytes: number
}

export const DEFAULT_UNPACK_LIMITS: UnpackLimits = {
  maxEntries: MAX_LAYER_ENTRIES,
  maxBytes: MAX_LAYER_BYTES,
}

/**
 * Unpacks and indexes `source`.
 * @throws INVALID_ARGUMENT (malformed, hostile, wrong diff_id), RESOURCE_EXHAUSTED (bomb),
 *   STORAGE_FULL, STORAGE_CORRUPT (the stored blob is damaged), ABORTED
 */
export async function unpackLayer(
  clock: Clock,
  source: LayerSource,
  target: UnpackTarget,
  signal: AbortSignal,
): Promise<UnpackSummary> {
  const reserve = new DiskReserve(target.directory)
  const { child, outcome } = await startChild(source, target)
  const stop = (): void => void child.kill('SIGKILL')
  const timer = clock.after(UNPACK_TIMEOUT_MS, stop)
  signal.addEventListener('abort', stop, { once: true })
  try {
    if (signal.aborted) stop()
    const content = readVerified(source, target.limits.maxBytes)
    const { digest, moduleBytes: sizeBytes } = source
    const subject = `layer ${digest}`
    const tar = sizeBytes === undefined ? content : moduleAsTar(content, { subject, sizeBytes })
    const isComplete = await writeToChild(child, reserve.meter(tar))
    return parseSummary(await outcome, source.digest, isComplete)
  } catch (error) {
    if (signal.aborted) throw abortError(`layer ${source.digest}`, signal)
    throw await classifyError(source, error)
  } finally {
    timer.cancel()
    signal.removeEventListener('abort', stop)
    stop()
    await outcome
  }
}

/**
 * Verifies a blob's digest and diff_id without writing anything.
 * @throws the same errors as {@link unpackLayer}
 */
export async function verifyLayer(source: LayerSource): Promise<void> {
  try {
    for await (const chunk of readVerified(source, MAX_LAYER_BYTES)) void chunk
  } catch (error) {
    throw await classifyError(source, error)
  }
}

/** Reports malformed content as disk corruption if the blob no longer matches its digest. */
async function classifyError(source: LayerSource, error: unknown): Promise<unknown> {
  if (!isSwarmError(error, 'INVALID_ARGUMENT')) return error
  const hash = createHash('sha256')
  for await (const chunk of source.read()) hash.update(chunk)
  return digestFromHex(hash.digest('hex')) === source.digest ? error : corruptBlob(source, error)
}

function corruptBlob(source: LayerSource, cause?: unknown): SwarmError {
  const message = `layer ${source.digest}: content does not match its digest`
  return new SwarmError('STORAGE_CORRUPT', message, { cause })
}

/**
 * Streams the uncompressed content.
 * @yields its bytes; both digests are verified after the last one
 */
async function* readVerified(
  source: LayerSource,
  maxOutputBytes: number,
): AsyncGenerator<Uint8Array, void> {
  const subject = `layer ${source.digest}`
  const blobHash = createHash('sha256')
  const tarHash = createHash('sha256')
  const hashed = withHashing(source.read(), (chunk) => blobHash.update(chunk))
  for await (const chunk of decompress(hashed, { subject, maxOutputBytes })) {
    tarHash.update(chunk)
    yield chunk
  }
  if (digestFromHex(blobHash.digest('hex')) !== source.digest) throw corruptBlob(source)
  if (digestFromHex(tarHash.digest('hex')) !== source.diffId) {
    throw invalidArgument(`${subject}: uncompressed content does not match its diff_id`)
  }
}

async function* withHashing(
  source: AsyncIterable<Uint8Array>,
  update: (chunk: Uint8Array) => void,
): AsyncGenerator<Uint8Array, void> {
  for await (const chunk of source) {
    update(chunk)
    yield chunk
  }
}

async function startChild(
  { digest, diffId }: LayerSource,
  target: UnpackTarget,
): Promise<{ child: Child; outcome: Promise<ChildOutcome> }> {
  const request: UnpackRequest = {
    directory: target.directory,
    diffId,
    mode: unpackMode(),
    maxEntries: target.limits.maxEntries,
    maxBytes: target.limits.maxBytes,
    allowDevices: false,
    ...(target.indexOnly && { isThere: true }),
  }
  const [program = '', ...args] = childCommand()
  const files: FileHandle[] = []
  try {
    for (const name of Object.keys(INDEX_FILES)) {
      files.push(await open(`${target.indexDirectory}/${name}`, 'wx+', 0o600))
    }
    const stdio = ['pipe', 'pipe', 'pipe', ...files.map(({ fd }) => fd)] as const
    // Share the daemon's compile cache, since compilation is half of the child's startup time.
    const cacheDirectory = getCompileCacheDir()
    const env = cacheDirectory === undefined ? {} : { NODE_COMPILE_CACHE: cacheDirectory }
    const options = { env, cwd: '/', stdio: [...stdio] }
    const child = spawn(program, [...args, JSON.stringify(request)], options) as Child
    // Listen before the files are closed, or the child's events could be missed.
    await once(child, 'spawn').catch((cause: unknown) => {
      const message = `layer ${digest}: cannot start the unpacker: ${errorText(cause)}`
      throw new SwarmError('INTERNAL', message, { cause })
    })
    return { child, outcome: waitForChild(child) }
  } finally {
    for (const file of files) await file.close()
  }
}

function childCommand(): readonly string[] {
  // Re-run the current binary through /proc, because an upgrade may have installed another release
  // at the executable's path.
  if (isSea()) return ['/proc/self/exe', UNPACK_COMMAND]
  // The child is beside this file, which in the npm package is the bundle.
  const program = join(import.meta.dirname, `child${extname(import.meta.filename)}`)
  // The daemon and the child may have to share 128 MB, so keep the young generation small.
  return [process.execPath, '--no-warnings', '--max-semi-space-size=1', program]
}

/**
 * Returns the mode for this process. Only root can chroot, chown and set `trusted.*` attributes.
 */
export function unpackMode(): UnpackRequest['mode'] {
  return process.geteuid?.() === 0 ? 'overlay' : 'user'
}

/**
 * Streams `bytes` to the child. Returns false if the child closed its input early, in which case
 * its report gives the reason.
 */
async function writeToChild(child: Child, bytes: AsyncIterable<Uint8Array>): Promise<boolean> {
  let isBroken = false
  child.stdin.on('error', () => {
    isBroken = true
  })
  const isOpen = (): boolean => !isBroken && !child.stdin.destroyed
  for await (const chunk of bytes) {
    if (!isOpen()) return false
    if (!child.stdin.write(chunk)) await waitForDrain(child.stdin)
  }
  child.stdin.end()
  return isOpen()
}

function waitForDrain(stream: Writable): Promise<void> {
  if (stream.closed) return Promise.resolve()
  return new Promise((resolve) => {
    const done = (): void => {
      stream.off('drain', done)
      stream.off('close', done)
      resolve()
    }
    stream.on('drain', done)
    stream.on('close', done)
  })
}

interface ChildOutcome {
  readonly output: string
  readonly errors: string
  readonly exitStatus: string
}

function waitForChild(child: Child): Promise<ChildOutcome> {
  const output = collectText(child.stdout)
  const errors = collectText(child.stderr)
  return new Promise((resolve) => {
    child.on('error', (error) =>
      resolve({ output: '', errors: error.message, exitStatus: 'could not be stopped' }),
    )
    child.on('close', (code, signal) =>
      resolve({
        output: output(),
        errors: errors(),
        exitStatus: signal ?? `exit code ${code ?? 0}`,
      }),
    )
  })
}

function collectText(stream: Readable): () => string {
  let text = ''
  stream.setEncoding('utf8')
  stream.on('data', (chunk: string) => {
    text = (text + chunk).slice(0, MAX_CHILD_OUTPUT)
  })
  return () => text
}

function parseSummary(outcome: ChildOutcome, digest: Digest, isComplete: boolean): UnpackSummary {
  const report = outcome.output === '' ? undefined : (JSON.parse(outcome.output) as UnpackReport)
  if (report?.type === 'failed') {
    throw new SwarmError(report.code, `layer ${digest}: ${report.message}`)
  }
  if (report !== undefined && isComplete) return report.summary
  const detail = outcome.errors.trim() === '' ? '' : `: ${outcome.errors.trim()}`
  throw new SwarmError(
    'INTERNAL',
    `layer ${digest}: unpacker exited (${outcome.exitStatus})${detail}`,
  )
}

/**
 * The layer of a Wasm artifact is a bare module, which is unpacked like a tar of one file.
 *
 * Unpacked layers are shared by digest, so this rejects other content: a manifest must not be able
 * to declare another image's tar to be a module.
 * @yields a tar that contains the module
 * @throws INVALID_ARGUMENT
 */
async function* moduleAsTar(
  module: AsyncIterable<Uint8Array>,
  { subject, sizeBytes }: { readonly subject: string; readonly sizeBytes: number },
): AsyncGenerator<Uint8Array, void> {
  yield tarHeader({ path: WASM_MODULE_PATH.slice(1), mode: 0o755, sizeBytes })
  let head = Buffer.alloc(0)
  for await (const chunk of module) {
    head = Buffer.concat([head, chunk.subarray(0, MAGIC.length - head.length)])
    if (head.length === MAGIC.length && !head.equals(MAGIC)) break
    yield chunk
  }
  if (!head.equals(MAGIC)) {
    throw invalidArgument(`${subject}: not a WebAssembly module`)
  }
  yield Buffer.concat([tarPadding(sizeBytes), tarEnd()])
}
