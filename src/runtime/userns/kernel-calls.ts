/**
 * The system calls for idmapped mounts and namespace owners, called through koffi. Older C
 * libraries have no wrappers for them. Source: mount_setattr(2), ioctl_nsfs(2).
 */
import { closeSync, openSync } from 'node:fs'
import { getSystemErrorName } from 'node:util'
import koffi from 'koffi'
import { SwarmError } from '../../base/errors.ts'

/** These numbers are the same on all architectures. */
const SYS_OPEN_TREE = 428
const SYS_MOVE_MOUNT = 429
const SYS_MOUNT_SETATTR = 442

const AT_FDCWD = -100
const AT_EMPTY_PATH = 0x10_00
const AT_RECURSIVE = 0x80_00
const OPEN_TREE_CLONE = 1
const OPEN_TREE_CLOEXEC = 0x8_00_00
const MOVE_MOUNT_F_EMPTY_PATH = 4
const MOUNT_ATTR_IDMAP = 0x10_00_00n
const MS_PRIVATE = 0x4_00_00n
const MS_SLAVE = 0x8_00_00n
const NS_GET_USERNS = 0xb7_01

const libc = koffi.load(null)
const openTree = libc.func('long syscall(long number, long at, const char *path, long flags)')
const setAttributes = libc.func(
  'long syscall(long number, long tree, const char *path, long flags, void *values, size_t size)',
)
const moveMount = libc.func(
  'long syscall(long number, long tree, const char *from, long at, const char *to, long flags)',
)
const ioctl = libc.func('int ioctl(int descriptor, ulong request)')

export interface BindRequest {
  readonly source: string
  readonly target: string
  readonly isRecursive?: boolean
  /** Whether the mount receives the source's later mounts. It never passes any on. */
  readonly isSlave?: boolean
  /** Descriptor of the user namespace whose mapping is applied to the files' owners. */
  readonly idmap?: number | undefined
}

/** @throws UNAVAILABLE if the file system cannot be idmapped; RUNTIME_FAILED */
export function bindMount({ source, target, isRecursive, isSlave, idmap }: BindRequest): void {
  const subject = `mount "${source}"`
  const depth = isRecursive === true ? AT_RECURSIVE : 0
  const flags = OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | depth
  const tree = check(openTree(SYS_OPEN_TREE, AT_FDCWD, source, flags), subject)
  try {
    // `struct mount_attr`: attributes to set, attributes to clear, propagation and user namespace.
    const values = BigUint64Array.of(
      idmap === undefined ? 0n : MOUNT_ATTR_IDMAP,
      0n,
      isSlave === true ? MS_SLAVE : MS_PRIVATE,
      BigInt(idmap ?? 0),
    )
    const scope = AT_EMPTY_PATH | depth
    const result = setAttributes(SYS_MOUNT_SETATTR, tree, '', scope, values, values.byteLength)
    if (result !== 0 && idmap !== undefined) {
      const reason = `its file system does not support idmapped mounts (${lastError()})`
      throw new SwarmError('UNAVAILABLE', `"${source}": ${reason}`)
    }
    check(result, subject)
    check(moveMount(SYS_MOVE_MOUNT, tree, '', AT_FDCWD, target, MOVE_MOUNT_F_EMPTY_PATH), subject)
  } finally {
    closeSync(tree)
  }
}

/**
 * Opens the user namespace that owns the namespace at `path`. The caller must close the descriptor.
 * @throws RUNTIME_FAILED
 */
export function openOwner(path: string): number {
  const namespace = openSync(path, 'r')
  try {
    return check(ioctl(namespace, NS_GET_USERNS), `find the owner of ${path}`)
  } finally {
    closeSync(namespace)
  }
}

function check(result: unknown, subject: string): number {
  if (Number(result) >= 0) return Number(result)
  throw new SwarmError('RUNTIME_FAILED', `${subject}: ${lastError()}`)
}

function lastError(): string {
  return getSystemErrorName(-koffi.errno())
}
