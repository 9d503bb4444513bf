/** Gives the loader access to the files of this machine. */
import {
  createReadStream,
  existsSync,
  lstatSync,
  readdirSync,
  readlinkSync,
  statSync,
} from 'node:fs'
import { sep } from 'node:path'
import { fileError } from './errors.ts'
import type { FileAccess, FileInfo } from './file-access.ts'
import { describeFileError, readBytes, readSource } from './source-text.ts'
import { parseEnvFile } from './variable-files.ts'

export const localFiles: Required<FileAccess> = {
  workingDirectory: () => process.cwd(),
  kindOf(path) {
    if (!existsSync(path)) return undefined
    return statSync(path).isDirectory() ? 'directory' : 'file'
  },
  readText: readSource,
  readBytes,
  describe(path, { followsLink }) {
    try {
      return describe(path, followsLink)
    } catch (error) {
      throw fileError(path, describeFileError(error as NodeJS.ErrnoException))
    }
  },
  async *readChunks(path) {
    try {
      yield* createReadStream(path)
    } catch (error) {
      throw fileError(path, describeFileError(error as NodeJS.ErrnoException))
    }
  },
}

function describe(path: string, followsLink: boolean): FileInfo | undefined {
  const own = lstatSync(path, { throwIfNoEntry: false })
  if (own === undefined) return undefined
  const stats = followsLink ? statSync(path) : own
  // Windows has no execute permission, so any file may be a script.
  const mode = process.platform === 'win32' ? 0o755 : stats.mode & 0o777
  const modifiedSeconds = Math.max(0, Math.floor(stats.mtimeMs / 1000))
  const info = { mode, modifiedSeconds, sizeBytes: 0, linkPath: '', names: [] }
  if (stats.isFile()) return { ...info, type: 'file', sizeBytes: stats.size }
  if (stats.isDirectory())
    return { ...info, type: 'directory', names: readdirSync(path).toSorted() }
  if (!stats.isSymbolicLink()) return { ...info, type: 'special' }
  return {
    ...info,
    type: 'symlink',
    mode: 0o777,
    linkPath: readlinkSync(path).replaceAll(sep, '/'),
  }
}

/** Reads an `env_file`. If a name is repeated, the last value wins. @throws INVALID_ARGUMENT */
export function readEnvFile(path: string): Readonly<Record<string, string | null>> {
  return Object.fromEntries(
    parseEnvFile(readSource(path), path).map(({ name, value }) => [name, value]),
  )
}
