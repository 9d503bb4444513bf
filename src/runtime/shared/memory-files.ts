/**
 * Files of a task that no disk may see: they are in memory, in a directory of their own on a file
 * system that the host has there, and the task directory says which. So they outlive the daemon as
 * containers do, and are gone after a reboot, when the task is prepared anew.
 */
import { createHash } from 'node:crypto'
import { existsSync } from 'node:fs'
import {
  chmod,
  chown,
  mkdir,
  mkdtemp,
  readFile,
  rename,
  rm,
  statfs,
  symlink,
  writeFile,
} from 'node:fs/promises'
import { join } from 'node:path'
import { SwarmError } from '../../base/errors.ts'
import { hasErrno, readTextFile } from '../../base/json-file.ts'
import { copyLabel } from '../oci/security/selinux.ts'
import { replaceMount } from './replace-mount.ts'
import type { OciMount } from './mounts.ts'
import type { InjectedFile } from '../executor.ts'

/** Where memory is looked for; the first is root's. */
const PLACES = ['/run/skein', '/dev/shm'] as const

/** `f_type` of tmpfs and ramfs (statfs(2)). */
const MEMORY_TYPES: ReadonlySet<number> = new Set([0x01_02_19_94, 0x85_84_58_f6])

/** Beside the files as long as their process has not been told that they changed. */
const UNTOLD = 'untold'

/** Has the path; a link would be followed by who searches or copies the data directory. */
const POINTER = 'memory'

/** Puts the files there; gives their mounts. @throws UNAVAILABLE this host has no such place */
export async function writeMemoryFiles(
  directory: string,
  files: readonly InjectedFile[],
): Promise<readonly OciMount[]> {
  if (files.length === 0) return []
  const place = await maybePlace(directory)
  if (place === undefined) {
    const advice = 'mount a tmpfs at /run or /dev/shm'
    throw new SwarmError('UNAVAILABLE', `this node has no place in memory for secrets: ${advice}`)
  }
  return Promise.all(
    files.map(async (file) => {
      const source = join(place, nameOf(file))
      await writeOwned(source, file)
      const options = ['rbind', 'ro', 'nosuid', 'nodev', 'noexec', 'rprivate']
      return { destination: file.path, type: 'bind', source, options }
    }),
  )
}

/**
 * Writes a file that has the task's environment. The task directory has a link to it; the file
 * itself only on a host without a place in memory.
 */
export async function writeHidden(directory: string, name: string, text: string): Promise<void> {
  const path = join(directory, name)
  const place = await maybePlace(directory)
  const hidden = place === undefined ? path : join(place, name)
  await writeFile(hidden, text, { mode: 0o600 })
  if (hidden !== path) await symlink(hidden, path)
}

/** Deletes all of them; nothing of the task may run any more. Idempotent. */
export async function forgetMemoryFiles(directory: string): Promise<void> {
  const pointer = join(directory, POINTER)
  const place = await readTextFile(pointer)
  if (place === undefined) return
  if (PLACES.some((one) => place.startsWith(`${one}/`))) {
    await rm(place, { recursive: true, force: true })
  }
  await rm(pointer)
}

/**
 * Gives a running task's files other contents. Returns whether its process has to be told, until
 * {@link toldOfFiles}: also of a change that an earlier daemon made. @throws UNAVAILABLE
 */
export async function replaceMemoryFiles(
  directory: string,
  { pid, files }: { readonly pid: number; readonly files: readonly InjectedFile[] },
): Promise<boolean> {
  const place = await readTextFile(join(directory, POINTER))
  if (place === undefined) return false
  const untold = join(place, UNTOLD)
  for (const file of files) {
    const path = join(place, nameOf(file))
    if (Buffer.compare(await readFile(path), file.content) === 0) continue
    await writeFile(untold, '')
    await writeOwned(`${path}.new`, file)
    await copyLabel(path, `${path}.new`)
    await replaceMount(pid, `${path}.new`, file.path)
    // Only what containers see counts: until here, it is replaced again after a crash.
    await rename(`${path}.new`, path)
  }
  return existsSync(untold)
}

/** The process has been told of its new files. */
export async function toldOfFiles(directory: string): Promise<void> {
  const place = await readTextFile(join(directory, POINTER))
  if (place !== undefined) await rm(join(place, UNTOLD), { force: true })
}

/** The same for whatever is at the file's path: an update may name files in another order. */
function nameOf({ path }: InjectedFile): string {
  return createHash('sha256').update(path).digest('hex')
}

/** The task's place, made when it has none; undefined: the host has no memory for it. */
async function maybePlace(directory: string): Promise<string | undefined> {
  const pointer = join(directory, POINTER)
  const known = await readTextFile(pointer)
  if (known !== undefined) return known
  const place = await maybeMakePlace()
  if (place !== undefined) await writeFile(pointer, place, { mode: 0o600 })
  return place
}

async function maybeMakePlace(): Promise<string | undefined> {
  for (const place of PLACES) {
    try {
      // Others may have to pass: the API's socket can be in the same directory.
      await mkdir(place, { recursive: true, mode: 0o755 })
      const { type } = await statfs(place)
      if (MEMORY_TYPES.has(type)) return await mkdtemp(join(place, 'files-'))
    } catch (error) {
      if (!hasErrno(error, 'EACCES', 'EPERM', 'EROFS', 'ENOENT')) throw error
    }
  }
  return undefined
}

/** Only root can give a file away; elsewhere the container has no other users. */
export async function writeOwned(
  path: string | Buffer,
  { content, uid, gid, mode }: InjectedFile,
): Promise<void> {
  await writeFile(path, content, { mode: 0o600 })
  if (process.getuid?.() === 0) await chown(path, uid, gid)
  await chmod(path, mode)
}
