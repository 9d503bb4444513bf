/**
 * The unpacking child: a short-lived process that loads everything it needs, makes the layer's
 * directory its root, and applies the tar on standard input. So a mistake in the path logic cannot
 * leave the layer. One argument: an `UnpackOrder` as JSON. One line of output: an `UnpackReport`.
 */
import { closeSync, openSync, writeFileSync, writeSync } from 'node:fs'
import { flushCompileCache } from 'node:module'
import { errorText, isSwarmError } from '../../base/errors.ts'
import { blockingCalls } from '../../host/files/file-calls.ts'
import { Directory } from '../../host/files/rooted-files.ts'
import { asStorageError, systemCode } from '../../base/storage-error.ts'
import { changeRoot, syncFileSystem } from '../../host/system-calls.ts'
import { digestOfUnpacked } from '../chunks/index-builder.ts'
import { encodeIndex, tarBytesOf } from '../chunks/layer-index.ts'
import { encodeLocations } from '../chunks/chunk-locations.ts'
import { LayerTar } from './layer-tar.ts'
import type { AppliedTar } from './layer-tar.ts'
import { DESCRIPTION_FILES } from './protocol.ts'
import type { UnpackOrder, UnpackReport, UnpackSummary } from './protocol.ts'

const SAFE_UMASK = 0o022

/** Errors for names and links that no file system can hold: the archive is at fault. */
const ARCHIVE_FAULTS: ReadonlySet<string> = new Set([
  'EINVAL',
  'EISDIR',
  'ELOOP',
  'EMLINK',
  'ENAMETOOLONG',
  'ENOENT',
  'ENOTDIR',
])

function decodeOrder(text: string | undefined): UnpackOrder {
  // The parent is this very program: its JSON needs no further check.
  return JSON.parse(text ?? '') as UnpackOrder
}

async function unpack(order: UnpackOrder): Promise<UnpackSummary> {
  process.umask(SAFE_UMASK)
  // Touched before the root changes: nothing is loaded afterwards, and nothing left to store.
  const input = process.stdin
  flushCompileCache()
  // The new root has no /proc, so descriptors are named relative to the working directory. Every
  // such path leads straight into a directory of the layer, where the chroot confines it.
  process.chdir(blockingCalls.descriptors)
  const calls = { ...blockingCalls, descriptors: '.' }
  if (order.mode === 'overlay') changeRoot(order.directory)
  const root = order.mode === 'overlay' ? '' : order.directory
  const { isThere } = order
  await using directory = await Directory.openRoot(`${root}/`, calls)
  const place = { root: directory, restFile: DESCRIPTION_FILES.rest, isThere }
  await using layer = new LayerTar(place, order)
  for await (const chunk of input) await layer.push(chunk as Uint8Array)
  const applied = await layer.finish()
  const tarBytes = describe(applied, order, root)
  sync(root === '' ? '/' : root)
  return { ...applied.summary, ...(tarBytes === undefined ? {} : { tarBytes }) }
}

/**
 * Writes down how the tar comes from the layer's files. Returns its size; undefined when it does
 * not come from them.
 */
function describe(
  { description }: AppliedTar,
  { diffId }: UnpackOrder,
  root: string,
): number | undefined {
  if (description === undefined) return undefined
  if (digestOfUnpacked(description, DESCRIPTION_FILES.rest, root) !== diffId) return undefined
  writeFileSync(DESCRIPTION_FILES.index, encodeIndex(description.index))
  writeFileSync(DESCRIPTION_FILES.places, encodeLocations(description.places))
  return tarBytesOf(description.index)
}

function sync(root: string): void {
  const descriptor = openSync(root, 'r')
  try {
    syncFileSystem(descriptor)
  } finally {
    closeSync(descriptor)
  }
}

function failure(error: unknown): UnpackReport {
  if (isSwarmError(error)) return { type: 'failed', code: error.code, message: error.message }
  if (ARCHIVE_FAULTS.has(systemCode(error) ?? '')) {
    return { type: 'failed', code: 'INVALID_ARGUMENT', message: errorText(error) }
  }
  const known = asStorageError('layer', error)
  return { type: 'failed', code: known.code, message: errorText(known) }
}

let report: UnpackReport
try {
  report = { type: 'done', summary: await unpack(decodeOrder(process.argv.at(-1))) }
} catch (error) {
  report = failure(error)
}
writeSync(1, `${JSON.stringify(report)}\n`)
// The report says how it went. `process.exit` may wait for ever, for a thread that compiles and in
// turn waits for a collection of garbage (nodejs/node#54918); and the daemon waits for this end.
process.kill(process.pid, 'SIGKILL')
