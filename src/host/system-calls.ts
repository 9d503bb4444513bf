/**
 * System calls for writing file trees that Node does not provide, called through koffi. The daemon
 * loads this module on first use. Paths are bytes. Failures throw an error with the system's code.
 */
import { constants } from 'node:os'
import { getSystemErrorName } from 'node:util'
import koffi from 'koffi'

const S_IFCHR = 0o020000
const S_IFBLK = 0o060000
const S_IFIFO = 0o010000
const SEEK_DATA = 3
const SEEK_HOLE = 4
const AT_FDCWD = -100
const AT_SYMLINK_NOFOLLOW = 0x100
const FS_IOC_FIEMAP = 0xc0_20_66_0b
const FS_IOC_FSGETXATTR = 0x80_1c_58_1f
const FS_XFLAG_IMMUTABLE = 0x08
const FS_XFLAG_APPEND = 0x10
const FIEMAP_EXTENT_SHARED = 0x2000n
/** The sizes of `struct fiemap` and `struct fiemap_extent`, in 64-bit words. */
const FIEMAP_WORDS = { header: 4, extent: 7 }
const EXTENTS_PER_CALL = 64
const NANOSECONDS = 1_000_000_000n

const libc = koffi.load(null)
const chrootCall = libc.func('int chroot(const void *path)')
const mknodCall = libc.func('int mknod(const void *path, uint32_t mode, uint64_t device)')
const setXattrCall = libc.func(
  'int lsetxattr(const void *path, const void *name, const void *value, size_t size, int flags)',
)
const getXattrCall = libc.func(
  'intptr_t lgetxattr(const void *path, const void *name, void *value, size_t size)',
)
const removeXattrCall = libc.func('int lremovexattr(const void *path, const void *name)')
const listXattrCall = libc.func('intptr_t llistxattr(const void *path, void *names, size_t size)')
const seekCall = libc.func('int64_t lseek(int descriptor, int64_t offset, int whence)')
const setTimesCall = libc.func(
  'int utimensat(int directory, const void *path, const void *times, int flags)',
)
const ioctlCall = libc.func('int ioctl(int descriptor, ulong request, void *argument)')
const syncCall = libc.func('int syncfs(int descriptor)')

/** An operating system error with the same shape as Node's. */
class SystemCallError extends Error {
  override readonly name = 'SystemCallError'
  readonly code: string

  constructor(code: string, call: string) {
    super(`${call}: ${code}`)
    this.code = code
  }
}

/** Calls chroot(2). The working directory does not change. */
export function changeRoot(directory: string): void {
  check(chrootCall(cString(Buffer.from(directory))), 'chroot')
}

export type SpecialFile =
  | {
      readonly type: 'characterDevice' | 'blockDevice'
      readonly major: number
      readonly minor: number
    }
  | { readonly type: 'fifo' }

/** Creates a special file. `mode` contains only permission bits. */
export function makeNode(path: Uint8Array, mode: number, node: SpecialFile): void {
  if (node.type === 'fifo') {
    check(mknodCall(cString(path), S_IFIFO | mode, 0), 'mknod')
    return
  }
  const format = node.type === 'characterDevice' ? S_IFCHR : S_IFBLK
  check(mknodCall(cString(path), format | mode, deviceNumber(node)), 'mknod')
}

/** Sets an extended attribute without following a symbolic link. */
export function setXattr(path: Uint8Array, name: string | Uint8Array, value: Uint8Array): void {
  const bytes = Buffer.from(value)
  check(
    setXattrCall(cString(path), cString(Buffer.from(name)), bytes, bytes.length, 0),
    'lsetxattr',
  )
}

/** Removes an extended attribute without following a symbolic link. */
export function removeXattr(path: Uint8Array, name: Uint8Array): void {
  check(removeXattrCall(cString(path), cString(name)), 'lremovexattr')
}

/** Whether a file has an extended attribute visible to this process. Does not follow links. */
export function hasXattr(path: Uint8Array, name: string): boolean {
  const size: unknown = getXattrCall(cString(path), cString(Buffer.from(name)), null, 0)
  return Number(size) >= 0
}

/** Reads a file's extended attributes, if its file system supports them. Does not follow links. */
export function readXattrs(
  path: Uint8Array,
  nameEncoding: 'utf8' | 'latin1' = 'utf8',
): Map<string, Uint8Array> {
  const list = callWithBuffer('llistxattr', (target, size) =>
    listXattrCall(cString(path), target, size),
  )
  const names = list.toString(nameEncoding).split('\0').slice(0, -1)
  return new Map(
    names.map((name) => {
      const key = cString(Buffer.from(name, nameEncoding))
      return [
        name,
        callWithBuffer('lgetxattr', (target, size) =>
          getXattrCall(cString(path), key, target, size),
        ),
      ]
    }),
  )
}

/** Runs a call once without a buffer to learn the size it needs, then again with one. */
function callWithBuffer(
  name: string,
  call: (target: Buffer | null, size: number) => unknown,
): Buffer {
  const size = Number(call(null, 0))
  if (size === 0 || (size < 0 && koffi.errno() === constants.errno.ENOTSUP)) return Buffer.alloc(0)
  const buffer = Buffer.alloc(Math.max(0, size))
  const length = size < 0 ? size : Number(call(buffer, size))
  if (length < 0) check(-1, name)
  // The first size is only an upper bound: overlayfs counts the attributes that it then hides.
  return buffer.subarray(0, length)
}

/** Sets a file's access and modification times to the nanosecond. Does not follow links. */
export function setModifiedTime(path: Uint8Array, timeNs: bigint): void {
  const fraction = ((timeNs % NANOSECONDS) + NANOSECONDS) % NANOSECONDS
  const time = [(timeNs - fraction) / NANOSECONDS, fraction]
  const times = BigInt64Array.from([...time, ...time])
  check(setTimesCall(AT_FDCWD, cString(path), times, AT_SYMLINK_NOFOLLOW), 'utimensat')
}

/** Skips a hole in a sparse file. Returns undefined if there is no data from `offset` on. */
export function nextDataOffset(descriptor: number, offset: number): number | undefined {
  return seek(descriptor, offset, SEEK_DATA)
}

/** Finds the next hole, or the end of the file. Returns undefined if `offset` is beyond the end. */
export function nextHoleOffset(descriptor: number, offset: number): number | undefined {
  return seek(descriptor, offset, SEEK_HOLE)
}

function seek(descriptor: number, offset: number, whence: number): number | undefined {
  const result = Number(seekCall(descriptor, offset, whence))
  if (result >= 0) return result
  if (koffi.errno() !== constants.errno.ENXIO) check(-1, 'lseek')
  return undefined
}

/** A locked file is immutable or append-only. Not every file system has these attributes. */
export function inodeAttributes(descriptor: number): { isLocked: boolean; projectId: number } {
  const fields = new Uint32Array(7)
  const [flags = 0, , , projectId = 0] =
    ioctlCall(descriptor, FS_IOC_FSGETXATTR, fields) < 0 ? [] : fields
  return { isLocked: (flags & (FS_XFLAG_IMMUTABLE | FS_XFLAG_APPEND)) !== 0, projectId }
}

/** A range of bytes on a disk. */
export type Extent = Readonly<Record<'start' | 'length', number>>

/**
 * Source: Documentation/filesystems/fiemap.rst. A file system without that call shares nothing.
 * @yields the extents that a file shares with others
 */
export function* sharedExtents(descriptor: number): Generator<Extent> {
  const { header, extent } = FIEMAP_WORDS
  const words = new BigUint64Array(header + extent * EXTENTS_PER_CALL)
  for (let offset = 0n, count = EXTENTS_PER_CALL; count === EXTENTS_PER_CALL;) {
    words.set([offset, -1n, 0n, BigInt(EXTENTS_PER_CALL)])
    if (ioctlCall(descriptor, FS_IOC_FIEMAP, words) < 0) return
    count = Number((words[2] ?? 0n) >> 32n)
    for (let index = 0; index < count; index++) {
      const fields = words.subarray(header + extent * index)
      const [logical = 0n, start, length = 0n, , , flags = 0n] = fields
      offset = logical + length
      if (flags & FIEMAP_EXTENT_SHARED) yield { start: Number(start), length: Number(length) }
    }
  }
}

/** Flushes the whole file system that holds `descriptor`. */
export function syncFileSystem(descriptor: number): void {
  check(syncCall(descriptor), 'syncfs')
}

/** Encodes a Linux device number, like glibc's `gnu_dev_makedev`. */
function deviceNumber({
  major,
  minor,
}: {
  readonly major: number
  readonly minor: number
}): bigint {
  const high = BigInt(major)
  const low = BigInt(minor)
  return (
    (low & 0xffn) | ((high & 0xfffn) << 8n) | ((low & ~0xffn) << 12n) | ((high & ~0xfffn) << 32n)
  )
}

function cString(bytes: Uint8Array): Uint8Array {
  return Buffer.concat([bytes, Buffer.of(0)])
}

function check(result: unknown, call: string): void {
  if (result === 0) return
  throw new SystemCallError(getSystemErrorName(-koffi.errno()), call)
}
