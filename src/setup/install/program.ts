/** Decides which program the unit runs, and installs the single executable. */
import { chmod, chown, copyFile, lstat, realpath, rm } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { isSea } from 'node:sea'
import { syncPath } from '../../base/durable-file.ts'
import { makeDirectoryDurably, renameDurably } from '../../host/files/durable-directory.ts'
import { hashFile } from '../../host/files/file-hash.ts'
import { findTool } from '../../host/find-tool.ts'
import { packagePath } from '../../host/program-files.ts'
import { HOST_PATH } from '../../host/search-path.ts'
import { exists } from '../trials/trial-files.ts'
import { LOCAL_PATHS } from './paths.ts'

const RUNNING_FILE = '/proc/self/exe'

export interface UnitProgram {
  readonly executable: string
  readonly searchPath?: string | undefined
}

/** Returns what the unit needs in order to run the same Skein as this process. */
export async function chooseProgram(): Promise<UnitProgram> {
  if (isSea()) return { executable: installedPath(process.execPath) }
  const node = findTool('node')
  const isFound = node !== undefined && (await realpath(node)) === process.execPath
  return {
    executable: packagePath('skein'),
    searchPath: isFound ? undefined : `${dirname(process.execPath)}:${HOST_PATH}`,
  }
}

/** An executable in a system directory stays there. One in a home directory, say, is copied. */
export function installedPath(path: string): string {
  const isSystemPath = HOST_PATH.split(':').includes(dirname(path)) || path.startsWith('/opt/')
  return isSystemPath && basename(path) === 'skein' ? path : LOCAL_PATHS.executable
}

/** Whether `path` is a regular file with the content of the running executable. */
export async function holdsThisExecutable(path: string): Promise<boolean> {
  if (!(await exists(path)) || !(await lstat(path)).isFile()) return false
  return path === process.execPath || (await hashFile(path)) === (await hashFile(RUNNING_FILE))
}

/** Atomically replaces `path`, which a daemon may be running, with the running executable. */
export async function copyThisExecutable(path: string): Promise<void> {
  const temporary = join(dirname(path), `.${basename(path)}.new`)
  await makeDirectoryDurably(dirname(path), 0o755)
  try {
    await copyFile(RUNNING_FILE, temporary)
    // The copy may have been given the owner of the original, who must not control a root service.
    await chown(temporary, 0, 0)
    await chmod(temporary, 0o755)
    await syncPath(temporary)
    await renameDurably(temporary, path)
  } finally {
    await rm(temporary, { force: true })
  }
}
