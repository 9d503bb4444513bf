/** Works out what a build sends to the daemon: its Dockerfile and the files that it may copy. */
import { existsSync, realpathSync, statSync } from 'node:fs'
import { join, relative } from 'node:path'
import type { Readable } from 'node:stream'
import { decodeSource, describeFileError, readBytes } from '../../../compose/source-text.ts'
import { isRemoteContext } from '../../../compose/specs/resolve-content.ts'
import { CommandError } from '../../../cli/parser/command.ts'
import { packDirectory, packFiles, type ExtraFiles } from './context-archive.ts'
import { IgnoreRules } from '../../../compose/ignore-rules.ts'
import { readPast } from '../../../base/bounded-read.ts'
import { DOCKERFILE_NAMES } from '../../../compose/builds.ts'

/** A build context that is ready to be sent. */
export interface BuildContext {
  /** The path of the Dockerfile in the archive, or undefined for the default. */
  readonly dockerfile: string | undefined
  /** Files are read only when the archive is. It can be read once. */
  readonly archive: Iterable<Uint8Array> | AsyncIterable<Uint8Array>
  readonly isCompressed: boolean
  /** Undefined for a stream. */
  readonly location?: SourceLocation
}

/** Where Docker finds the files of a build. */
export interface SourceLocation {
  /** A directory or a URL. */
  readonly context: string
  /** The path of the Dockerfile, if it is a regular file. */
  readonly file?: string | undefined
  /** The content of the Dockerfile, unless that is in a remote context. */
  readonly content?: Uint8Array | undefined
}

/** A remote context has only a location, so it cannot be sent to a node. */
export type BuildSource = BuildContext | { readonly location: SourceLocation }

/** A Dockerfile: the path of a file, or content that has no file. */
type Dockerfile = string | Uint8Array

const IGNORE_FILE = '.dockerignore'
/** The name in the archive of a Dockerfile that is added to the context. */
const ADDED_DOCKERFILE = '.dockerfile.skein'

/** The first bytes of gzip, bzip2, xz and zstd streams, in hexadecimal. */
const COMPRESSED = /^(?:1f8b08|425a68|fd377a585a00|28b52ffd)/
const TAR_MAGIC = { text: 'ustar', start: 257, end: 262 } as const
/** Maximum size of a Dockerfile on standard input. */
const DOCKERFILE_BYTES_MAX = 16 * 1024 * 1024

/**
 * Prepares a directory or a URL as the source of a build.
 * @throws CommandError, INVALID_ARGUMENT
 */
export function buildSource(context: string, dockerfile?: Dockerfile): BuildSource {
  if (!isRemoteContext(context)) return directoryContext(context, dockerfile)
  const given = typeof dockerfile === 'string' ? { file: dockerfile } : { content: dockerfile }
  return { location: { context, ...given } }
}

/**
 * Prepares a directory as a build context.
 * @throws CommandError, INVALID_ARGUMENT
 */
export function directoryContext(directory: string, specified?: Dockerfile): BuildContext {
  checkDirectory(directory)
  const dockerfile = specified ?? defaultDockerfile(directory)
  const isFile = typeof dockerfile === 'string'
  const content = isFile ? readBytes(dockerfile) : dockerfile
  const file = isFile && statSync(dockerfile).isFile() ? dockerfile : undefined
  const location = { context: directory, file, content }
  const hasOwnRules = isFile && existsSync(dockerfile + IGNORE_FILE)
  const rules = readRules(hasOwnRules ? dockerfile + IGNORE_FILE : join(directory, IGNORE_FILE))
  const path = file !== undefined && !hasOwnRules ? pathInside(directory, file) : undefined
  if (path !== undefined) {
    // The daemon needs both files, and hides them from the build if the rules exclude them.
    const archive = packDirectory(directory, rules.keeping([path, IGNORE_FILE]), new Map())
    return { dockerfile: path, archive, isCompressed: false, location }
  }
  const archive = packDirectory(directory, rules, hiddenDockerfile(content))
  return { dockerfile: ADDED_DOCKERFILE, archive, isCompressed: false, location }
}

/**
 * Prepares a stream that holds either a tar archive or just a Dockerfile.
 * @param dockerfile the path of the Dockerfile in the archive
 * @throws CommandError
 */
export async function streamContext(input: Readable, dockerfile?: string): Promise<BuildContext> {
  const head = await readAtLeast(input, TAR_MAGIC.end)
  if (head.length === 0) throw new CommandError('requested build from stdin, but stdin is empty')
  const isCompressed = COMPRESSED.test(head.toString('hex', 0, 8))
  if (isCompressed || head.toString('latin1', TAR_MAGIC.start, TAR_MAGIC.end) === TAR_MAGIC.text) {
    return { dockerfile, archive: prepend(head, input), isCompressed }
  }
  if (dockerfile !== undefined) {
    throw new CommandError('stdin holds a Dockerfile, not a tar archive, so --file cannot be used')
  }
  const content = Buffer.concat([head, await readAtLeast(input, DOCKERFILE_BYTES_MAX)])
  if (content.length > DOCKERFILE_BYTES_MAX) {
    const problem = 'stdin is not a tar archive, and is too large to be a Dockerfile'
    throw new CommandError(`${problem}; the limit is ${DOCKERFILE_BYTES_MAX / 1024 ** 2} MiB`)
  }
  const archive = [packFiles(hiddenDockerfile(content))]
  return { dockerfile: ADDED_DOCKERFILE, archive, isCompressed: false }
}

function checkDirectory(directory: string): void {
  let isDirectory: boolean
  try {
    isDirectory = statSync(directory).isDirectory()
  } catch (error) {
    const reason = describeFileError(error as NodeJS.ErrnoException)
    throw new CommandError(`build context ${directory}: ${reason}`)
  }
  if (!isDirectory) throw new CommandError(`build context ${directory}: not a directory`)
}

function defaultDockerfile(directory: string): string {
  const found = DOCKERFILE_NAMES.map((name) => join(directory, name)).find((path) =>
    existsSync(path),
  )
  if (found !== undefined) return found
  throw new CommandError(`build context ${directory}: no file named Dockerfile`)
}

function readRules(path: string): IgnoreRules {
  return IgnoreRules.parse(existsSync(path) ? decodeSource(readBytes(path), path) : '', path)
}

/** Returns the path of a file relative to `directory`, or undefined if it is outside. */
function pathInside(directory: string, file: string): string | undefined {
  const path = relative(realpathSync.native(directory), realpathSync.native(file))
  return path.startsWith('../') ? undefined : path
}

/**
 * Returns the files that add a Dockerfile to a context without `COPY . .` copying it. The ignore
 * file replaces the context's own, whose rules either have been applied or must not be.
 */
function hiddenDockerfile(content: Uint8Array): ExtraFiles {
  return new Map([
    [ADDED_DOCKERFILE, content],
    [IGNORE_FILE, Buffer.from(`${IGNORE_FILE}\n${ADDED_DOCKERFILE}\n`)],
  ])
}

/** Reads until there are at least `sizeBytes` bytes or the stream ends, and leaves it open. */
async function readAtLeast(input: Readable, sizeBytes: number): Promise<Buffer> {
  return await readPast(input.iterator({ destroyOnReturn: false }), sizeBytes - 1)
}

async function* prepend(head: Uint8Array, rest: Readable): AsyncGenerator<Uint8Array> {
  yield head
  yield* rest as AsyncIterable<Uint8Array>
}
