/**
 * Who connects to the API's socket, asked of the kernel. Root, the daemon's own user and members of
 * the group `skein` may do everything, and so may the group that the socket's file belongs to, as
 * in release 0.1.0; members of `skein-readers` may look.
 */
import { readFileSync, statSync } from 'node:fs'
import { chmod } from 'node:fs/promises'
import type { Socket } from 'node:net'
import { dirname } from 'node:path'
import { CHANGE_GROUP, READER_GROUP } from '../../../api/access/callers.ts'
import type { Caller, Callers } from '../../../api/access/callers.ts'
import { descriptorOf } from '../../../host/socket-descriptor.ts'
import { parseGroups, parsePasswd } from '../../../formats/user-database.ts'
import { SOCKET_PATH_DEFAULT } from '../../options.ts'
import type { Native, NativeLoad } from '../../../host/addon.ts'

/** What a process has for its login's user when nobody logged in. */
const NO_LOGIN = 2 ** 32 - 1

/** Nobody knows who it is. */
export const STRANGER: Caller = { user: 'unknown', access: 'none' }

/** Files that say who is who; tests have others. */
export interface UserFiles {
  readonly passwd: string
  readonly group: string
}

const HOST_FILES: UserFiles = { passwd: '/etc/passwd', group: '/etc/group' }

/** Asks the kernel who calls; undefined without the addon. */
export function callersOf(
  load: NativeLoad,
  socketPath: string,
  files: UserFiles = HOST_FILES,
): Callers | undefined {
  if (load.type === 'absent') return undefined
  return new PeerCallers(load.native, new CallerRights(socketPath, files))
}

/**
 * Lets members of both groups connect: a file has one group, so everybody may, and is told who may
 * do what. Where there are no such groups, or nobody knows who calls, the file's mode stays the
 * guard; a user's own daemon is that user's alone.
 */
export async function openToGroups(
  socketPath: string,
  files: UserFiles = HOST_FILES,
): Promise<void> {
  const hasGroups = [CHANGE_GROUP, READER_GROUP].some((name) => gidOf(name, files) !== undefined)
  const isShared = hasGroups && process.getuid?.() === 0
  await chmod(socketPath, isShared ? 0o666 : 0o660)
  // Runtimes make it for root alone; it holds their state, too, which stays theirs.
  if (isShared && socketPath === SOCKET_PATH_DEFAULT) await chmod(dirname(socketPath), 0o711)
}

function gidOf(name: string, files: UserFiles): number | undefined {
  return parseGroups(textOf(files.group)).find((group) => group.name === name)?.gid
}

/** Who a process is, and what it may do. */
export interface ProcessIdentity {
  readonly pid: number
  readonly uid: number
  readonly gids: readonly number[]
}

/** Says what processes may do. */
export class CallerRights {
  readonly #socketPath: string
  readonly #files: UserFiles

  constructor(socketPath: string, files: UserFiles = HOST_FILES) {
    this.#socketPath = socketPath
    this.#files = files
  }

  callerOf({ pid, uid, gids }: ProcessIdentity): Caller {
    return { user: this.#userText(pid, uid), access: this.#accessOf(uid, gids) }
  }

  #accessOf(uid: number, gids: readonly number[]): Caller['access'] {
    if (uid === 0 || uid === process.getuid?.()) return 'change'
    const socket = statSync(this.#socketPath, { throwIfNoEntry: false })
    if (
      [socket?.gid, gidOf(CHANGE_GROUP, this.#files)].some(
        (gid) => gid !== undefined && gids.includes(gid),
      )
    )
      return 'change'
    const readers = gidOf(READER_GROUP, this.#files)
    return readers !== undefined && gids.includes(readers) ? 'read' : 'none'
  }

  /** Behind a sudo or su is who logged in. */
  #userText(pid: number, uid: number): string {
    const users = parsePasswd(textOf(this.#files.passwd))
    const nameOf = (id: number): string => users.find((user) => user.uid === id)?.name ?? String(id)
    const login = Number(textOf(`/proc/${pid}/loginuid`) || NO_LOGIN)
    return login === NO_LOGIN || login === uid ? nameOf(uid) : `${nameOf(login)} as ${nameOf(uid)}`
  }
}

class PeerCallers implements Callers {
  readonly #native: Native
  readonly #rights: CallerRights
  /** A connection stays who it is. */
  readonly #known = new WeakMap<Socket, Caller>()

  constructor(native: Native, rights: CallerRights) {
    this.#native = native
    this.#rights = rights
  }

  identify(connection: Socket): Caller {
    const known = this.#known.get(connection)
    if (known !== undefined) return known
    const caller = this.#ask(connection)
    this.#known.set(connection, caller)
    return caller
  }

  #ask(connection: Socket): Caller {
    const fd = descriptorOf(connection)
    if (fd === undefined) return STRANGER
    try {
      const [pid = 0, uid = NO_LOGIN, ...gids] = this.#native.peer(fd)
      return this.#rights.callerOf({ pid, uid, gids })
    } catch (error) {
      // It has hung up.
      if (error instanceof Error && 'errno' in error) return STRANGER
      throw error
    }
  }
}

/** Empty when there is no such file: processes of other namespaces have none here. */
function textOf(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return ''
  }
}
