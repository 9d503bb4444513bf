/**
 * Bare Debian machines with systemd and sshd, and a laptop that can reach them, on a network of
 * their own. The laptop's SSH configuration knows them as `m1`, `m2` and so on.
 * It can log in as `root`, or as `admin`, who may use sudo.
 */
import { execFile, spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import {
  closeSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { SYSTEM_PATH } from '../../src/base/testing/system-path.ts'
import { until } from '../../src/base/testing/until.ts'
import { TestHosts } from '../harness/hosts.ts'
import { SYSTEM, container, guest, type Hardware, type MachineSpec } from './hardware.ts'

const SSH_POLL_MS = 300

/** `SKEIN_FLEET=guest` makes the machines QEMU guests instead of containers. */
export const USES_GUESTS = process.env['SKEIN_FLEET'] === 'guest'

export interface Result {
  readonly status: number | null
  readonly stdout: string
  readonly stderr: string
}

/** The operator's computer. It has its own home directory and network namespace. */
export class Laptop {
  readonly home: string
  readonly environment: Readonly<Record<string, string>>
  readonly #namespace: string

  constructor(home: string, namespace: string, specs: readonly MachineSpec[]) {
    this.home = home
    this.#namespace = namespace
    this.environment = { HOME: home, PATH: `${home}/bin:${SYSTEM_PATH}` }
    mkdirSync(join(home, 'bin'), { recursive: true })
    const settings = [
      ...specs.map(({ name, address }) => `Host ${name}\n  HostName ${address}`),
      `Host *\n  IdentityFile ${SYSTEM}/key\n  UserKnownHostsFile ${home}/known_hosts`,
      '  StrictHostKeyChecking accept-new\n  LogLevel ERROR',
      // The default key exchange is slow on an emulated processor.
      '  KexAlgorithms curve25519-sha256\n',
    ]
    writeFileSync(join(home, 'ssh_config'), settings.join('\n'))
    // ssh ignores HOME when it looks for its configuration.
    const wrapper = `#!/bin/sh\nexec /usr/bin/ssh -F ${home}/ssh_config "$@"\n`
    writeFileSync(join(home, 'bin/ssh'), wrapper, { mode: 0o755 })
  }

  spawn(...command: readonly string[]): ChildProcess {
    const [file = '', ...args] = [...TestHosts.inside(this.#namespace), ...command]
    return spawn(file, args, { cwd: this.home, env: this.environment })
  }

  /** Runs a command with an empty input. */
  async try(...command: readonly string[]): Promise<Result> {
    const child = this.spawn(...command)
    const output = { stdout: '', stderr: '' }
    child.stdin?.end()
    for (const name of ['stdout', 'stderr'] as const) {
      child[name]?.setEncoding('utf8').on('data', (text: string) => (output[name] += text))
    }
    const [status] = (await once(child, 'close')) as [number | null]
    return { status, ...output }
  }

  /** Returns a command's output. @throws if it fails */
  async run(...command: readonly string[]): Promise<string> {
    const { status, stdout, stderr } = await this.try(...command)
    if (status === 0) return stdout
    throw new Error(`${command.join(' ')} exited with ${status}:\n${stdout}${stderr}`)
  }
}

export class Machine {
  readonly name: string
  readonly address: string
  readonly #spec: MachineSpec
  readonly #hardware: Hardware
  readonly #laptop: Laptop
  #process: ChildProcess | undefined

  constructor(spec: MachineSpec, hardware: Hardware, laptop: Laptop) {
    this.name = spec.name
    this.address = spec.address
    this.#spec = spec
    this.#hardware = hardware
    this.#laptop = laptop
  }

  /** Runs a shell command as root, over SSH. */
  try(script: string): Promise<Result> {
    return this.#laptop.try('ssh', '-o', 'ConnectTimeout=30', `root@${this.name}`, script)
  }

  /** Like `try`, but returns the output. @throws if the command fails */
  run(script: string): Promise<string> {
    return this.#laptop.run('ssh', `root@${this.name}`, script)
  }

  /** Copies a local file to the machine, and makes it executable. */
  async upload(source: string, target: string): Promise<void> {
    const receive = `cat >'${target}' && chmod 755 '${target}'`
    await this.#laptop.run('sh', '-c', 'ssh "$1" "$2" <"$0"', source, `root@${this.name}`, receive)
  }

  /** Boots the machine and waits for sshd. */
  async powerOn(): Promise<void> {
    const { namespace, directory } = this.#spec
    const log = join(directory, 'console')
    const output = openSync(log, 'a')
    const confine = ['--pdeathsig', 'KILL', ...TestHosts.inside(namespace)]
    const child = spawn(
      'setpriv',
      [...confine, 'unshare', '--pid', '--fork', '--kill-child', ...this.#hardware.command],
      { env: this.#hardware.environment, stdio: ['ignore', output, output] },
    )
    closeSync(output)
    this.#process = child
    await until(`sshd on ${this.name}`, async () => {
      if (child.exitCode !== null) throw new Error(`${this.name}: ${readFileSync(log, 'utf8')}`)
      await sleep(SSH_POLL_MS)
      return (await this.try('test ! -e /run/nologin')).status === 0
    })
  }

  /** Kills the machine without a shutdown. Its disk is kept. */
  async cutPower(): Promise<void> {
    const child = this.#process
    this.#process = undefined
    if (child === undefined || child.exitCode !== null) return
    // The parent of a PID namespace's init exits only after every process in the namespace.
    const init = readFileSync(`/proc/${child.pid}/task/${child.pid}/children`, 'utf8').trim()
    if (init === '') child.kill('SIGKILL')
    else process.kill(Number(init), 'SIGKILL')
    await once(child, 'exit')
  }
}

export interface FleetOptions {
  /** The start of the machines' host names, which end with their numbers. */
  readonly prefix?: string
  /** The first three parts of the machines' addresses. */
  readonly network?: string
}

export class Fleet implements AsyncDisposable {
  readonly machines: readonly Machine[]
  readonly laptop: Laptop
  /** The machines' links, in order, and then the laptop's. */
  readonly hosts: TestHosts
  readonly #cleanup: AsyncDisposableStack

  private constructor(
    parts: Pick<Fleet, 'machines' | 'laptop' | 'hosts'>,
    cleanup: AsyncDisposableStack,
  ) {
    this.machines = parts.machines
    this.laptop = parts.laptop
    this.hosts = parts.hosts
    this.#cleanup = cleanup
  }

  /** The first call on a machine downloads Debian, which takes about a minute. */
  static async start(count: number, options: FleetOptions = {}): Promise<Fleet> {
    const { prefix = 'm', network = '10.234.0' } = options
    await promisify(execFile)('sh', [join(import.meta.dirname, 'build-system.sh'), SYSTEM], {
      env: { ...process.env, PATH: SYSTEM_PATH },
    })
    await using cleanup = new AsyncDisposableStack()
    const directory = mkdtempSync(join(tmpdir(), 'skein-fleet-'))
    cleanup.defer(() => rmSync(directory, { recursive: true }))
    const hosts = cleanup.use(new TestHosts('flt', network, count + 1))
    const specs = hosts.names.slice(0, count).map((namespace, index) => ({
      name: `${prefix}${index + 1}`,
      address: hosts.addresses[index] ?? '',
      namespace,
      directory: join(directory, `${prefix}${index + 1}`),
    }))
    const laptop = new Laptop(join(directory, 'laptop'), hosts.names[count] ?? '', specs)
    const machines: Machine[] = []
    for (const spec of specs) {
      mkdirSync(spec.directory)
      const hardware = cleanup.use(USES_GUESTS ? await guest(spec) : container(spec))
      const machine = new Machine(spec, hardware, laptop)
      cleanup.defer(() => machine.cutPower())
      machines.push(machine)
    }
    await Promise.all(machines.map((machine) => machine.powerOn()))
    return new Fleet({ machines, laptop, hosts }, cleanup.move())
  }

  /** Returns the machine with this index, which must exist. */
  machine(index: number): Machine {
    const machine = this.machines[index]
    if (machine === undefined) throw new Error(`no machine ${index}`)
    return machine
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#cleanup.disposeAsync()
  }
}
