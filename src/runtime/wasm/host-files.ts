/**
 * Finds the files that a container needs in order to run this node's executable: the executable
 * itself, its dynamic loader and its libraries. A bind mount keeps the file that it was made from,
 * so running tasks are not affected when an upgrade replaces any of them.
 */
import { execFile } from 'node:child_process'
import { chmod, copyFile, mkdir, open, realpath, rename, stat, utimes } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { promisify } from 'node:util'
import { syncPath } from '../../base/durable-file.ts'
import { SwarmError } from '../../base/errors.ts'

/** The type of the ELF segment that holds the loader's path. */
const INTERPRETER_SEGMENT = 3
const ELF_HEADER_BYTES = 64
const LIST_TIMEOUT_MS = 30_000
const READABLE_BY_ALL = 0o005

export interface HostFiles {
  /** Maps a file's name in the container to its path on this node. */
  readonly sources: ReadonlyMap<string, string>
  /** Returns the command that runs the executable when the files are in `directory`. */
  command(directory: string): string[]
}

/**
 * If other users may not read the executable, a copy of it is kept in `copyDirectory`. Calls must
 * not overlap.
 * @throws UNAVAILABLE
 */
export async function findHostFiles(executable: string, copyDirectory: string): Promise<HostFiles> {
  try {
    const loader = await readLoaderPath(executable)
    const sources = new Map([['skein', await readableByAll(executable, copyDirectory)]])
    if (loader === undefined) return { sources, command: (directory) => [`${directory}/skein`] }
    sources.set('loader', await realpath(loader))
    const options = { timeout: LIST_TIMEOUT_MS }
    const { stdout } = await promisify(execFile)(loader, ['--list', executable], options)
    for (const [, name = '', path = ''] of stdout.matchAll(/^\s*(\S+) => (\/.*) \(0x\w+\)$/gm)) {
      sources.set(basename(name), await realpath(path))
    }
    return {
      sources,
      command: (path) => [`${path}/loader`, '--library-path', path, `${path}/skein`],
    }
  } catch (error) {
    const message =
      `cannot mount ${executable} and its libraries into a container ` +
      '(if it was moved or upgraded, restart the daemon)'
    throw new SwarmError('UNAVAILABLE', message, { cause: error })
  }
}

/** Reads a 64-bit, little-endian ELF file. Returns undefined if it is statically linked. */
async function readLoaderPath(executable: string): Promise<string | undefined> {
  await using file = await open(executable)
  const read = async (offset: bigint, length: number): Promise<Buffer> =>
    (await file.read(Buffer.alloc(length), 0, length, Number(offset))).buffer
  const header = await read(0n, ELF_HEADER_BYTES)
  const [entryBytes, count] = [header.readUInt16LE(54), header.readUInt16LE(56)]
  const segments = await read(header.readBigUInt64LE(32), entryBytes * count)
  for (let at = 0; at < segments.length; at += entryBytes) {
    if (segments.readUInt32LE(at) !== INTERPRETER_SEGMENT) continue
    const path = await read(segments.readBigUInt64LE(at + 8), segments.readUInt32LE(at + 32))
    return path.toString('utf8', 0, path.indexOf(0))
  }
  return undefined
}

/** Returns the path of the file or of a copy, which a task can run as any user. */
async function readableByAll(path: string, copyDirectory: string): Promise<string> {
  const original = await stat(path)
  if ((original.mode & READABLE_BY_ALL) === READABLE_BY_ALL) return path
  const copy = join(copyDirectory, 'executable')
  await mkdir(copyDirectory, { recursive: true, mode: 0o700 })
  const existing = await stat(copy).catch(() => undefined)
  if (existing?.size === original.size && +existing.mtime === +original.mtime) return copy
  const staged = `${copy}.new`
  await copyFile(path, staged)
  await chmod(staged, 0o755)
  await utimes(staged, original.atime, original.mtime)
  await syncPath(staged)
  await rename(staged, copy)
  return copy
}
