/**
 * Keeps hold of a file without reading it. With Linux's `/proc`, that is a descriptor, which refers
 * to the same file whatever happens to its name. A client without `/proc` can only check the file
 * and remember its path. It must not pass `O_PATH`, whose value means `O_SYMLINK` on macOS.
 */
import { constants, type Stats } from 'node:fs'
import { lstat, stat } from 'node:fs/promises'
import { constants as system } from 'node:os'
import type { FileCalls } from './file-calls.ts'

/** The open(2) flag for referring to a file without reading it. Node does not define it. */
export const O_PATH = 0o10_000_000

export interface HeldFile extends AsyncDisposable {
  /** The path by which system calls reach the file. */
  readonly address: Buffer
  /** Undefined if the file is reached by name. */
  readonly descriptor: number | undefined
  stat(): Stats | Promise<Stats>
}

/**
 * @param flags any of `O_DIRECTORY` and `O_NOFOLLOW`
 * @throws the errors of open(2) on Linux, such as ENOENT and ENOTDIR
 */
export async function holdFile(calls: FileCalls, path: Buffer, flags: number): Promise<HeldFile> {
  if (calls.descriptors === undefined) return await holdByName(path, flags)
  const descriptor = await calls.open(path, O_PATH | flags, 0)
  return {
    address: Buffer.from(`${calls.descriptors}/${descriptor}`),
    descriptor,
    stat: () => calls.fstat(descriptor),
    [Symbol.asyncDispose]: async () => await calls.close(descriptor),
  }
}

async function holdByName(path: Buffer, flags: number): Promise<HeldFile> {
  const stats = await ((flags & constants.O_NOFOLLOW) === 0 ? stat(path) : lstat(path))
  if ((flags & constants.O_DIRECTORY) !== 0 && !stats.isDirectory()) {
    const details = { code: 'ENOTDIR', errno: -system.errno.ENOTDIR, path: path.toString() }
    throw Object.assign(new Error(`${details.path}: not a directory`), details)
  }
  return {
    address: path,
    descriptor: undefined,
    stat: () => stats,
    [Symbol.asyncDispose]: () => Promise.resolve(),
  }
}
