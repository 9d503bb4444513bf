/** Unpacks the context of a build and finds its Dockerfile. */
import { createHash } from 'node:crypto'
import { mkdir } from 'node:fs/promises'
import { posix } from 'node:path'
import { errorText, isSwarmError, invalidArgument, SwarmError } from '../../base/errors.ts'
import { IgnoreRules } from '../../compose/ignore-rules.ts'
import { decodeSource } from '../../compose/source-text.ts'
import { unpackInRoot } from '../../containers/tar-in.ts'
import {
  findInRoot,
  fromByteString,
  ignoreUnresolved,
  openFile,
  openInRoot,
  type Directory,
} from '../../host/files/rooted-files.ts'
import { TreeReader, chunksOf } from '../../host/files/tree-reader.ts'
import { decompress } from '../../image/archives/decompression.ts'
import { DiskReserve } from '../../image/storage/disk-reserve.ts'
import { removeEntry } from '../../host/files/tree-removal.ts'
import { withTimeLimit } from '../../base/time-limit.ts'
import type { DiskSpace } from '../../host/reclaimer.ts'
import type { Exclusion } from './dockerfile/step-files.ts'

/** @limit images Build context, uncompressed. */
export const CONTEXT_BYTES_MAX = 4 * 1024 ** 3
/** @limit images Dockerfile that a node builds. */
const TEXT_FILE_BYTES_MAX = 1024 ** 2
/** A directory takes 512 bytes in a tar, but a block of 4 KiB on disk. */
const EXPANSION_MAX = 8
const IGNORE_FILE = '.dockerignore'
const DEFAULT_NAMES = ['Dockerfile', 'dockerfile', 'Containerfile']

interface UnpackOptions {
  readonly dockerfile: string | undefined
  readonly bytesMax: number
  readonly diskSpace?: DiskSpace
  readonly signal: AbortSignal
}

export interface BuildContext {
  readonly directory: string
  /** The text of the Dockerfile. */
  readonly dockerfile: string
  /** The hash of the uncompressed tar. */
  readonly archiveHash: string
}

/** @throws INVALID_ARGUMENT, STORAGE_FULL; the signal's reason */
export async function unpackContext(
  archive: AsyncIterable<Uint8Array>,
  directory: string,
  { dockerfile, bytesMax, diskSpace, signal }: UnpackOptions,
): Promise<BuildContext> {
  await mkdir(directory, { recursive: true })
  const hash = createHash('sha256')
  const reserve = new DiskReserve(directory, diskSpace)
  const chunks = async function* (): AsyncGenerator<Uint8Array, void> {
    let sizeBytes = 0
    for await (const chunk of decompress(archive, {
      subject: 'archive',
      maxOutputBytes: Infinity,
    })) {
      signal.throwIfAborted()
      sizeBytes += chunk.length
      if (sizeBytes > bytesMax) throw tooLarge(bytesMax)
      await reserve.consume(chunk.length * EXPANSION_MAX)
      hash.update(chunk)
      yield chunk
    }
  }
  // A header reveals that a file is too large before its content has been uploaded.
  let fileBytes = 0
  const onEntry = ({ sizeBytes }: { readonly sizeBytes: number }): void => {
    fileBytes += sizeBytes
    if (fileBytes > bytesMax) throw tooLarge(bytesMax)
  }
  try {
    // The docker CLI omits the final padding when it adds a Dockerfile from outside the context.
    const rules = { noOverwriteDirNonDir: false, mayLackPadding: true }
    await unpackInRoot(directory, '/', { tar: chunks(), onEntry, ...rules })
  } catch (error) {
    if (!isSwarmError(error, 'INVALID_ARGUMENT', 'RESOURCE_EXHAUSTED')) throw error
    throw new SwarmError('INVALID_ARGUMENT', `build context: ${errorText(error)}`, { cause: error })
  }
  const { path, text } = await readDockerfile(directory, dockerfile)
  await removeIgnored(directory, [path, IGNORE_FILE])
  return { directory, dockerfile: text, archiveHash: hash.digest('hex') }
}

/** Returns a path with its links resolved inside the context, or undefined if it does not exist. */
export async function findFile(
  { directory }: Pick<BuildContext, 'directory'>,
  path: string,
): Promise<string | undefined> {
  await using location = await findInRoot(directory, path, { followsLast: true }).catch(
    ignoreUnresolved,
  )
  return location?.stats === undefined ? undefined : fromByteString(location.path) || '.'
}

/** Finds the files that a source of COPY names. Its wildcards do not match a slash. */
async function matchPaths(directory: string, pattern: string): Promise<string[]> {
  let paths = ['']
  for (const part of posix.resolve('/', pattern).split('/').slice(1)) {
    const children: string[][] = []
    for (const parent of paths) {
      const names = /[*?[\\]/.test(part) ? await matchNames(directory, parent, part) : [part]
      children.push(names.map((name) => `${parent}/${name}`))
    }
    paths = children.flat()
  }
  return paths
}

export async function matchFiles(
  { directory }: BuildContext,
  pattern: string,
): Promise<{ isFile: boolean; mode: number }[]> {
  const matches = []
  for (const path of await matchPaths(directory, pattern)) {
    await using found = await findInRoot(directory, path, { followsLast: false }).catch(
      ignoreUnresolved,
    )
    // A link may lead to a file.
    if (found?.stats) matches.push({ isFile: !found.stats.isDirectory(), mode: found.stats.mode })
  }
  return matches
}

async function matchNames(root: string, parent: string, pattern: string): Promise<string[]> {
  const subject = 'the source of COPY'
  await using directory = await openInRoot(root, parent || '/')
  const names = (await directory?.names()) ?? []
  return withTimeLimit(subject, () => {
    // An ignore file has the same wildcards. The slashes keep "#", "!" and spaces literal.
    const rules = IgnoreRules.parse(`/${pattern.replaceAll(/\*+/g, '*')}/`, subject)
    return names.map(fromByteString).filter((name) => rules.excludes(name))
  })
}

/** Deletes what `COPY --exclude` leaves out. Only the links in the source's path are followed. */
export async function removeExcluded(root: string, { source, patterns }: Exclusion): Promise<void> {
  const subject = 'COPY --exclude'
  const rules = IgnoreRules.parse(patterns.join('\n'), subject)
  // Resolves to whether the directory is empty afterwards.
  const prune = async (directory: Directory, prefix: string): Promise<boolean> => {
    const names = await directory.names()
    const pathOf = (name: string): string => prefix + fromByteString(name)
    const verdicts = withTimeLimit(subject, () => names.map((name) => rules.excludes(pathOf(name))))
    let isEmpty = true
    for (const [index, name] of names.entries()) {
      const isMixed = !verdicts[index] || rules.mayIncludeBelow(pathOf(name))
      await using child = isMixed ? await directory.open(name) : undefined
      const hasContent = child !== undefined && !(await prune(child, `${pathOf(name)}/`))
      if (verdicts[index] && !hasContent) await removeEntry(directory, name)
      else isEmpty = false
    }
    return isEmpty
  }
  for (const path of await matchPaths(root, source)) {
    await using directory = await openInRoot(root, path)
    if (directory !== undefined) await prune(directory, '')
  }
}

/** Hashes the names, modes and contents of the files at `path`, but not their times. */
export async function hashFiles({ directory }: BuildContext, path: string): Promise<string> {
  const hash = createHash('sha256')
  await using location = await findInRoot(directory, path, { followsLast: true }).catch(
    ignoreUnresolved,
  )
  for await (const item of location ? new TreeReader().read(location, '.') : []) {
    const { entry } = item
    hash.update(
      JSON.stringify([entry.path, entry.type, entry.mode, entry.linkPath, entry.sizeBytes]),
    )
    for await (const chunk of chunksOf(item)) hash.update(chunk)
  }
  return hash.digest('hex')
}

async function readDockerfile(
  directory: string,
  requested: string | undefined,
): Promise<{ readonly path: string; readonly text: string }> {
  // The docker CLI names `Dockerfile` even if the user did not.
  const isDefault = requested === undefined || requested === 'Dockerfile'
  for (const path of isDefault ? DEFAULT_NAMES : [posix.normalize(requested)]) {
    const text = await readText(directory, path)
    if (text !== undefined) return { path, text }
  }
  const reason = `there is no file named ${JSON.stringify(requested ?? 'Dockerfile')}`
  throw invalidArgument(`build context: ${reason}; name the Dockerfile with --file`)
}

/**
 * Clients filter the context, but must send the Dockerfile and the ignore file even if the rules
 * exclude them. This removes those of `paths` that COPY should not see.
 */
async function removeIgnored(directory: string, paths: readonly string[]): Promise<void> {
  const text = (await readText(directory, IGNORE_FILE)) ?? ''
  const ignored = withTimeLimit(IGNORE_FILE, () => {
    const rules = IgnoreRules.parse(text, IGNORE_FILE)
    return paths.filter((path) => rules.excludes(path))
  })
  for (const path of ignored) {
    await using location = await findInRoot(directory, path, { followsLast: false })
    if (location.stats !== undefined) await removeEntry(location.directory, location.name)
  }
}

/** Returns undefined unless `path` is a regular file. Links cannot lead out of the context. */
async function readText(directory: string, path: string): Promise<string | undefined> {
  await using location = await findInRoot(directory, path, { followsLast: true }).catch(
    ignoreUnresolved,
  )
  await using file = location && (await openFile(location))
  if (file === undefined) return undefined
  if ((await file.stat()).size <= TEXT_FILE_BYTES_MAX)
    return decodeSource(await file.readFile(), path)
  throw invalidArgument(`${path}: larger than the limit of 1 MiB`)
}

function tooLarge(bytesMax: number): SwarmError {
  const advice = 'list the files that the build does not need in .dockerignore'
  const limit = `${bytesMax / 1024 ** 2} MiB`
  return invalidArgument(`larger than the limit of ${limit}; ${advice}`)
}
