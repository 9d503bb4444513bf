/**
 * The daemon of another machine, reached as docker does it: each connection to a socket of ours is
 * an `ssh` to there, which runs `skein system dial-stdio` and speaks to its daemon. All share one
 * login.
 */
import { spawn, spawnSync } from 'node:child_process'
import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { createServer } from 'node:net'
import type { Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

/** How long `ssh` may try to connect, in seconds, and keeps the login when we cannot end it. */
const CONNECT_SECONDS_MAX = 30
const IDLE_SECONDS_MAX = 30

/** A socket of this machine that leads to the daemon of another. */
interface SshLink extends Disposable {
  readonly socketPath: string
}

/** @param host `ssh://[USER@]HOST[:PORT][/SOCKET]` */
export async function openSshLink(host: string): Promise<SshLink> {
  const { hostname, username, port, pathname } = new URL(host)
  // Only the user may enter it.
  const directory = mkdtempSync(join(tmpdir(), 'skein-ssh-'))
  const control = join(directory, 'login')
  const target = hostname.replace(/^\[(.*)\]$/, '$1')
  const options = [
    `-oConnectTimeout=${CONNECT_SECONDS_MAX}`,
    `-oControlPath=${control}`,
    ...(username === '' ? [] : ['-l', decodeURIComponent(username)]),
    ...(port === '' ? [] : ['-p', port]),
  ]
  const login = ['-oControlMaster=auto', `-oControlPersist=${IDLE_SECONDS_MAX}`, '-T']
  const socket = pathname.length > 1 ? ['-H', quoted(decodeURIComponent(pathname))] : []
  const remote = ['skein', ...socket, 'system', 'dial-stdio']
  const clients = new Set<Socket>()
  // Later connections wait for the first one's login, so that a password is asked for once.
  let loggedIn: Promise<boolean> | undefined
  const args = [...options, ...login, '--', target, ...remote]
  const server = createServer({ allowHalfOpen: true }, (client) => {
    clients.add(client)
    client.once('close', () => clients.delete(client))
    client.on('error', () => client.destroy())
    loggedIn = loggedIn?.then((isIn) => follow(client, args, isIn)) ?? carry(client, args)
  })
  const socketPath = join(directory, 'api.sock')
  await new Promise<void>((resolve) => server.listen(socketPath, resolve))
  // A command that is over does not wait for it.
  server.unref()
  const close = (): void => {
    if (existsSync(control)) {
      spawnSync('ssh', [...options, '-O', 'exit', '--', target], { stdio: 'ignore' })
    }
    rmSync(directory, { recursive: true, force: true })
  }
  process.once('exit', close)
  return {
    socketPath,
    [Symbol.dispose]: () => {
      server.close()
      // Clients keep connections for a next call.
      for (const client of clients) client.destroy()
      process.off('exit', close)
      close()
    },
  }
}

/** A later connection; after a failed login it fails too, without another attempt. */
function follow(client: Socket, args: readonly string[], isLoggedIn: boolean): boolean {
  if (isLoggedIn && !client.destroyed) void carry(client, args)
  else client.destroy()
  return isLoggedIn
}

/**
 * One connection; the user sees what `ssh` prints. Resolves at the first answer or at the end of
 * `ssh`, to false if that failed.
 */
function carry(client: Socket, args: readonly string[]): Promise<boolean> {
  const remote = spawn('ssh', args, { stdio: ['pipe', 'pipe', 'inherit'] })
  remote.once('error', (error) => {
    process.stderr.write(`ssh: ${error.message}\n`)
    client.destroy()
  })
  // Whoever goes first takes the other along.
  remote.stdin.on('error', () => client.destroy())
  client.once('close', () => remote.kill())
  client.pipe(remote.stdin)
  remote.stdout.pipe(client)
  return new Promise((resolve) => {
    remote.stdout.once('data', () => resolve(true))
    // Without a code we have ended it, since its client went away.
    remote.once('close', (code) => resolve(code === null || code === 0))
  })
}

/** As the shell of the other machine takes it for one word. */
function quoted(text: string): string {
  return `'${text.replaceAll("'", String.raw`'\''`)}'`
}
