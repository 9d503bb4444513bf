/**
 * Default places of a daemon's data and socket: system folders for root, the home directory for
 * other users.
 */
import { accessSync, constants, existsSync } from 'node:fs'
import { homedir } from 'node:os'
import { isAbsolute, join } from 'node:path'
import { DATA_DIRECTORY_DEFAULT, SOCKET_NAME, SOCKET_PATH_DEFAULT } from '../daemon/options.ts'

/** The user who runs this process. */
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

/** Root's data directory for users who can write to it, otherwise one in the user's home. */
export function defaultDataDirectory(environment: Environment, user: User = PROCESS_USER): string {
  if (user.isRoot || user.mayWrite(DATA_DIRECTORY_DEFAULT)) return DATA_DIRECTORY_DEFAULT
  // A relative path is to be ignored (XDG Base Directory Specification).
  const { XDG_DATA_HOME: chosen = '' } = environment
  return join(isAbsolute(chosen) ? chosen : join(user.home, '.local/share'), 'skein')
}

/** The socket of the user's own daemon if there is one, otherwise root's. */
export function defaultSocketPath(environment: Environment, user: User = PROCESS_USER): string {
  if (user.isRoot) return SOCKET_PATH_DEFAULT
  const own = join(defaultDataDirectory(environment, user), SOCKET_NAME)
  return existsSync(own) ? own : SOCKET_PATH_DEFAULT
}
