/** Directories for files that must never reach a disk. */
import { mkdir, mkdtemp, statfs } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { hasErrno } from '../../base/errors.ts'

/** Candidate in-memory directories. Only root can write to the first. */
const MEMORY_ROOTS = ['/run/skein', '/dev/shm'] as const

/** `f_type` of tmpfs and ramfs (statfs(2)). */
const MEMORY_TYPES: ReadonlySet<number> = new Set([0x01_02_19_94, 0x85_84_58_f6])

/** Creates a private directory in memory. Undefined if the host has no in-memory file system. */
export async function tryCreateMemoryDirectory(): Promise<string | undefined> {
  for (const memoryDirectory of MEMORY_ROOTS) {
    try {
      // Other users need access, because the API socket can be in the same directory.
      await mkdir(memoryDirectory, { recursive: true, mode: 0o755 })
      const { type } = await statfs(memoryDirectory)
      if (MEMORY_TYPES.has(type)) return await mkdtemp(join(memoryDirectory, 'files-'))
    } catch (error) {
      if (!hasErrno(error, 'EACCES', 'EPERM', 'EROFS', 'ENOENT')) throw error
    }
  }
  return undefined
}

/** Whether {@link tryCreateMemoryDirectory} could have returned `path`. */
export function isMemoryDirectory(path: string): boolean {
  return MEMORY_ROOTS.some((root) => root === dirname(path)) && /^files-\w{6}$/.test(basename(path))
}
