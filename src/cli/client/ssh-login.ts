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
 * For a long-lived command, the login outlasts idle periods, because a later one cannot ask for a
 * password. A login whose link has died ends after three unanswered probes, so that the next
 * connection logs in again instead of hanging.
 */
const LONG_LIVED_OPTIONS = ['-oControlPersist=1h', '-oServerAliveInterval=10']

/** The first command that is run logs in. Disposing of the login ends it. */
export class SshLogin implements Disposable {
  /** `ssh://[USER@]HOST[:PORT][/SOCKET]` */
  readonly host: string
  /** A temporary directory that only the current user can access. */
  readonly directory = mkdtempSync(join(tmpdir(), 'skein-ssh-'))
  readonly #controlPath = join(this.directory, 'login')
  readonly #target: string
  readonly #options: readonly string[]

  constructor(host: string, { isLongLived }: { readonly isLongLived: boolean }) {
    const { hostname, username, port } = new URL(host)
    this.host = host
    this.#target = hostname.replace(/^\[(.*)\]$/, '$1')
    this.#options = [
      `-oConnectTimeout=${CONNECT_TIMEOUT_SECONDS}`,
      `-oControlPath=${this.#controlPath}`,
      ...(isLongLived ? LONG_LIVED_OPTIONS : [`-oControlPersist=${IDLE_TIMEOUT_SECONDS}`]),
      ...(username === '' ? [] : ['-l', decodeURIComponent(username)]),
      ...(port === '' ? [] : ['-p', port]),
    ]
    process.once('exit', this.#close)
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
    if (existsSync(this.#controlPath)) {
      spawnSync('ssh', [...this.#options, '-O', 'exit', '--', this.#target], { stdio: 'ignore' })
    }
    rmSync(this.directory, { recursive: true, force: true })
  }
}
