/**
 * Adds bundles to a channel's directory. The files are complete before the index names them, and
 * are deleted only after it has dropped them. No file is deleted unless it is the listed bundle.
 */
import { createReadStream } from 'node:fs'
import { mkdir, open, readFile, rename, rm, stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { at } from '../../../base/assert.ts'
import { syncPath } from '../../../base/durable-file.ts'
import {
  hasErrno,
  ignoreCode,
  ignoreErrno,
  preconditionError,
  type SwarmError,
} from '../../../base/errors.ts'
import { sha256, type Digest } from '../../../image/oci/digest.ts'
import { verifyContent, type ProgressOptions } from '../file/content.ts'
import { asFileError, damaged } from '../file/file-errors.ts'
import { digestSchema } from '../file/part-format.ts'
import { bundleName, openBundle, type Bundle, type Manifest } from '../manifest.ts'
import { DELTAS_MAX, INDEX_BYTES_MAX, INDEX_FORMAT, INDEX_NAME } from './channel-index.ts'
import { entriesOf, fileName, parseIndex, partsOf } from './channel-index.ts'
import type { ChannelIndex, Edition, Entry } from './channel-index.ts'

const LOCK_NAME = 'skein-channel.lock'

export interface PublishOptions extends ProgressOptions {
  /** The number of editions to keep. */
  readonly keep: number
  /** The channel that the bundles come from, which knows the bases of their deltas. */
  readonly origin?: ChannelIndex | undefined
}

export interface Publication {
  readonly index: ChannelIndex
  /** The bundles whose files were written. The others were already there, and intact. */
  readonly copied: readonly Bundle[]
  readonly removed: readonly Entry[]
}

interface Addition {
  readonly bundle: Bundle
  readonly entry: Entry
}

/** Resolves to undefined if the directory is not a channel. */
export async function readIndex(directory: string): Promise<ChannelIndex | undefined> {
  const path = join(directory, INDEX_NAME)
  const bytes = await readFile(path).catch(ignoreErrno('ENOENT'))
  return bytes && parseIndex(bytes, path)
}

/** @throws FAILED_PRECONDITION, INVALID_ARGUMENT, STORAGE_FULL */
export async function publishBundles(
  directory: string,
  bundles: readonly Bundle[],
  options: PublishOptions,
): Promise<Publication> {
  const additions = await Promise.all(bundles.map(describe))
  for (const { file, manifest } of bundles) await verifyContent(file, manifest.content, options)
  try {
    await mkdir(directory, { recursive: true })
    await using held = new AsyncDisposableStack()
    held.use(await lock(directory))
    const before = await readIndex(directory)
    const index = withAdditions(before, additions, options)
    const listed = new Set(allEntries(index).map(({ digest }) => digest))
    const copied: Bundle[] = []
    for (const addition of additions.filter(({ entry }) => listed.has(entry.digest))) {
      if (await maybeCopy(directory, addition, options)) copied.push(addition.bundle)
    }
    await syncDirectory(directory)
    const text = JSON.stringify(index)
    if (text !== JSON.stringify(before)) await replace(join(directory, INDEX_NAME), text, options)
    await syncDirectory(directory)
    const removed = allEntries(before).filter(({ digest }) => !listed.has(digest))
    for (const entry of removed) await maybeDelete(directory, index, entry)
    return { index, copied, removed }
  } catch (error) {
    throw asFileError(directory, 'write', error)
  }
}

/** A damaged index could name a file that is still in use, or that is not its bundle. */
async function maybeDelete(directory: string, index: ChannelIndex, entry: Entry): Promise<void> {
  const bundle = await openBundle(join(directory, fileName(index.name, entry))).catch(unreadable)
  if (bundle?.digest !== entry.digest) return
  for (const path of bundle.file.paths) await rm(path, { force: true })
}

const unreadable = ignoreCode('NOT_FOUND', 'INVALID_ARGUMENT', 'NEWER_FORMAT')

async function describe(bundle: Bundle): Promise<Addition> {
  const parts = await Promise.all(bundle.file.paths.map(async (path) => (await stat(path)).size))
  const digest = digestSchema.parse(bundle.digest)
  return { bundle, entry: { version: bundle.manifest.version, digest, parts } }
}

function allEntries(index: ChannelIndex | undefined): readonly Entry[] {
  return index?.editions.flatMap(entriesOf) ?? []
}

function withAdditions(
  before: ChannelIndex | undefined,
  additions: readonly Addition[],
  { keep, origin }: PublishOptions,
): ChannelIndex {
  const { name } = before ?? at(additions, 0).bundle.manifest
  const isDelta = ({ bundle }: Addition): number => Number(bundle.manifest.base !== undefined)
  let editions = before?.editions ?? []
  const ordered = additions.toSorted(
    (a, b) => isDelta(a) - isDelta(b) || a.entry.version - b.entry.version,
  )
  for (const addition of ordered) {
    const { manifest } = addition.bundle
    if (manifest.name !== name) {
      throw refusal(addition, `the channel delivers the stack ${name}; use another directory`)
    }
    editions = withAddition(editions, addition, origin?.editions ?? [])
  }
  const index: ChannelIndex = {
    schemaVersion: INDEX_FORMAT,
    name,
    editions: editions.slice(0, keep),
  }
  if (JSON.stringify(index).length <= INDEX_BYTES_MAX) return index
  throw preconditionError('the index would be too large; lower --keep, or use larger parts')
}

function withAddition(
  editions: readonly Edition[],
  addition: Addition,
  related: readonly Edition[],
): Edition[] {
  const { bundle, entry } = addition
  const [newest, ...older] = editions
  if (newest !== undefined && includes(newest, entry.digest)) return [...editions]
  const { base } = bundle.manifest
  const content = contentDigest(bundle.manifest)
  const isSibling = base !== undefined && newest?.content === content
  const earlier = (isSibling ? older : editions).flatMap(entriesOf)
  const latest = Math.max(0, ...earlier.map(({ version }) => version))
  if (entry.version <= latest) {
    const advice = 'To go back, create a new bundle from the old files'
    throw refusal(addition, `the channel has version ${latest}, and this is not newer. ${advice}`)
  }
  if (base === undefined) return [{ content, full: entry, deltas: [] }, ...editions]
  if (!isSibling) {
    throw refusal(
      addition,
      'it is a delta, which a new site or one that has skipped a version cannot use. Create a ' +
        'bundle from the same files and images without --since, and publish the two together',
    )
  }
  if (newest.deltas.length === DELTAS_MAX)
    throw refusal(addition, `a version can have at most ${DELTAS_MAX} deltas`)
  const equivalents = [...editions, ...related]
    .filter((edition) => includes(edition, base.digest))
    .flatMap((edition) => entriesOf(edition).map(({ digest }) => digest))
  const bases = [...new Set([digestSchema.parse(base.digest), ...equivalents])]
  return [{ ...newest, deltas: [...newest.deltas, { ...entry, bases }] }, ...older]
}

function includes(edition: Edition, digest: string): boolean {
  return entriesOf(edition).some((entry) => entry.digest === digest)
}

function contentDigest({ template, release, content: { images, files } }: Manifest): Digest {
  return sha256(Buffer.from(JSON.stringify([template, release, images, files])))
}

function refusal({ bundle }: Addition, reason: string): SwarmError {
  return preconditionError(`${bundleName(bundle.manifest)} was not published: ${reason}`)
}

/** Also replaces a copy that has been damaged. */
async function maybeCopy(
  directory: string,
  { bundle, entry }: Addition,
  options: ProgressOptions,
): Promise<boolean> {
  const { name } = bundle.manifest
  const verifyCopy = async (): Promise<void> => {
    const copy = await openBundle(join(directory, fileName(name, entry)))
    if (copy.digest !== entry.digest) throw damaged(copy.file.name, 'this is another bundle')
    await verifyContent(copy.file, bundle.manifest.content, options)
  }
  try {
    await verifyCopy()
    return false
  } catch (error) {
    unreadable(error)
  }
  for (const [index, part] of partsOf(name, entry).entries()) {
    options.onProgress?.({ status: `Copying ${part.name}` })
    const source = createReadStream(at(bundle.file.paths, index))
    await replace(join(directory, part.name), source, options)
  }
  await verifyCopy()
  return true
}

/** Unlike `writeFileDurably`, this streams, and sets no mode, which FAT32 would refuse. */
async function replace(
  path: string,
  content: string | AsyncIterable<Uint8Array>,
  { signal }: ProgressOptions,
): Promise<void> {
  const temporary = `${path}.partial`
  try {
    // A leftover could be a link to another file.
    await rm(temporary, { force: true })
    await writeFile(temporary, content, { signal, flag: 'wx' })
    {
      await using file = await open(temporary, 'r+')
      await file.sync()
    }
    await rename(temporary, path)
  } finally {
    await rm(temporary, { force: true })
  }
}

/** Some network and FUSE file systems cannot sync a directory. */
async function syncDirectory(directory: string): Promise<void> {
  await syncPath(directory).catch(ignoreErrno('EINVAL'))
}

async function lock(directory: string): Promise<AsyncDisposable> {
  const path = join(directory, LOCK_NAME)
  try {
    await writeFile(path, '', { flag: 'wx' })
  } catch (error) {
    if (!hasErrno(error, 'EEXIST')) throw error
    const advice = `if none is running, delete ${path}`
    throw preconditionError(`another command is publishing to ${directory}; ${advice}`)
  }
  return { [Symbol.asyncDispose]: () => rm(path, { force: true }) }
}
