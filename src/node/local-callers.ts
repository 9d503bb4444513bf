/**
 * Identifies local TCP clients. The kernel reports the user and inode of the client's socket, and
 * `/proc` gives the process that holds it and that process's groups.
 *
 * Invariant: a process with a different root directory from the daemon's (a container on the host
 * network, or a chrooted task) is treated as unknown, whatever its user. A client whose process
 * cannot be found is also treated as unknown.
 */
import { readFile, stat } from 'node:fs/promises'
import type { Socket } from 'node:net'
import type { Caller, LocalCallers } from '../http/callers.ts'
import { isNetlinkError } from '../network/netlink/netlink-error.ts'
import type { Native, NativeLoad } from '../host/addon.ts'
import { getConnectionOwner, decodeConnection } from '../network/netlink/sock-diag.ts'
import type { ConnectionOwner } from '../network/netlink/sock-diag.ts'
import { NetlinkSocket } from '../network/netlink/socket.ts'
import {
  AccessPolicy,
  UNKNOWN_CALLER,
  type ProcessCredentials,
  type UserFiles,
} from '../http/socket-callers.ts'
import { ignoreProcErrors, findSocketOwner } from '../host/socket-process.ts'

type LocalCaller = Awaited<ReturnType<LocalCallers['identify']>>

/**
 * Returns an object that identifies local TCP clients, or undefined if the native addon is
 * unavailable.
 */
export function createLocalCallers(
  load: NativeLoad,
  socketPath: string,
  files?: UserFiles,
): LocalCallers | undefined {
  if (load.type === 'absent') return undefined
  return new ConnectionCallers(load.native, new AccessPolicy(socketPath, files))
}

class ConnectionCallers implements LocalCallers {
  readonly #native: Native
  readonly #policy: AccessPolicy
  /** The identity of a connection never changes, so it is cached. */
  readonly #cache = new WeakMap<Socket, Promise<LocalCaller>>()
  /**
   * PID of the most recent client. It is checked first, because container engines open many
   * connections from one process.
   */
  #lastPid = 0

  constructor(native: Native, policy: AccessPolicy) {
    this.#native = native
    this.#policy = policy
  }

  identify(connection: Socket): Promise<LocalCaller> {
    const caller = this.#cache.get(connection) ?? this.#lookUp(connection)
    this.#cache.set(connection, caller)
    return caller
  }

  async #lookUp(connection: Socket): Promise<LocalCaller> {
    const owner = await this.#findOwner(connection)
    const pid = owner && (await findSocketOwner(owner.inode, this.#lastPid))
    this.#lastPid = pid ?? this.#lastPid
    const credentials = pid === undefined ? undefined : await readCredentials(pid)
    const isVerified = credentials !== undefined && credentials.uid === owner?.uid
    const caller: Caller = isVerified ? this.#policy.toCaller(credentials) : UNKNOWN_CALLER
    return { ...caller, isSelf: pid === process.pid }
  }

  /**
   * Returns the owner of the client's socket, or undefined if that socket is closed or on another
   * machine.
   */
  async #findOwner(connection: Socket): Promise<ConnectionOwner | undefined> {
    const { localAddress, localPort, remoteAddress, remotePort } = connection
    if (localAddress === undefined || localPort === undefined) return undefined
    if (remoteAddress === undefined || remotePort === undefined) return undefined
    const own = { address: remoteAddress, port: remotePort }
    const other = { address: localAddress, port: localPort }
    try {
      await using socket = await NetlinkSocket.open(this.#native, { protocol: 'diag' })
      const [response] = await socket.request(getConnectionOwner({ own, other }))
      return response && decodeConnection(response)
    } catch (error) {
      if (isNetlinkError(error)) return undefined
      throw error
    }
  }
}

/**
 * Reads the credentials of a process. Returns undefined if it has exited or has a different root
 * directory from the daemon's.
 */
async function readCredentials(pid: number): Promise<ProcessCredentials | undefined> {
  const [root, own] = await Promise.all([ignoreProcErrors(stat(`/proc/${pid}/root/`)), stat('/')])
  if (root === undefined || root.ino !== own.ino || root.dev !== own.dev) return undefined
  const status = (await ignoreProcErrors(readFile(`/proc/${pid}/status`, 'utf8'))) ?? ''
  const statusNumbers = (name: string): readonly number[] => {
    const line = new RegExp(`^${name}:.*$`, 'm').exec(status)?.[0] ?? ''
    return (line.match(/\d+/g) ?? []).map(Number)
  }
  // The fields are the real, effective, saved and file system IDs.
  const [, uid] = statusNumbers('Uid')
  const [, gid] = statusNumbers('Gid')
  if (uid === undefined || gid === undefined) return undefined
  return { pid, uid, gids: [gid, ...statusNumbers('Groups')] }
}
