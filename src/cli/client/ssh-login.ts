/**
 * One login to a host with the system's `ssh`, which any number of commands share (ControlMaster).
 * The user is therefore asked for a password or about a host key only once.
 */
import { spawnSync } from 'node:child_process'
import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

/**
 * Timeouts for `ssh`: how long to wait for a connection, and how long an idle login stays open if
 * this process fails to close it.
 */
const CONNECT_TIMEOUT_SECONDS = 30
const IDLE_TIMEOUT_SECONDS = 30

/**
 * Ends a login whose link has died after three unanswered probes, so that its connections fail
 * instead of hanging.
 */
const KEEP_ALIVE_OPTION = '-oServerAliveInterval=10'

/**
 * A socket's path is limited to 103 bytes on macOS. The login's directory, the socket's name and
 * the suffix that `ssh` adds while it creates the socket take 40 of them.
 */
const TEMPORARY_PATH_BYTES_MAX = 60

export interface LoginOptions {
  /** If true, the login outlasts idle periods, because a later one cannot ask for a password. */
  readonly isLongLived: boolean
  /** If true, a login that needs the user fails, and `ssh` never uses the terminal. */
  readonly isUnattended?: boolean
  /** Set if another host can take over, so that this one is given up sooner. */
  readonly failover?: { readonly timeoutSeconds: number }
}

/** The first command that is run logs in. Disposing of the login ends it. */
export class SshLogin implements Disposable {
  /** `ssh://[USER@]HOST[:PORT][/SOCKET]` */
  readonly host: string
  readonly isUnattended: boolean
  /** A temporary directory that only the current user can access. */
  readonly directory = mkdtempSync(join(socketDirectory(), 'skein-ssh-'))
  readonly #controlPath = join(this.directory, 'login')
  readonly #target: string
  readonly #options: readonly string[]

  constructor(host: string, { isLongLived, isUnattended = false, failover }: LoginOptions) {
    const { hostname, username, port } = new URL(host)
    this.host = host
    this.isUnattended = isUnattended
    this.#target = hostname.replace(/^\[(.*)\]$/, '$1')
    this.#options = [
      `-oConnectTimeout=${failover?.timeoutSeconds ?? CONNECT_TIMEOUT_SECONDS}`,
      `-oControlPath=${this.#controlPath}`,
      `-oControlPersist=${isLongLived ? '1h' : IDLE_TIMEOUT_SECONDS}`,
      ...(isLongLived || failover !== undefined ? [KEEP_ALIVE_OPTION] : []),
      ...(isUnattended ? ['-oBatchMode=yes'] : []),
      ...(username === '' ? [] : ['-l', decodeURIComponent(username)]),
      ...(port === '' ? [] : ['-p', port]),
    ]
    process.once('exit', this.#close)
  }

  /** Whether the user has been authenticated, and the login has not ended since. */
  get isOpen(): boolean {
    return existsSync(this.#controlPath)
  }

  /** Returns the arguments for `ssh`. The user's login shell on the host parses `command`. */
  arguments(command: readonly string[]): string[] {
    // ssh refuses to run a command if the user's configuration names another one.
    const session = ['-oControlMaster=auto', '-oRemoteCommand=none', '-T']
    return [...this.#options, ...session, '--', this.#target, ...command]
  }

  [Symbol.dispose](): void {
    process.off('exit', this.#close)
    this.#close()
  }

  readonly #close = (): void => {
    if (this.isOpen) {
      spawnSync('ssh', [...this.#options, '-O', 'exit', '--', this.#target], { stdio: 'ignore' })
    }
    rmSync(this.directory, { recursive: true, force: true })
  }
}

/** Avoids a TMPDIR that is too long, or in which `ssh` would split at spaces or expand `%`. */
function socketDirectory(): string {
  const path = tmpdir()
  const isSuitable = /^\/[\w./+-]*$/.test(path) && path.length <= TEMPORARY_PATH_BYTES_MAX
  return isSuitable && existsSync(path) ? path : '/tmp'
}
