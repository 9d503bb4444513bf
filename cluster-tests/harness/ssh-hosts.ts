/**
 * A real sshd in front of each daemon of a swarm, and a laptop that reaches them with the real
 * `ssh`. Each sshd has its own mount and PID namespaces, so stopping it also ends its sessions.
 */
import { execFileSync, spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { connect, createServer, type Server, type Socket } from 'node:net'
import { dirname, join } from 'node:path'
import { SKEIN, run, until, type CommandResult, type Daemon } from '../../scripts/daemon-process.ts'
import { at } from '../../src/base/assert.ts'
import type { TestSwarm } from './swarm.ts'

const PORT = 2222
const SYSTEM_PATH = '/usr/sbin:/usr/bin:/sbin:/bin'

/** sshd listens on this machine's loopback, even if its daemon is on a simulated host. */
function sshAddress({ host }: Daemon): string {
  return host.replace(/^\d+/, '127')
}

/** The machine of one daemon. It records the requests that arrive over SSH. */
class SshHost {
  readonly url: string
  readonly daemon: Daemon
  /** The first line of each request. */
  readonly requests: string[] = []
  /** The daemon carries out the next request that matches, and sshd dies before the response. */
  dieAfter: RegExp | undefined
  readonly #directory: string
  readonly #relay: Server
  #sshd: ChildProcess | undefined

  constructor(daemon: Daemon, directory: string) {
    this.daemon = daemon
    this.url = `ssh://root@${daemon.options.name}`
    this.#directory = directory
    const socket = join(directory, `${daemon.options.name}.sock`)
    this.#relay = createServer({ allowHalfOpen: true }, (client) => this.#pass(client))
    this.#relay.listen(socket)
    const path = `${join(directory, 'bin')}:${dirname(process.execPath)}:${SYSTEM_PATH}`
    const lines = [
      `ListenAddress ${sshAddress(daemon)}:${PORT}`,
      `HostKey ${join(directory, 'host')}`,
      `AuthorizedKeysFile ${join(directory, 'user.pub')}`,
      `SetEnv PATH=${path} SKEIN_HOST=unix://${socket} XDG_CACHE_HOME=${join(directory, 'cache')}`,
      ...['StrictModes no', 'PidFile none', 'PasswordAuthentication no'],
    ]
    writeFileSync(this.#configPath, `${lines.join('\n')}\n`)
  }

  get #configPath(): string {
    return join(this.#directory, `${this.daemon.options.name}.config`)
  }

  async start(): Promise<void> {
    const script =
      'mount --bind "$0" /etc/passwd; mount -t tmpfs -o mode=755 none /run; mkdir /run/sshd; ' +
      'exec "$(command -v sshd)" -D -e -f "$1"'
    const namespaces = ['--mount', '--pid', '--mount-proc', '--kill-child']
    const files = [join(this.#directory, 'passwd'), this.#configPath]
    const sshd = spawn('unshare', [...namespaces, 'sh', '-ec', script, ...files], {
      env: { PATH: SYSTEM_PATH },
      stdio: ['ignore', 'ignore', 'pipe'],
    })
    this.#sshd = sshd
    let log = ''
    sshd.stderr.on('data', (chunk: Buffer) => (log += chunk.toString()))
    await until('sshd to listen', () =>
      log.includes('listening') ? Promise.resolve(true) : Promise.reject(new Error(log)),
    )
  }

  async stop(): Promise<void> {
    const sshd = this.#sshd
    this.#sshd = undefined
    if (sshd?.kill('SIGKILL') === true) await once(sshd, 'close')
  }

  /** Replaces sshd with a port that never answers, like a host whose packets are dropped. */
  async fallSilent(): Promise<Disposable & { readonly connections: readonly Socket[] }> {
    await this.stop()
    const connections: Socket[] = []
    const server = createServer((socket) => {
      connections.push(socket.resume().on('error', () => socket.destroy()))
    })
    await once(server.listen(PORT, sshAddress(this.daemon)), 'listening')
    return { connections, [Symbol.dispose]: () => void server.close() }
  }

  async close(): Promise<void> {
    await this.stop()
    this.#relay.close()
  }

  #pass(client: Socket): void {
    const daemon = connect({ path: this.daemon.socket, allowHalfOpen: true })
    client.on('data', (chunk: Buffer) => {
      const [line] = /^[A-Z]+ \/\S*/.exec(chunk.toString('latin1', 0, 200)) ?? []
      if (line === undefined) return
      this.requests.push(line)
      if (this.dieAfter?.test(line) !== true) return
      this.dieAfter = undefined
      daemon.unpipe(client)
      daemon.once('data', () => this.#sshd?.kill('SIGKILL')).resume()
    })
    client.pipe(daemon).pipe(client)
    client.on('error', () => daemon.destroy()).once('close', () => daemon.destroy())
    daemon.on('error', () => client.destroy())
  }
}

export class Laptop implements AsyncDisposable {
  readonly hosts: readonly SshHost[]
  readonly directory: string
  readonly env: Readonly<Record<string, string>>

  constructor(swarm: TestSwarm) {
    const directory = join(swarm.directory, 'ssh')
    const file = (name: string): string => join(directory, name)
    this.directory = directory
    // As on a Mac, the temporary directory has a long path.
    const TMPDIR = file('t'.repeat(80))
    for (const path of [file('bin'), file('laptop'), file('skein'), TMPDIR])
      mkdirSync(path, { recursive: true })
    symlinkSync(SKEIN, file('bin/skein'))
    for (const name of ['host', 'user'])
      execFileSync('ssh-keygen', ['-q', '-t', 'ed25519', '-N', '', '-f', file(name)])
    writeFileSync(file('passwd'), 'root::0:0::/:/bin/sh\nsshd:x:65534:65534::/:/bin/false\n')
    const key = readFileSync(file('host.pub'), 'utf8')
    const { daemons } = swarm
    const known = daemons.map((daemon) => `[${sshAddress(daemon)}]:${PORT} ${key}`)
    writeFileSync(file('known'), known.join(''))
    const config = [
      ...[`Port ${PORT}`, `IdentityFile ${file('user')}`, `UserKnownHostsFile ${file('known')}`],
      ...['IdentityAgent none', 'BatchMode yes', 'UpdateHostKeys no'],
      ...daemons.map((daemon) => `Host ${daemon.options.name}\n  HostName ${sshAddress(daemon)}`),
    ]
    writeFileSync(file('config'), `${config.join('\n')}\n`)
    const ssh = `#!/bin/sh\nPATH=${SYSTEM_PATH} exec ssh -F ${file('config')} "$@"\n`
    writeFileSync(file('laptop/ssh'), ssh, { mode: 0o755 })
    const PATH = `${file('laptop')}:${process.env['PATH'] ?? ''}`
    this.env = { PATH, TMPDIR, XDG_CONFIG_HOME: directory, SKEIN_HOST: '', DOCKER_HOST: '' }
    this.hosts = daemons.map((daemon) => new SshHost(daemon, directory))
  }

  host(index: number): SshHost {
    return at(this.hosts, index)
  }

  async start(): Promise<void> {
    await Promise.all(this.hosts.map((host) => host.start()))
  }

  /** Runs `skein` with the words of `line`. */
  type(line: string): Promise<CommandResult> {
    return run(SKEIN, line.split(' '), { env: this.env })
  }

  /** Writes a file in Skein's configuration directory. */
  save(name: string, content: object): void {
    writeFileSync(join(this.directory, 'skein', name), JSON.stringify(content))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.hosts.map((host) => host.close()))
  }
}
