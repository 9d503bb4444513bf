/**
 * Identifies clients of the API socket by their peer credentials. Root, the daemon's own user and
 * members of the `skein` group have full access. Members of the group that owns the socket file
 * also have full access, as in release 0.1.0. Members of `skein-readers` have read-only access.
 */
import { readFileSync, statSync } from 'node:fs'
import { chmod } from 'node:fs/promises'
import type { Socket } from 'node:net'
import { dirname } from 'node:path'
import { SOCKET_PATH_DEFAULT } from '../base/socket-paths.ts'
import { FULL_ACCESS_GROUP, READER_GROUP } from './callers.ts'
import type { Caller, Callers } from './callers.ts'
import { descriptorOf } from '../host/socket-descriptor.ts'
import { parseGroups, parsePasswd } from '../formats/user-database.ts'
import type { Native, NativeLoad } from '../host/addon.ts'

/** The `loginuid` of a process that does not belong to a login session. */
const NO_LOGIN = 2 ** 32 - 1

/** A caller that could not be identified. */
export const UNKNOWN_CALLER: Caller = { user: 'unknown', access: 'none' }

/** Paths of the user and group databases. Tests override them. */
export interface UserFiles {
  readonly passwd: string
  readonly group: string
}

const HOST_FILES: UserFiles = { passwd: '/etc/passwd', group: '/etc/group' }

/**
 * Returns an object that identifies socket clients, or undefined if the native addon is
 * unavailable.
 */
export function createCallerIdentifier(
  load: NativeLoad,
  socketPath: string,
  files: UserFiles = HOST_FILES,
): Callers | undefined {
  if (load.type === 'absent') return undefined
  return new PeerCallers(load.native, new AccessPolicy(socketPath, files))
}

/**
 * Lets members of both `skein` and `skein-readers` connect. A file can have only one group, so the
 * socket is made accessible to everyone and the daemon checks each caller itself. If neither group
 * exists, or callers cannot be identified, the file mode continues to control access. The socket of
 * a rootless daemon stays private to its user.
 */
export async function grantSocketAccess(
  socketPath: string,
  files: UserFiles = HOST_FILES,
): Promise<void> {
  const hasGroups = [FULL_ACCESS_GROUP, READER_GROUP].some(
    (name) => lookUpGid(name, files) !== undefined,
  )
  const isShared = hasGroups && process.getuid?.() === 0
  await chmod(socketPath, isShared ? 0o666 : 0o660)
  // Container runtimes create the socket's directory accessible to root only, so let other users
  // traverse it. The runtimes' state inside it stays private.
  if (isShared && socketPath === SOCKET_PATH_DEFAULT) await chmod(dirname(socketPath), 0o711)
}

function lookUpGid(name: string, files: UserFiles): number | undefined {
  return parseGroups(readTextOrEmpty(files.group)).find((group) => group.name === name)?.gid
}

/** The credentials of a process. */
export interface ProcessCredentials {
  readonly pid: number
  readonly uid: number
  readonly gids: readonly number[]
}

/** Maps process credentials to an access level. */
export class AccessPolicy {
  readonly #socketPath: string
  readonly #files: UserFiles

  constructor(socketPath: string, files: UserFiles = HOST_FILES) {
    this.#socketPath = socketPath
    this.#files = files
  }

  toCaller({ pid, uid, gids }: ProcessCredentials): Caller {
    return { user: this.#describeUser(pid, uid), access: this.#accessLevel(uid, gids) }
  }

  #accessLevel(uid: number, gids: readonly number[]): Caller['access'] {
    if (uid === 0 || uid === process.getuid?.()) return 'change'
    const socket = statSync(this.#socketPath, { throwIfNoEntry: false })
    if (
      [socket?.gid, lookUpGid(FULL_ACCESS_GROUP, this.#files)].some(
        (gid) => gid !== undefined && gids.includes(gid),
      )
    )
      return 'change'
    const readers = lookUpGid(READER_GROUP, this.#files)
    return readers !== undefined && gids.includes(readers) ? 'read' : 'none'
  }

  /** Returns the user name, along with the login user if the process runs under sudo or su. */
  #describeUser(pid: number, uid: number): string {
    const users = parsePasswd(readTextOrEmpty(this.#files.passwd))
    const nameOf = (id: number): string => users.find((user) => user.uid === id)?.name ?? String(id)
    const login = Number(readTextOrEmpty(`/proc/${pid}/loginuid`) || NO_LOGIN)
    return login === NO_LOGIN || login === uid ? nameOf(uid) : `${nameOf(login)} as ${nameOf(uid)}`
  }
}

class PeerCallers implements Callers {
  readonly #native: Native
  readonly #policy: AccessPolicy
  /** The identity of a connection never changes, so it is cached. */
  readonly #cache = new WeakMap<Socket, Caller>()

  constructor(native: Native, policy: AccessPolicy) {
    this.#native = native
    this.#policy = policy
  }

  identify(connection: Socket): Caller {
    const cached = this.#cache.get(connection)
    if (cached !== undefined) return cached
    const caller = this.#lookUp(connection)
    this.#cache.set(connection, caller)
    return caller
  }

  #lookUp(connection: Socket): Caller {
    const fd = descriptorOf(connection)
    if (fd === undefined) return UNKNOWN_CALLER
    try {
      const [pid = 0, uid = NO_LOGIN, ...gids] = this.#native.peer(fd)
      return this.#policy.toCaller({ pid, uid, gids })
    } catch (error) {
      // The client has disconnected.
      if (error instanceof Error && 'errno' in error) return UNKNOWN_CALLER
      throw error
    }
  }
}

/**
 * Reads a text file. Returns an empty string if the file is missing, as `/proc` entries are for
 * processes in other namespaces.
 */
function readTextOrEmpty(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return ''
  }
}
