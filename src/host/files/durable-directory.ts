/** Changes to directories that survive a power cut. `durable-file.ts` does the same for files. */
import { mkdir, rename } from 'node:fs/promises'
import { dirname } from 'node:path'
import { syncPath } from '../../base/durable-file.ts'
import { ignoreErrno } from '../../base/errors.ts'
import { runTool } from '../run-command.ts'
import { removeTree } from './tree-removal.ts'

/** Timeout for `sync`, long enough to write gigabytes to a slow memory card. */
const SYNC_TIMEOUT_MS = 60 * 60_000

/** Creates a directory and its missing parents. */
export async function makeDirectoryDurably(path: string, mode: number): Promise<void> {
  const topmost = await mkdir(path, { recursive: true, mode })
  if (topmost === undefined) return
  for (let created = path; created.length >= topmost.length; created = dirname(created)) {
    await syncPath(dirname(created))
  }
}

/** Moves a file or a directory within one file system. */
export async function renameDurably(from: string, to: string): Promise<void> {
  await rename(from, to)
  await syncPath(dirname(to))
  await syncPath(dirname(from))
}

/** Removes a file or a whole directory, if it exists. */
export async function removeDurably(path: string): Promise<void> {
  await removeTree(path)
  await syncPath(dirname(path)).catch(ignoreErrno('ENOENT'))
}

/**
 * Flushes the file systems that hold these directories, with syncfs(2). For a tree of many files
 * that is much faster than an fsync for each. @throws RUNTIME_FAILED
 */
export async function syncFileSystems(directories: readonly string[]): Promise<void> {
  await runTool(['sync', '-f', '--', ...directories], { timeoutMs: SYNC_TIMEOUT_MS })
}
