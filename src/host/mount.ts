/**
 * Calls mount(2) and umount2(2), which Node does not provide. It uses koffi (about 5 µs per call),
 * and falls back to the `mount` and `umount` programs if koffi cannot be loaded.
 */
import { constants } from 'node:os'
import { SwarmError } from '../base/errors.ts'
import { runTool } from './run-command.ts'

/** Maximum length of the options of mount(2): one page, including the terminating zero. */
export const MOUNT_OPTIONS_BYTES_MAX = 4095

/** Lazy unmount: the mount leaves the tree immediately and is released when no longer in use. */
const MNT_DETACH = 2
/** Do not follow a symbolic link in the last component of the target. */
const UMOUNT_NOFOLLOW = 8

interface MountRequest {
  readonly source: string
  readonly target: string
  readonly type: string
  readonly options: string
  /** Paths in `options` are relative to this directory. */
  readonly cwd?: string
}

export interface Mounter {
  /** The method in use: `koffi` or `mount(8)`. */
  readonly name: string
  /** @throws RUNTIME_FAILED */
  mount(request: MountRequest): Promise<void>
  /** Unmounts `target`, or does nothing if it is not mounted. @throws RUNTIME_FAILED */
  unmount(target: string): Promise<void>
}

type NativeFunction = (...values: readonly (string | number | null)[]) => number

/** Returns the fastest mounter that works on this machine. */
export async function openMounter(): Promise<Mounter> {
  try {
    const { default: koffi } = await import('koffi')
    const library = koffi.load(null)
    const mount = library.func(
      'int mount(const char *from, const char *to, const char *type, ulong flags, const char *o)',
    ) as NativeFunction
    const unmount = library.func('int umount2(const char *target, int flags)') as NativeFunction
    return new NativeMounter({ mount, unmount, errno: () => koffi.errno() })
  } catch {
    // koffi is not available on this platform, so use the programs instead.
    return new ToolMounter()
  }
}

interface NativeCalls {
  readonly mount: NativeFunction
  readonly unmount: NativeFunction
  errno(): number
}

class NativeMounter implements Mounter {
  readonly name = 'koffi'
  readonly #calls: NativeCalls
  readonly #tools = new ToolMounter()

  constructor(calls: NativeCalls) {
    this.#calls = calls
  }

  async mount(request: MountRequest): Promise<void> {
    // The working directory is process-wide, so only a child process can use a different one.
    if (request.cwd !== undefined) return this.#tools.mount(request)
    const { source, target, type, options } = request
    if (this.#calls.mount(source, target, type, 0, options) === 0) return
    throw mountError(request, errnoName(this.#calls.errno()))
  }

  async unmount(target: string): Promise<void> {
    if (this.#calls.unmount(target, MNT_DETACH | UMOUNT_NOFOLLOW) === 0) return
    const errno = this.#calls.errno()
    // EINVAL: not a mount point. ENOENT: no such path.
    if (errno === constants.errno.EINVAL || errno === constants.errno.ENOENT) return
    throw new SwarmError('RUNTIME_FAILED', `unmount "${target}": ${errnoName(errno)}`)
  }
}

/** Runs mount(8) and umount(8). */
class ToolMounter implements Mounter {
  readonly name = 'mount(8)'

  async mount(request: MountRequest): Promise<void> {
    const { source, target, type, options } = request
    const argv = ['mount', '-t', type, '-o', options, source, target]
    await runTool(argv, { cwd: request.cwd })
  }

  async unmount(target: string): Promise<void> {
    try {
      await runTool(['umount', '--lazy', '--no-canonicalize', target])
    } catch (error) {
      if (/not mounted|no mount point|not found|No such file/i.test(String(error))) return
      throw error
    }
  }
}

function mountError(request: MountRequest, reason: string): SwarmError {
  return new SwarmError('RUNTIME_FAILED', `mount ${request.type} "${request.target}": ${reason}`)
}

function errnoName(errno: number): string {
  const entry = Object.entries(constants.errno).find(([, value]) => value === errno)
  return entry?.[0] ?? `errno ${errno}`
}
