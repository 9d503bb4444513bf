/**
 * Connects to a remote daemon the way Docker does. Each connection to a local socket starts an
 * `ssh` process that runs `skein system dial-stdio` on the remote host. All connections share one
 * SSH login.
 */
import { spawn, spawnSync } from 'node:child_process'
import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { createServer } from 'node:net'
import type { Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { shellWord } from '../../base/wording.ts'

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

/** A local socket that forwards to a remote daemon. */
interface SshTunnel extends Disposable {
  readonly socketPath: string
}

/** @param host `ssh://[USER@]HOST[:PORT][/SOCKET]` */
export async function openSshTunnel(
  host: string,
  { isLongLived }: { readonly isLongLived: boolean },
): Promise<SshTunnel> {
  const { hostname, username, port, pathname } = new URL(host)
  // Only the current user can access this directory.
  const directory = mkdtempSync(join(tmpdir(), 'skein-ssh-'))
  const controlPath = join(directory, 'login')
  const target = hostname.replace(/^\[(.*)\]$/, '$1')
  const options = [
    `-oConnectTimeout=${CONNECT_TIMEOUT_SECONDS}`,
    `-oControlPath=${controlPath}`,
    ...(username === '' ? [] : ['-l', decodeURIComponent(username)]),
    ...(port === '' ? [] : ['-p', port]),
  ]
  const lifetime = isLongLived ? LONG_LIVED_OPTIONS : [`-oControlPersist=${IDLE_TIMEOUT_SECONDS}`]
  const loginOptions = ['-oControlMaster=auto', ...lifetime, '-T']
  const hostFlags = pathname.length > 1 ? ['-H', shellWord(decodeURIComponent(pathname))] : []
  const remote = ['skein', ...hostFlags, 'system', 'dial-stdio']
  const clients = new Set<Socket>()
  // Later connections wait for the first to log in, so that the user is prompted for a password
  // only once.
  let loggedIn: Promise<boolean> | undefined
  const args = [...options, ...loginOptions, '--', target, ...remote]
  const server = createServer({ allowHalfOpen: true }, (client) => {
    clients.add(client)
    client.once('close', () => clients.delete(client))
    client.on('error', () => client.destroy())
    loggedIn =
      loggedIn?.then((isLoggedIn) => forwardAfterLogin(client, args, isLoggedIn)) ??
      forward(client, args, { mayPrompt: true })
  })
  const socketPath = join(directory, 'api.sock')
  await new Promise<void>((resolve) => server.listen(socketPath, resolve))
  // The server must not keep the process alive after the command finishes.
  server.unref()
  const close = (): void => {
    if (existsSync(controlPath)) {
      spawnSync('ssh', [...options, '-O', 'exit', '--', target], { stdio: 'ignore' })
    }
    rmSync(directory, { recursive: true, force: true })
  }
  process.once('exit', close)
  return {
    socketPath,
    [Symbol.dispose]: () => {
      server.close()
      // HTTP clients keep idle connections open for reuse, so close them explicitly.
      for (const client of clients) client.destroy()
      process.off('exit', close)
      close()
    },
  }
}

/**
 * Forwards any connection after the first. If the first login failed, closes the connection instead
 * of trying to log in again.
 */
function forwardAfterLogin(client: Socket, args: readonly string[], isLoggedIn: boolean): boolean {
  if (isLoggedIn && !client.destroyed) void forward(client, args, { mayPrompt: false })
  else client.destroy()
  return isLoggedIn
}

/**
 * Forwards one connection through `ssh`, whose messages go to the user's terminal. Resolves as soon
 * as the first response arrives or `ssh` exits. The result is false if `ssh` failed.
 *
 * Only the `ssh` that logs in needs the terminal. The others run in their own sessions, so that a
 * Ctrl-C that is meant for a container does not end them.
 */
function forward(
  client: Socket,
  args: readonly string[],
  { mayPrompt }: { readonly mayPrompt: boolean },
): Promise<boolean> {
  const remote = spawn('ssh', args, { stdio: ['pipe', 'pipe', 'inherit'], detached: !mayPrompt })
  remote.once('error', (error) => {
    process.stderr.write(`ssh: ${error.message}\n`)
    client.destroy()
  })
  // When either side closes, close the other.
  remote.stdin.on('error', () => client.destroy())
  client.once('close', () => remote.kill())
  client.pipe(remote.stdin)
  remote.stdout.pipe(client)
  return new Promise((resolve) => {
    remote.stdout.once('data', () => resolve(true))
    // There is no exit code if we killed `ssh` because the client disconnected.
    remote.once('close', (code) => resolve(code === null || code === 0))
  })
}
