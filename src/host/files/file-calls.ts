/**
 * The system calls behind `rooted-files.ts`, in two flavours. The daemon must never block on a disk
 * or a file server, so its calls go through the thread pool. The child process that unpacks layers
 * has nothing else to do, so it makes blocking calls, which are much faster for small files.
 */
import fs from 'node:fs'
import type { PathLike, Stats } from 'node:fs'
import { promisify } from 'node:util'
import { ignoreErrno } from '../../base/errors.ts'

type Result<T = void> = T | Promise<T>

/** The `node:fs` functions of the same names. File names are returned as byte strings. */
export interface FileCalls {
  /**
   * The path at which this process can reach `/proc/self/fd`. If it is undefined, files are reached
   * by name; see `held-file.ts`.
   */
  readonly descriptors: string | undefined
  /** Returns undefined if the file does not exist. */
  lstat(path: PathLike): Result<Stats | undefined>
  open(path: PathLike, flags: number, mode: number): Result<number>
  close(descriptor: number): Result
  readdir(path: PathLike, encoding: 'latin1'): Result<string[]>
  readlink(path: PathLike, encoding: 'latin1'): Result<string>
  mkdir(path: PathLike, mode: number): Result<unknown>
  symlink(target: PathLike, path: PathLike): Result
  link(target: PathLike, path: PathLike): Result
  unlink(path: PathLike): Result
  rmdir(path: PathLike): Result
  chmod(path: PathLike, mode: number): Result
  lchown(path: PathLike, uid: number, gid: number): Result
  lutimes(path: PathLike, accessedSeconds: number, modifiedSeconds: number): Result
  /** Returns the number of bytes written. */
  write(descriptor: number, bytes: Uint8Array, position: number): Result<number>
  fstat(descriptor: number): Result<Stats>
  ftruncate(descriptor: number, sizeBytes: number): Result
  fchown(descriptor: number, uid: number, gid: number): Result
  fchmod(descriptor: number, mode: number): Result
  futimes(descriptor: number, accessedSeconds: number, modifiedSeconds: number): Result
}

const write = promisify(fs.write)

/** Calls that run in the thread pool. */
export const pooledCalls: FileCalls = {
  descriptors: '/proc/self/fd',
  lstat: (path) => fs.promises.lstat(path).catch(ignoreErrno('ENOENT')),
  open: promisify(fs.open),
  close: promisify(fs.close),
  readdir: fs.promises.readdir,
  readlink: fs.promises.readlink,
  mkdir: fs.promises.mkdir,
  symlink: fs.promises.symlink,
  link: fs.promises.link,
  unlink: fs.promises.unlink,
  rmdir: fs.promises.rmdir,
  chmod: fs.promises.chmod,
  lchown: fs.promises.lchown,
  lutimes: fs.promises.lutimes,
  write: async (descriptor, bytes, position) =>
    (await write(descriptor, bytes, 0, bytes.length, position)).bytesWritten,
  fstat: promisify(fs.fstat),
  ftruncate: promisify(fs.ftruncate),
  fchown: promisify(fs.fchown),
  fchmod: promisify(fs.fchmod),
  futimes: promisify(fs.futimes),
}

/**
 * Calls for a system without `/proc`. Links still cannot lead out of the root, unless another local
 * program replaces a directory concurrently. Not for the daemon.
 */
export const namedCalls: FileCalls = {
  ...pooledCalls,
  descriptors: undefined,
  // On macOS, link(2) follows a symbolic link, which may point to any file outside the root.
  async link(target, path) {
    if (!(await fs.promises.lstat(target)).isSymbolicLink()) return fs.promises.link(target, path)
    return fs.promises.symlink(await fs.promises.readlink(target, 'buffer'), path)
  },
}

/** Returns the calls for a client's own files. */
export function clientCalls(): FileCalls {
  return process.platform === 'linux' && fs.existsSync('/proc/self/fd') ? pooledCalls : namedCalls
}

/** Calls that block the process. */
export const blockingCalls: FileCalls = {
  descriptors: '/proc/self/fd',
  lstat: (path) => fs.lstatSync(path, { throwIfNoEntry: false }),
  open: fs.openSync,
  close: fs.closeSync,
  readdir: fs.readdirSync,
  readlink: fs.readlinkSync,
  mkdir: fs.mkdirSync,
  symlink: fs.symlinkSync,
  link: fs.linkSync,
  unlink: fs.unlinkSync,
  rmdir: fs.rmdirSync,
  chmod: fs.chmodSync,
  lchown: fs.lchownSync,
  lutimes: fs.lutimesSync,
  write: (descriptor, bytes, position) =>
    fs.writeSync(descriptor, bytes, 0, bytes.length, position),
  fstat: fs.fstatSync,
  ftruncate: fs.ftruncateSync,
  fchown: fs.fchownSync,
  fchmod: fs.fchmodSync,
  futimes: fs.futimesSync,
}
