/**
 * The unpacker, a short-lived child process. It loads all its modules, chroots into the layer's
 * directory and applies the tar from standard input, so a bug in the path handling cannot escape
 * the layer. It takes an `UnpackRequest` as a JSON argument and prints an `UnpackReport` on one
 * line.
 */
import { closeSync, openSync, writeFileSync, writeSync } from 'node:fs'
import { flushCompileCache } from 'node:module'
import { errorText, isSwarmError, asStorageError, systemErrorCode } from '../../base/errors.ts'
import { blockingCalls } from '../../host/files/file-calls.ts'
import { Directory } from '../../host/files/rooted-files.ts'
import { changeRoot, syncFileSystem } from '../../host/system-calls.ts'
import { tuneV8 } from '../../host/v8-flags.ts'
import { hashUnpackedLayer } from '../chunks/index-builder.ts'
import { encodeIndex, tarSizeBytes } from '../chunks/layer-index.ts'
import { encodeLocations } from '../chunks/chunk-locations.ts'
import { LayerTar, type AppliedTar } from './layer-tar.ts'
import { INDEX_FILES } from './protocol.ts'
import type { UnpackRequest, UnpackReport, UnpackSummary } from './protocol.ts'

const SAFE_UMASK = 0o022

/** Errors caused by names and links that no filesystem can hold. They indicate a bad archive. */
const ARCHIVE_ERRORS: ReadonlySet<string> = new Set([
  'EINVAL',
  'EISDIR',
  'ELOOP',
  'EMLINK',
  'ENAMETOOLONG',
  'ENOENT',
  'ENOTDIR',
])

function decodeRequest(text: string | undefined): UnpackRequest {
  // The parent is the same program, so its JSON needs no validation.
  return JSON.parse(text ?? '') as UnpackRequest
}

async function unpack(request: UnpackRequest): Promise<UnpackSummary> {
  process.umask(SAFE_UMASK)
  // Open stdin and flush the compile cache first: no module can be loaded or cached after the
  // chroot.
  const input = process.stdin
  flushCompileCache()
  tuneV8()
  // The new root has no /proc, so change into the descriptor directory now and refer to descriptors
  // by relative paths. Each of these paths leads straight into a directory of the layer, so it is
  // still confined by the chroot.
  process.chdir('/proc/self/fd')
  const calls = { ...blockingCalls, descriptors: '.' }
  if (request.mode === 'overlay') changeRoot(request.directory)
  const root = request.mode === 'overlay' ? '' : request.directory
  const { isThere: indexOnly } = request
  await using directory = await Directory.openRoot(`${root}/`, calls)
  const target = { root: directory, metadataFile: INDEX_FILES.rest, indexOnly }
  await using layer = new LayerTar(target, request)
  for await (const chunk of input) await layer.push(chunk as Uint8Array)
  const applied = await layer.finish()
  const tarBytes = writeIndex(applied, request, root)
  sync(root === '' ? '/' : root)
  return { ...applied.summary, ...(tarBytes === undefined ? {} : { tarBytes }) }
}

/**
 * Writes the layer's index and chunk locations, and returns the size of its tar. Returns undefined
 * if the tar cannot be reproduced from the unpacked files.
 */
function writeIndex(
  { chunkInfo }: AppliedTar,
  { diffId }: UnpackRequest,
  root: string,
): number | undefined {
  if (chunkInfo === undefined) return undefined
  if (hashUnpackedLayer(chunkInfo, INDEX_FILES.rest, root) !== diffId) return undefined
  writeFileSync(INDEX_FILES.index, encodeIndex(chunkInfo.index))
  writeFileSync(INDEX_FILES.places, encodeLocations(chunkInfo.locations))
  return tarSizeBytes(chunkInfo.index)
}

function sync(root: string): void {
  const descriptor = openSync(root, 'r')
  try {
    syncFileSystem(descriptor)
  } finally {
    closeSync(descriptor)
  }
}

function failureReport(error: unknown): UnpackReport {
  if (isSwarmError(error)) return { type: 'failed', code: error.code, message: error.message }
  if (ARCHIVE_ERRORS.has(systemErrorCode(error) ?? '')) {
    return { type: 'failed', code: 'INVALID_ARGUMENT', message: errorText(error) }
  }
  const storageError = asStorageError('layer', error)
  return { type: 'failed', code: storageError.code, message: errorText(storageError) }
}

/** This file is also bundled as CommonJS, which has no top-level `await`. */
async function main(): Promise<void> {
  let report: UnpackReport
  try {
    report = { type: 'done', summary: await unpack(decodeRequest(process.argv.at(-1))) }
  } catch (error) {
    report = failureReport(error)
  }
  writeSync(1, `${JSON.stringify(report)}\n`)
  // The report carries the result, so the exit status is irrelevant. `process.exit` can deadlock on
  // a compiler thread that is waiting for garbage collection (nodejs/node#54918), which would block
  // the daemon.
  process.kill(process.pid, 'SIGKILL')
}

void main()
