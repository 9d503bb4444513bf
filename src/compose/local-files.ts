/** Gives the loader access to the files of this machine. */
import {
  accessSync,
  constants,
  createReadStream,
  existsSync,
  lstatSync,
  readdirSync,
  readlinkSync,
  realpathSync,
  statSync,
} from 'node:fs'
import { basename, dirname, join, sep } from 'node:path'
import { decodeFileName, encodeFileName } from '../formats/file-names.ts'
import { inputName } from '../base/bounded-read.ts'
import { fileError } from './errors.ts'
import type { FileAccess, FileInfo } from './file-access.ts'
import { decodeSource, describeFileError, readBytes, readSource } from './source-text.ts'
import { parseEnvFile } from './variable-files.ts'

export const localFiles: Required<FileAccess> = {
  workingDirectory: () => process.cwd(),
  kindOf(path) {
    if (!existsSync(path)) return undefined
    return statSync(path).isDirectory() ? 'directory' : 'file'
  },
  readText: (path, options) => decodeSource(readBytes(path), inputName(path), options),
  readBytes,
  describe: (path, { followsLink }) => withFile(path, (bytes) => describe(bytes, followsLink)),
  async *readChunks(path) {
    try {
      yield* createReadStream(encodeFileName(path))
    } catch (error) {
      throw fileError(path, describeFileError(error as NodeJS.ErrnoException))
    }
  },
  checkReadable: (path) => withFile(path, (bytes) => accessSync(bytes, constants.R_OK)),
  resolveLinks,
  projectOwner: (directory) => statSync(directory).uid,
}

function withFile<T>(path: string, action: (bytes: Buffer) => T): T {
  try {
    return action(encodeFileName(path))
  } catch (error) {
    throw fileError(path, describeFileError(error as NodeJS.ErrnoException))
  }
}

function resolveLinks(path: string): string {
  if (existsSync(path)) return realpathSync.native(path)
  return join(resolveLinks(dirname(path)), basename(path))
}

function describe(path: Buffer, followsLink: boolean): FileInfo | undefined {
  // Some file systems have inode numbers that a double cannot hold.
  const own = lstatSync(path, { throwIfNoEntry: false, bigint: true })
  if (own === undefined) return undefined
  const stats = followsLink ? statSync(path, { bigint: true }) : own
  // Windows has no execute permission, so any file may be a script.
  const mode = process.platform === 'win32' ? 0o755 : Number(stats.mode) & 0o777
  const modifiedSeconds = Math.max(0, Number(stats.mtimeMs / 1000n))
  const inode = {
    uid: Number(stats.uid),
    gid: Number(stats.gid),
    specialBits: Number(stats.mode) & 0o7000,
    ...(stats.isFile() && stats.nlink > 1n && { id: `${stats.dev}:${stats.ino}` }),
  }
  const info = { mode, modifiedSeconds, inode, sizeBytes: 0, linkPath: '', names: [] }
  if (stats.isFile()) return { ...info, type: 'file', sizeBytes: Number(stats.size) }
  if (stats.isDirectory()) {
    const names = readdirSync(path, 'buffer').map(decodeFileName).toSorted()
    return { ...info, type: 'directory', names }
  }
  if (!stats.isSymbolicLink()) return { ...info, type: 'special' }
  const linkPath = decodeFileName(readlinkSync(path, 'buffer')).replaceAll(sep, '/')
  return { ...info, type: 'symlink', mode: 0o777, linkPath }
}

/** Reads an `env_file`. If a name is repeated, the last value wins. @throws INVALID_ARGUMENT */
export function readEnvFile(path: string): Readonly<Record<string, string | null>> {
  return Object.fromEntries(
    parseEnvFile(readSource(path), path).map(({ name, value }) => [name, value]),
  )
}
