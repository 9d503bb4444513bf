/**
 * Who connects by TCP from this machine: the kernel knows the user of the other end and its socket,
 * `/proc` the process that has it, and with it the groups.
 *
 * Invariants: a process that does not see this machine's files as the daemon does (a container on
 * the host's network, a task in a directory of its own) is a stranger, whatever its user is called;
 * so is whoever cannot be found.
 */
import { readFile, stat } from 'node:fs/promises'
import type { Socket } from 'node:net'
import type { Caller, LocalCallers } from '../../../api/access/callers.ts'
import { isNetlinkError } from '../../../network/netlink/netlink-error.ts'
import type { Native, NativeLoad } from '../../../host/addon.ts'
import { getConnectionOwner, decodeConnection } from '../../../network/netlink/sock-diag.ts'
import type { ConnectionOwner } from '../../../network/netlink/sock-diag.ts'
import { NetlinkSocket } from '../../../network/netlink/socket.ts'
import { CallerRights, STRANGER } from './callers.ts'
import type { ProcessIdentity, UserFiles } from './callers.ts'
import { ignoreProcErrors, processWithSocket } from '../../../host/socket-process.ts'

type LocalCaller = Awaited<ReturnType<LocalCallers['identify']>>

/** Asks the kernel who connects; undefined without the addon. */
export function localCallersOf(
  load: NativeLoad,
  socketPath: string,
  files?: UserFiles,
): LocalCallers | undefined {
  if (load.type === 'absent') return undefined
  return new ConnectionCallers(load.native, new CallerRights(socketPath, files))
}

class ConnectionCallers implements LocalCallers {
  readonly #native: Native
  readonly #rights: CallerRights
  /** A connection stays who it is. */
  readonly #known = new WeakMap<Socket, Promise<LocalCaller>>()
  /** The process that was found last: engines open many connections. */
  #lastPid = 0

  constructor(native: Native, rights: CallerRights) {
    this.#native = native
    this.#rights = rights
  }

  identify(connection: Socket): Promise<LocalCaller> {
    const known = this.#known.get(connection) ?? this.#ask(connection)
    this.#known.set(connection, known)
    return known
  }

  async #ask(connection: Socket): Promise<LocalCaller> {
    const owner = await this.#ownerOf(connection)
    const pid = owner && (await processWithSocket(owner.inode, this.#lastPid))
    this.#lastPid = pid ?? this.#lastPid
    const identity = pid === undefined ? undefined : await identityOf(pid)
    const isHere = identity !== undefined && identity.uid === owner?.uid
    const caller: Caller = isHere ? this.#rights.callerOf(identity) : STRANGER
    return { ...caller, isSelf: pid === process.pid }
  }

  /** Undefined when the other end is closed, or on another machine. */
  async #ownerOf(connection: Socket): Promise<ConnectionOwner | undefined> {
    const { localAddress, localPort, remoteAddress, remotePort } = connection
    if (localAddress === undefined || localPort === undefined) return undefined
    if (remoteAddress === undefined || remotePort === undefined) return undefined
    const own = { address: remoteAddress, port: remotePort }
    const other = { address: localAddress, port: localPort }
    try {
      await using socket = await NetlinkSocket.open(this.#native, { protocol: 'diag' })
      const [answer] = await socket.request(getConnectionOwner({ own, other }))
      return answer && decodeConnection(answer)
    } catch (error) {
      if (isNetlinkError(error)) return undefined
      throw error
    }
  }
}

/** Undefined when the process is gone, or has a root directory of its own. */
async function identityOf(pid: number): Promise<ProcessIdentity | undefined> {
  const [root, own] = await Promise.all([ignoreProcErrors(stat(`/proc/${pid}/root/`)), stat('/')])
  if (root === undefined || root.ino !== own.ino || root.dev !== own.dev) return undefined
  const status = (await ignoreProcErrors(readFile(`/proc/${pid}/status`, 'utf8'))) ?? ''
  const numbers = (name: string): readonly number[] => {
    const line = new RegExp(`^${name}:.*$`, 'm').exec(status)?.[0] ?? ''
    return (line.match(/\d+/g) ?? []).map(Number)
  }
  // Real, effective, saved, of the file system.
  const [, uid] = numbers('Uid')
  const [, gid] = numbers('Gid')
  if (uid === undefined || gid === undefined) return undefined
  return { pid, uid, gids: [gid, ...numbers('Groups')] }
}
