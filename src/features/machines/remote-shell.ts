/**
 * Runs POSIX shell scripts as root on another machine.
 *
 * The remote command line is a constant that sh, csh and fish all parse the same way. The sudo
 * password, the script and its input follow on standard input, so none of them appears in `ps`.
 * A script starts by printing a marker, which separates its output from that of the user's profile.
 */
import { spawn, type ChildProcess, type ChildProcessWithoutNullStreams } from 'node:child_process'
import type { Socket } from 'node:net'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { hasErrno } from '../../base/errors.ts'
import { promptHidden } from '../../cli/client/prompt.ts'
import { listenLocally, skipToResponse, type LocalSocket } from '../../cli/client/ssh-connection.ts'
import { SshLogin } from '../../cli/client/ssh-login.ts'
import { CommandError, type CommandContext } from '../../cli/parser/command.ts'
import { withoutSocket } from '../../cli/client/machine-list.ts'
import { destinationText } from './destination.ts'

const MARKER = 'skein-script'

/**
 * Reads and runs the line that starts with the marker. `read` consumes nothing beyond that line.
 * Earlier lines are skipped, because sudo leaves the password unread when it does not need one.
 */
const INTERPRETER =
  `sh -c 'while read -r m s; do case $m in ${MARKER}) ` +
  `eval "$(printf %b "$s")"; exit;; esac; done; exit 1'`

const PROLOGUE = `echo ${MARKER}; echo ${MARKER} >&2; set -e; umask 022; cd /
export LC_ALL=C PATH="$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"`

/** The exit code of `ssh` when it fails, as opposed to the remote command. */
const SSH_FAILED = 255
const PASSWORD_ATTEMPTS = 3
/** How much of a failed script's error output is shown. */
const ERROR_LINES_MAX = 15

interface ScriptResult {
  readonly exitCode: number
  readonly output: string
  readonly errors: string
}

/** A root shell on a machine. */
export class RemoteShell implements Disposable {
  /** `ssh://[USER@]HOST[:PORT]` */
  readonly host: string
  readonly #resources = new DisposableStack()
  readonly #login: SshLogin
  #sudo: readonly string[] = []
  #password = ''
  #socketCount = 0
  /** The name of the user who logged in. */
  user = ''
  /** The machine's address at which the SSH connection arrived, or '' if it is unknown. */
  serverAddress = ''

  private constructor({ login }: CommandContext, host: string) {
    this.host = host
    this.#login =
      login !== undefined && withoutSocket(login.host) === host
        ? login
        : this.#resources.use(new SshLogin(host, { isLongLived: true }))
  }

  /**
   * Logs in and becomes root. This may prompt the user, so call it for one machine at a time.
   * @throws CommandError
   */
  static async open(context: CommandContext, host: string): Promise<RemoteShell> {
    const shell = new RemoteShell(context, host)
    try {
      if ((await shell.#logIn()) !== '0') await shell.#becomeRoot(context)
      return shell
    } catch (error) {
      shell[Symbol.dispose]()
      throw error
    }
  }

  /**
   * Runs a script with `set -e`, and returns its output.
   * @param action completes the error message "cannot …"
   * @throws CommandError if the script fails
   */
  async run(action: string, script: string, input?: Readable): Promise<string> {
    const { exitCode, output, errors } = await this.attempt(script, input)
    if (exitCode === 0) return output
    throw new CommandError(`cannot ${action}: ${errors || `exit code ${exitCode}`}`)
  }

  /**
   * Like {@link run}, but returns the exit code.
   * @throws CommandError if the connection fails
   */
  async attempt(script: string, input: Readable = Readable.from([])): Promise<ScriptResult> {
    const remote = this.#start(script)
    // The script reports the incomplete input.
    input.once('error', () => remote.stdin.end()).pipe(remote.stdin)
    const [output, errors, exitCode] = await Promise.all([
      text(remote.stdout),
      text(remote.stderr),
      exitCodeOf(remote),
    ]).finally(() => input.destroy())
    const lastErrors = afterMarker(errors).trim().split('\n').slice(-ERROR_LINES_MAX).join('\n')
    if (exitCode !== SSH_FAILED)
      return { exitCode, output: afterMarker(output), errors: lastErrors }
    const reason = lastErrors === '' ? '' : ` (${lastErrors})`
    throw new CommandError(`lost the SSH connection${reason}; run the command again to continue`)
  }

  /** Opens a local socket. For each connection, `script` runs and relays HTTP on its stdio. */
  async forward(script: string): Promise<LocalSocket> {
    const path = join(this.#login.directory, `root-${this.#socketCount++}.sock`)
    return this.#resources.use(await listenLocally(path, (client) => this.#relay(client, script)))
  }

  [Symbol.dispose](): void {
    this.#resources.dispose()
  }

  #relay(client: Socket, script: string): void {
    const remote = this.#start(script)
    remote.once('error', () => client.destroy())
    client.once('close', () => remote.kill())
    remote.stderr.resume()
    client.pipe(remote.stdin)
    remote.stdout.pipe(skipToResponse()).pipe(client)
  }

  #start(script: string): ChildProcessWithoutNullStreams {
    // Without a terminal, an ssh that has to log in again fails instead of prompting amid progress.
    const args = this.#login.arguments([...this.#sudo, INTERPRETER])
    const remote = spawn('ssh', args, { detached: true })
    // A script may exit before it has read its input. Its exit code tells whether it failed.
    remote.stdin.on('error', () => remote.stdin.destroy())
    remote.stdin.write(this.#password + scriptLine(script))
    return remote
  }

  /** Returns the user's ID. The messages of `ssh` and the host's banner go to the terminal. */
  async #logIn(): Promise<string> {
    const args = this.#login.arguments([INTERPRETER])
    const remote = spawn('ssh', args, { stdio: ['pipe', 'pipe', 'inherit'] })
    remote.stdin.on('error', () => remote.stdin.destroy())
    remote.stdin.end(`${MARKER} echo ${MARKER}; id -u; id -un; echo "$SSH_CONNECTION"\n`)
    const [output, exitCode] = await Promise.all([text(remote.stdout), exitCodeOf(remote)])
    if (exitCode !== 0 || !output.includes(MARKER)) {
      const problem = exitCode === SSH_FAILED ? 'cannot log in' : 'the login cannot run commands'
      throw new CommandError(`${problem}; check that "ssh ${this.host}" works`)
    }
    const [userId = '', user = '', connection = ''] = afterMarker(output).split('\n')
    this.user = user
    this.serverAddress = connection.split(' ')[2] ?? ''
    return userId
  }

  async #becomeRoot(context: CommandContext): Promise<void> {
    const advice = `log in as root, or let ${this.user} use sudo`
    if ((await this.attempt('command -v sudo')).exitCode !== 0) {
      throw new CommandError(`${this.user} is not root and sudo is not installed; ${advice}`)
    }
    this.#sudo = ['sudo', '-n']
    let result = await this.attempt('true')
    if (result.exitCode === 0) return
    if (!process.stdin.isTTY) {
      throw new CommandError(
        `cannot become root (${result.errors}); run this command on a terminal, ${advice} without a password`,
      )
    }
    this.#sudo = ['sudo', '-S', '-k', '-p', "''"]
    const name = destinationText(this.host).replace(/.*@/, '')
    const prompt = `[sudo] password for ${this.user} on ${name}: `
    for (let attempt = 0; attempt < PASSWORD_ATTEMPTS; attempt++) {
      this.#password = `${await promptHidden(context, prompt)}\n`
      result = await this.#checkPassword()
      if (result.exitCode === 0) return
      context.console.writeError(`${result.errors}\n`)
    }
    throw new CommandError(`cannot become root; ${advice}`)
  }

  /** Sends no script, because sudo would count it as another wrong password. */
  async #checkPassword(): Promise<ScriptResult> {
    const remote = spawn('ssh', this.#login.arguments([...this.#sudo, 'sh -c true']))
    remote.stdin.on('error', () => remote.stdin.destroy())
    remote.stdin.end(this.#password)
    remote.stdout.resume()
    const [errors, exitCode] = await Promise.all([text(remote.stderr), exitCodeOf(remote)])
    return { exitCode, output: '', errors: errors.trim() }
  }
}

/** Encodes a script as one line for `printf %b`. */
function scriptLine(script: string): string {
  const encoded = `${PROLOGUE}\n${script}`.replaceAll('\\', '\\\\').replaceAll('\n', '\\n')
  return `${MARKER} ${encoded}\n`
}

/** Returns the whole text if it has no marker, because it then says why the script did not run. */
function afterMarker(output: string): string {
  const start = output.indexOf(`${MARKER}\n`)
  return start === -1 ? output : output.slice(start + MARKER.length + 1)
}

/** @throws CommandError if `ssh` is not installed */
function exitCodeOf(remote: ChildProcess): Promise<number> {
  return new Promise((resolve, reject) => {
    remote.once('exit', (code) => resolve(code ?? SSH_FAILED))
    remote.once('error', (error) => {
      const missing = 'ssh is not installed on this machine; on Debian: apt install openssh-client'
      reject(hasErrno(error, 'ENOENT') ? new CommandError(missing) : error)
    })
  })
}
