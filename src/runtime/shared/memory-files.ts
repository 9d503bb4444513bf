/**
 * Stores task files that must never reach a disk. They live in a per-task directory on one of the
 * host's in-memory file systems, and the task directory records its path. Like containers, they
 * survive a daemon restart but not a reboot, after which the task is prepared again.
 */
import { createHash } from 'node:crypto'
import { existsSync } from 'node:fs'
import { chmod, chown, readFile, rename, rm, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { SwarmError, ignoreErrno } from '../../base/errors.ts'
import { readTextFile } from '../../base/json-file.ts'
import { isMemoryDirectory, tryCreateMemoryDirectory } from '../../host/files/memory-directory.ts'
import { copyLabel } from '../oci/security/selinux.ts'
import { readIdMapping, withHostOwner } from './id-mapping.ts'
import { replaceMount } from './replace-mount.ts'
import type { OciMount } from './mounts.ts'
import type { InjectedFile } from '../task-plan.ts'
import { isArchivePart } from '../../store/specs/compose-mounts.ts'
import { removeTree } from '../../host/files/tree-removal.ts'

/** Marker file that exists until the process has been notified that its files changed. */
const NOTIFY_MARKER = 'untold'

/**
 * The file that records the path of the in-memory directory. It is not a symlink, because backup
 * and search tools would follow it.
 */
const POINTER_FILE = 'memory'

/**
 * Writes the files to memory and returns their mounts.
 * @throws UNAVAILABLE if the host has no in-memory file system
 */
export async function writeMemoryFiles(
  directory: string,
  files: readonly InjectedFile[],
): Promise<readonly OciMount[]> {
  if (files.length === 0) return []
  const memoryDirectory = await ensureMemoryDirectory(directory)
  if (memoryDirectory === undefined) {
    const advice = 'mount a tmpfs at /run or /dev/shm'
    throw new SwarmError(
      'UNAVAILABLE',
      `this node has no in-memory file system for secrets: ${advice}`,
    )
  }
  const mapping = await readIdMapping(directory)
  const owned = files
    .filter((file) => !isArchivePart(file))
    .map((file) => withHostOwner(file, mapping))
  return Promise.all(
    owned.map(async (file) => {
      const source = join(memoryDirectory, storedName(file))
      await writeWithOwner(source, file)
      const options = ['rbind', 'ro', 'nosuid', 'nodev', 'noexec', 'rprivate']
      return { destination: file.path, type: 'bind', source, options }
    }),
  )
}

/**
 * Writes a file that contains the task's environment to memory and symlinks it from the task
 * directory. On a host without an in-memory file system, it is written to the task directory.
 */
export async function writeSensitiveFile(
  directory: string,
  name: string,
  text: string,
): Promise<void> {
  const path = join(directory, name)
  const memoryDirectory = await ensureMemoryDirectory(directory)
  const target = memoryDirectory === undefined ? path : join(memoryDirectory, name)
  await writeFile(target, text, { mode: 0o600 })
  if (target !== path) await symlink(target, path)
}

/** Returns the task's in-memory directory, if it has one. */
export async function memoryDirectoryOf(directory: string): Promise<string | undefined> {
  const path = await readTextFile(join(directory, POINTER_FILE))
  // A truncated path may name the working directory, or the one that holds every task's files.
  return path !== undefined && isMemoryDirectory(path) ? path : undefined
}

/** Deletes the task's in-memory files. The task must not be running. Idempotent. */
export async function removeMemoryFiles(directory: string): Promise<void> {
  const memoryDirectory = await memoryDirectoryOf(directory)
  if (memoryDirectory !== undefined) await removeTree(memoryDirectory)
  await rm(join(directory, POINTER_FILE), { force: true }).catch(ignoreErrno('ENOTDIR'))
}

/**
 * Replaces the contents of a running task's files. Returns whether the process must be notified of
 * a change. It keeps returning true until {@link markNotified} is called, even across daemon
 * restarts.
 * @throws UNAVAILABLE
 */
export async function replaceMemoryFiles(
  directory: string,
  { pid, files }: { readonly pid: number; readonly files: readonly InjectedFile[] },
): Promise<boolean> {
  const memoryDirectory = await memoryDirectoryOf(directory)
  if (memoryDirectory === undefined) return false
  const marker = join(memoryDirectory, NOTIFY_MARKER)
  const mapping = await readIdMapping(directory)
  for (const file of files) {
    if (isArchivePart(file)) continue
    const path = join(memoryDirectory, storedName(file))
    if (Buffer.compare(await readFile(path), file.content) === 0) continue
    await writeFile(marker, '')
    await writeWithOwner(`${path}.new`, withHostOwner(file, mapping))
    await copyLabel(path, `${path}.new`)
    await replaceMount(pid, `${path}.new`, file.path)
    // Rename last, so that if the daemon crashes before this point, the next call replaces the
    // mount again.
    await rename(`${path}.new`, path)
  }
  return existsSync(marker)
}

/** Records that the process has been notified of its new files. */
export async function markNotified(directory: string): Promise<void> {
  const memoryDirectory = await memoryDirectoryOf(directory)
  if (memoryDirectory !== undefined) await rm(join(memoryDirectory, NOTIFY_MARKER), { force: true })
}

/**
 * Returns a file's name in the in-memory directory. The name is derived from the target path,
 * because an update may list the files in a different order.
 */
function storedName({ path }: InjectedFile): string {
  return createHash('sha256').update(path).digest('hex')
}

/**
 * Returns the task's in-memory directory, creating it if necessary. Undefined if the host has no
 * in-memory file system.
 */
async function ensureMemoryDirectory(directory: string): Promise<string | undefined> {
  const pointer = join(directory, POINTER_FILE)
  const existing = await memoryDirectoryOf(directory)
  if (existing !== undefined) return existing
  const memoryDirectory = await tryCreateMemoryDirectory()
  if (memoryDirectory !== undefined) await writeFile(pointer, memoryDirectory, { mode: 0o600 })
  return memoryDirectory
}

/**
 * Writes a file with its owner and mode. The owner is only set when running as root; without root,
 * the container has only one user anyway.
 */
export async function writeWithOwner(
  path: string | Buffer,
  { content, uid, gid, mode }: InjectedFile,
): Promise<void> {
  await writeFile(path, content, { mode: 0o600 })
  if (process.getuid?.() === 0) await chown(path, uid, gid)
  await chmod(path, mode)
}
