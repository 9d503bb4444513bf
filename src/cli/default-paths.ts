/**
 * Default locations of the daemon's data directory and socket: system directories for root, the
 * home directory for other users.
 */
import { accessSync, constants, existsSync } from 'node:fs'
import { homedir } from 'node:os'
import { isAbsolute, join } from 'node:path'
import { DATA_DIRECTORY_DEFAULT, SOCKET_NAME } from '../setup/daemon-options.ts'
import { SOCKET_PATH_DEFAULT } from '../base/socket-paths.ts'

/** The user that this process runs as. */
interface User {
  readonly isRoot: boolean
  readonly home: string
  mayWrite(path: string): boolean
}

type Environment = Readonly<Record<string, string | undefined>>

const PROCESS_USER: User = {
  isRoot: process.getuid?.() === 0,
  get home() {
    return homedir()
  },
  mayWrite(path) {
    try {
      accessSync(path, constants.W_OK)
      return true
    } catch {
      return false
    }
  },
}

/**
 * Returns the system data directory if the user can write to it, otherwise a directory under the
 * user's home.
 */
export function defaultDataDirectory(environment: Environment, user: User = PROCESS_USER): string {
  if (user.isRoot || user.mayWrite(DATA_DIRECTORY_DEFAULT)) return DATA_DIRECTORY_DEFAULT
  // The XDG Base Directory Specification says to ignore a relative path.
  const { XDG_DATA_HOME: dataHome = '' } = environment
  return join(isAbsolute(dataHome) ? dataHome : join(user.home, '.local/share'), 'skein')
}

/** Returns the socket of the user's own daemon if it exists, otherwise the system socket. */
export function defaultSocketPath(environment: Environment, user: User = PROCESS_USER): string {
  if (user.isRoot) return SOCKET_PATH_DEFAULT
  const userSocket = join(defaultDataDirectory(environment, user), SOCKET_NAME)
  return existsSync(userSocket) ? userSocket : SOCKET_PATH_DEFAULT
}
