/**
 * The C addon (`native/`): its functions as types, and its loading. It is optional. Where it was
 * not built, the reason is one sentence, and Skein balances in userspace.
 */
import { errorText } from '../base/errors.ts'
import { ADDON_PATH, loadAddon } from './program-files.ts'

/** An open socket. Opaque; closed by `close` or when it is collected. */
export interface NativeSocket {
  readonly nativeSocket: never
}

/**
 * The addon's functions, without `run`, which `host/run-program.ts` has. Every error has a positive
 * `errno`. `netns` is a path or null = this one.
 */
export interface Native {
  /** Opens a netlink socket in a namespace. Buffer sizes: 0 = the system's. */
  open(
    protocol: number,
    netns: string | null,
    receiveBytes: number,
    sendBytes: number,
  ): Promise<NativeSocket>
  /**
   * Sends `request` and collects the kernel's answers until the message `lastSequence` is
   * acknowledged, done or in error, or `headSequence` (0 = none) is in error. One at a time a
   * socket.
   */
  exchange(
    socket: NativeSocket,
    request: Uint8Array,
    lastSequence: number,
    headSequence: number,
    timeoutMs: number,
  ): Promise<Uint8Array>
  /** Joins a multicast group; the first callback starts the delivery. */
  subscribe(
    socket: NativeSocket,
    group: number,
    onEvents: ((bytes: Uint8Array, errno: number) => void) | null,
  ): void
  /**
   * Opens a device for Ethernet frames, and makes it when it is not there; it stays when it is
   * closed. For `receive`, `send` and `close` alone.
   */
  openTap(netns: string | null, name: string): Promise<NativeSocket>
  /**
   * Opens a socket for echo requests (ICMP) from an IPv4 address of the namespace. `send` takes the
   * address that one goes to and the message; `receive` gives ten bytes of each answer: sender,
   * length of the packet, identifier, sequence number. For these and `close` alone.
   */
  openPing(netns: string | null, address: string): Promise<NativeSocket>
  /**
   * Delivers what the kernel sends through the device: frames with a `virtio_net_hdr` before each,
   * and before that the length of both in 32 bits, big-endian.
   */
  receive(device: NativeSocket, onFrames: (bytes: Uint8Array, errno: number) => void): void
  /** Gives the kernel a frame with its header, without a length; 0, or why it was not taken. */
  send(device: NativeSocket, frame: Uint8Array): number
  /** Ends a running exchange with ECANCELED and the deliveries. */
  close(socket: NativeSocket): void
  /** Reads a small file inside a namespace: `/proc/sys/net` shows the reader's. */
  readFile(netns: string | null, path: string): Promise<Uint8Array>
  /** Writes an existing file inside a namespace, in one call. */
  writeFile(netns: string | null, path: string, bytes: Uint8Array): Promise<void>
  /** Makes a namespace that lives by a mount on the new file `path`. */
  createNetns(path: string): Promise<void>
  /** Takes the mount and the file away. */
  removeNetns(path: string): Promise<void>
  /**
   * Sends a line to the unix socket at `path`, and gives the descriptor that comes with the answer;
   * it is the caller's to close.
   */
  borrow(path: string, request: Uint8Array): Promise<number>
  /** Who connected to a unix socket: `[pid, uid, gid, ...groups]`; pid 0: of another namespace. */
  peer(fd: number): readonly number[]
}

/** The loaded addon, or why there is none. */
export type NativeLoad =
  | { readonly type: 'loaded'; readonly native: Native }
  | { readonly type: 'absent'; readonly reason: string }

/** Loads the addon; a second call gives the same one. */
export function loadNative(path: string = ADDON_PATH): NativeLoad {
  try {
    return { type: 'loaded', native: loadAddon(path) as Native }
  } catch (error) {
    // Every failure means the same to the caller: this machine has no addon.
    const [firstLine] = errorText(error).split('\n')
    return { type: 'absent', reason: `the netlink addon is not built: ${firstLine ?? ''}` }
  }
}

/** The path of the network namespace that the process `pid` is in. */
export function netnsOfProcess(pid: number): string {
  return `/proc/${pid}/ns/net`
}
