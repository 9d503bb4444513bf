/**
 * Loads the C addon (`native/`) and declares the types of its functions. The addon is optional: if
 * it was not built, Skein reports why and uses the userspace load balancer.
 */
import { SwarmError, errorText } from '../base/errors.ts'
import { ADDON_PATH, loadAddon } from './program-files.ts'

/** An installed package has no C sources, so it cannot compile the addon itself. */
export const BUILD_ADDON =
  'use the single executable, or run "npm run build" in a clone on Linux with gcc and libc6-dev, ' +
  'and install Skein from there'

/** An opaque handle to an open socket. It is closed by `close` or by garbage collection. */
export interface NativeSocket {
  readonly nativeSocket: never
}

/**
 * The addon's functions, except those that their only caller declares. Every error has
 * a positive `errno`. `netns` is the path of a network namespace, or null for the current one.
 */
export interface Native {
  /** Opens a netlink socket in a namespace. A buffer size of 0 keeps the system default. */
  open(
    protocol: number,
    netns: string | null,
    receiveBytes: number,
    sendBytes: number,
  ): Promise<NativeSocket>
  /**
   * Sends `request` and collects the kernel's replies. It stops when message `lastSequence` is
   * acknowledged, done or failed, or when message `headSequence` (0 for none) fails. A socket
   * supports one exchange at a time.
   */
  exchange(
    socket: NativeSocket,
    request: Uint8Array,
    lastSequence: number,
    headSequence: number,
    timeoutMs: number,
  ): Promise<Uint8Array>
  /**
   * Joins a multicast group. Events are delivered once any call on this socket passes a callback.
   */
  subscribe(
    socket: NativeSocket,
    group: number,
    onEvents: ((bytes: Uint8Array, errno: number) => void) | null,
  ): void
  /**
   * Opens a persistent TAP device, creating it if necessary. The handle works only with `receive`,
   * `send` and `close`.
   */
  openTap(netns: string | null, name: string): Promise<NativeSocket>
  /**
   * Opens an ICMP echo socket bound to an IPv4 address in the namespace. `send` expects the
   * destination address followed by the message. `receive` delivers ten bytes per reply: sender,
   * packet length, identifier and sequence number. The handle works only with `send`, `receive` and
   * `close`.
   */
  openPing(netns: string | null, address: string): Promise<NativeSocket>
  /**
   * Delivers the frames that the kernel sends through the device. Each frame is preceded by a
   * `virtio_net_hdr`, and before that by the combined length of header and frame as a big-endian
   * u32.
   */
  receive(device: NativeSocket, onFrames: (bytes: Uint8Array, errno: number) => void): void
  /** Writes a frame with its header but no length prefix. Returns 0, or an errno. */
  send(device: NativeSocket, frame: Uint8Array): number
  /** Stops deliveries, and fails a running exchange with ECANCELED. */
  close(socket: NativeSocket): void
  /**
   * Reads a small file from inside a namespace, since the contents of `/proc/sys/net` depend on the
   * reader's namespace.
   */
  readFile(netns: string | null, path: string): Promise<Uint8Array>
  /** Writes an existing file inside a namespace, in one call. */
  writeFile(netns: string | null, path: string, bytes: Uint8Array): Promise<void>
  /** Creates a namespace and keeps it alive with a bind mount on the new file `path`. */
  createNetns(path: string): Promise<void>
  /** Unmounts and deletes the namespace's file. */
  removeNetns(path: string): Promise<void>
  /**
   * Asks the kernel to load a module whose name has at most 15 bytes, and waits for the attempt.
   * The kernel does not report the outcome, and ignores a process without `CAP_SYS_MODULE`.
   */
  requestModule(name: string): Promise<void>
  /**
   * Sends a line to the Unix socket at `path` and returns the descriptor attached to the reply. The
   * caller must close it.
   */
  borrow(path: string, request: Uint8Array): Promise<number>
  /**
   * Returns a Unix socket's peer as `[pid, uid, gid, ...groups]`. The PID is 0 if the peer is in
   * another PID namespace.
   */
  peer(fd: number): readonly number[]
  /** Calls `onExit` once the process has exited. Pass the handle to `unwatchExit` exactly once. */
  watchExit(pid: number, onExit: () => void): object
  unwatchExit(handle: object): void
  /** Reads CLOCK_BOOTTIME, which keeps counting while the machine is suspended. */
  bootTimeMs(): number
  /** Returns a Latin-1 string that shares the memory of one of the executable's assets. */
  externalString(asset: Buffer): string
  /** Limits the number of malloc arenas, like `MALLOC_ARENA_MAX`. Existing arenas remain. */
  limitArenas(count: number): void
  /** Returns free malloc memory to the kernel, and unmaps the program's read-only data. */
  releaseMemory(): void
}

/** The loaded addon, or the reason why it is unavailable. */
export type NativeLoad =
  | { readonly type: 'loaded'; readonly native: Native }
  | { readonly type: 'absent'; readonly reason: string }

let cachedLoad: NativeLoad | undefined

/** Loads the addon. Later calls return the same instance, or the same reason. */
export function loadNative(): NativeLoad {
  return (cachedLoad ??= tryLoad())
}

/** Returns the functions that the caller declares, or undefined if the addon is unavailable. */
export function optionalAddon<Functions>(): Functions | undefined {
  return loadNative().type === 'loaded' ? requireAddon<Functions>() : undefined
}

/** @throws UNAVAILABLE with the reason why the addon could not be loaded */
export function requireAddon<Functions>(): Functions {
  const load = loadNative()
  if (load.type === 'absent') throw new SwarmError('UNAVAILABLE', load.reason)
  return load.native as Functions
}

function tryLoad(): NativeLoad {
  try {
    return { type: 'loaded', native: loadAddon(ADDON_PATH) as Native }
  } catch (error) {
    // Whatever the failure, the caller has to work without the addon.
    const [firstLine] = errorText(error).split('\n')
    return { type: 'absent', reason: `the netlink addon is not built: ${firstLine ?? ''}` }
  }
}

/** Returns the path of a process's network namespace. */
export function processNetnsPath(pid: number): string {
  return `/proc/${pid}/ns/net`
}
