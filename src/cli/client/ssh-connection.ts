/**
 * Connects to a remote daemon the way Docker does. Each connection to a local socket starts an
 * `ssh` process that runs `skein system dial-stdio` on the remote host. All connections share one
 * SSH login.
 */
import { spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import { Transform } from 'node:stream'
import { hasErrno } from '../../base/errors.ts'
import { shellWord } from '../../base/wording.ts'
import { SshLogin, type LoginOptions } from './ssh-login.ts'
import { SshMessages } from './ssh-messages.ts'

const RESPONSE_START = 'HTTP/1.'

/** A local socket that forwards to a remote daemon. */
export interface LocalSocket extends Disposable {
  readonly socketPath: string
}

export interface SshTunnel extends LocalSocket {
  readonly login: SshLogin
  /** With the `failover` option, resolves to the messages of the latest connection. */
  failure(): Promise<string>
}

interface Forwarding {
  /** The arguments for `ssh`. */
  readonly args: readonly string[]
  readonly mayPrompt: boolean
  /** Whether to hide the messages of `ssh` and of the remote command. */
  readonly isQuiet: boolean
  /** If set, it receives those messages instead of the terminal. */
  readonly messages: SshMessages | undefined
  readonly login: SshLogin
}

/** @param host `ssh://[USER@]HOST[:PORT][/SOCKET]` */
export async function openSshTunnel(host: string, options: LoginOptions): Promise<SshTunnel> {
  const { pathname } = new URL(host)
  const login = new SshLogin(host, options)
  const hostFlags = pathname.length > 1 ? ['-H', shellWord(decodeURIComponent(pathname))] : []
  const args = login.arguments(['skein', ...hostFlags, 'system', 'dial-stdio'])
  // Later connections wait for the first to log in, so that the user is prompted for a password
  // only once.
  let loggedIn: Promise<boolean> | undefined
  const messages = options.failover && new SshMessages()
  // A long-lived command reconnects while the daemon restarts, and reports any failure that lasts.
  const isQuiet = options.isLongLived || messages !== undefined
  const later: Forwarding = { args, mayPrompt: false, isQuiet, messages, login }
  const first = login.isUnattended ? later : { ...later, mayPrompt: true, isQuiet: false }
  const socket = await listenLocally(join(login.directory, 'api.sock'), (client) => {
    loggedIn =
      loggedIn?.then((isLoggedIn) => forwardAfterLogin(client, later, isLoggedIn)) ??
      forward(client, first)
  })
  return {
    login,
    socketPath: socket.socketPath,
    failure: async () => (await messages?.latest()) ?? '',
    [Symbol.dispose]: () => {
      socket[Symbol.dispose]()
      login[Symbol.dispose]()
    },
  }
}

/** Listens on a Unix socket. Disposing of it also closes its connections. */
export async function listenLocally(
  socketPath: string,
  onConnection: (client: Socket) => void,
): Promise<LocalSocket> {
  const clients = new Set<Socket>()
  const server = createServer({ allowHalfOpen: true }, (client) => {
    clients.add(client)
    client.once('close', () => clients.delete(client))
    client.on('error', () => client.destroy())
    onConnection(client)
  })
  await once(server.listen(socketPath), 'listening')
  // The server must not keep the process alive after the command finishes.
  server.unref()
  return {
    socketPath,
    [Symbol.dispose]: () => {
      server.close()
      // HTTP clients keep idle connections open for reuse, so close them explicitly.
      for (const client of clients) client.destroy()
    },
  }
}

/** Drops whatever the remote shell's profile prints before the daemon's first response. */
export function skipToResponse(): Transform {
  let skipped: Buffer | undefined = Buffer.alloc(0)
  return new Transform({
    transform(chunk: Buffer, _encoding, done) {
      if (skipped === undefined) return done(null, chunk)
      const bytes = Buffer.concat([skipped, chunk])
      const start = bytes.indexOf(RESPONSE_START)
      skipped = start === -1 ? bytes.subarray(-RESPONSE_START.length) : undefined
      return done(null, start === -1 ? undefined : bytes.subarray(start))
    },
  })
}

/**
 * Forwards any connection after the first. If the first login failed, closes the connection instead
 * of trying to log in again.
 */
function forwardAfterLogin(client: Socket, forwarding: Forwarding, isLoggedIn: boolean): boolean {
  if (isLoggedIn && !client.destroyed) void forward(client, forwarding)
  else client.destroy()
  return isLoggedIn
}

/**
 * Forwards one connection through `ssh`. Resolves as soon as the first response arrives or `ssh`
 * exits. The result is false if `ssh` failed.
 *
 * Only the `ssh` that logs in needs the terminal. The others run in their own sessions, so that a
 * Ctrl-C that is meant for a container does not end them.
 */
function forward(client: Socket, forwarding: Forwarding): Promise<boolean> {
  const { args, mayPrompt, isQuiet, messages, login } = forwarding
  const detached = !mayPrompt
  // A jump host's `ssh` does not inherit BatchMode, and would ask for a password in a window.
  const env = { ...process.env, ...(login.isUnattended && { SSH_ASKPASS_REQUIRE: 'never' }) }
  const remote =
    messages === undefined
      ? spawn('ssh', args, { stdio: ['pipe', 'pipe', isQuiet ? 'ignore' : 'inherit'], detached })
      : spawn('ssh', args, { detached, env })
  messages?.collect(remote, { isQuiet })
  remote.once('error', (error) => {
    if (messages === undefined) process.stderr.write(`ssh: ${error.message}\n`)
    client.destroy()
  })
  // When either side closes, close the other.
  remote.stdin.on('error', () => client.destroy())
  client.once('close', () => (detached && !login.isOpen ? killGroup(remote) : remote.kill()))
  client.pipe(remote.stdin)
  const responses = remote.stdout.pipe(skipToResponse())
  responses.pipe(client)
  return new Promise((resolve) => {
    responses.once('data', () => resolve(true))
    // There is no exit code if we killed `ssh` because the client disconnected.
    remote.once('exit', (code) => resolve(code === null || code === 0))
    remote.once('error', () => resolve(false))
  })
}

/** Also ends a ProxyCommand, which would keep waiting for a silent host after `ssh` has gone. */
function killGroup({ pid }: ChildProcess): void {
  try {
    if (pid !== undefined) process.kill(-pid)
  } catch (error) {
    // macOS answers EPERM if the group has only processes that have exited.
    if (!hasErrno(error, 'ESRCH', 'EPERM')) throw error
  }
}
