/**
 * A disposable Debian machine with systemd, udev, cgroup v2, networkd and AppArmor. It has its own
 * disk, sees this machine's files read-only in /mnt/host, and shares /mnt/share with it.
 */
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, mkdtempSync, readFileSync, renameSync } from 'node:fs'
import { rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { GuestError } from '../../guest/guest-run.ts'
import { runMachine } from '../../guest/machine.ts'
import { QEMU_ENVIRONMENT } from '../../guest/qemu.ts'
import { SUITE, machineCommand, prepare, type Kernel } from './hardware.ts'
import { GATEWAY, type GuestNetwork, type Port } from './network.ts'
import { BUILD_FOLDER, buildPackage } from './skein-package.ts'

const MEMORY_MIB = 1_536
const POLL_MS = 100
/** Limits one script, or a shutdown. */
const STEP_TIMEOUT_MS = 900_000
const LIFETIME_MS = 7_200_000
const CONSOLE_LINES = 40

export interface GuestOptions {
  readonly kernel: Kernel
  /** Defaults to {@link SUITE}. */
  readonly suite?: string
  /** A bare machine has only systemd and sshd, no package repository and no default route. */
  readonly isBare?: boolean
  /** More packages for the disk, which is cached for each list. */
  readonly packages?: readonly string[]
  /** More kernel parameters. */
  readonly parameters?: readonly string[]
}

interface ScriptResult {
  readonly status: number
  /** Standard output and error. */
  readonly output: string
}

export class DebianGuest implements AsyncDisposable {
  readonly name: string
  readonly address: string
  readonly #directory = mkdtempSync(join(tmpdir(), 'skein-debian-'))
  #command: readonly string[] = []
  /** Undefined while the machine is off. */
  #running: { readonly power: AbortController; readonly exit: Promise<unknown> } | undefined
  #jobs = 0

  private constructor({ number, address }: Port) {
    this.name = `guest${number}`
    this.address = address
  }

  /** Boots a guest. The first call on a machine downloads Debian, which takes about a minute. */
  static async start(network: GuestNetwork, options: GuestOptions): Promise<DebianGuest> {
    const { kernel, suite = SUITE, isBare = false, packages = [], parameters = [] } = options
    const port = network.addPort()
    await using cleanup = new AsyncDisposableStack()
    const guest = cleanup.use(new DebianGuest(port))
    const directory = guest.#directory
    const [system, command] = await Promise.all([
      prepare('disk', isBare ? 'bare' : 'full', suite, ...packages.toSorted()),
      machineCommand({ kernel, parameters, memoryMib: MEMORY_MIB, port, directory }),
      buildPackage(),
    ])
    execFileSync('cp', ['--sparse=always', join(system, 'disk'), directory])
    guest.#writeSettings(isBare)
    // User Mode Linux needs a pipe for its console.
    const logged = ['sh', '-c', '"$@" 2>&1 | cat >>"$0"', join(directory, 'console')]
    guest.#command = [...network.inside, ...logged, ...command]
    await guest.powerOn()
    cleanup.move()
    return guest
  }

  /** Installs this checkout's package, waits for the daemon, and loads the image `hello:1`. */
  async installSkein(): Promise<void> {
    await this.run(`dpkg --install '/mnt/host${BUILD_FOLDER}/skein.deb'
      systemctl is-active skein
      api /images/load --data-binary '@/mnt/host${BUILD_FOLDER}/hello.tar'`)
  }

  /** Runs a Bash script as root, and passes its output to `onOutput` as it arrives. */
  async try(script: string, onOutput?: (text: string) => void): Promise<ScriptResult> {
    const job = this.#submit(script)
    let output = ''
    await this.#waitFor(`the script:\n${script}`, () => {
      const isDone = this.#read(`${job}.status`).endsWith('\n')
      const previous = output
      output = this.#read(`${job}.output`)
      if (output !== previous) onOutput?.(output.slice(previous.length))
      return isDone
    }).catch((error: unknown) => {
      throw new GuestError(`${this.name}: a script did not finish:\n${output}`, { cause: error })
    })
    return { status: Number(this.#read(`${job}.status`)), output }
  }

  /**
   * Like `try`, but stops at the first failed command, and provides the functions of
   * `assertions.sh`. Returns the output.
   * @throws GuestError if the script fails
   */
  async run(script: string): Promise<string> {
    const prelude = `set -euo pipefail; . '/mnt/host${import.meta.dirname}/assertions.sh'`
    const { status, output } = await this.try(`${prelude}\n${script}`)
    if (status === 0) return output
    throw new GuestError(`${this.name}: exit status ${status} from:\n${script}\n${output}`)
  }

  /** Boots the machine, and waits until systemd has started every enabled unit. */
  async powerOn(): Promise<void> {
    const power = new AbortController()
    const exit = runMachine({
      command: this.#command,
      environment: QEMU_ENVIRONMENT,
      pipes: 0,
      timeoutMs: LIFETIME_MS,
      signal: power.signal,
    }).finally(() => (this.#running = undefined))
    this.#running = { power, exit }
    await this.try('systemctl is-system-running --wait')
  }

  /** Shuts the machine down in an orderly way. Its disk is kept. */
  async powerOff(): Promise<void> {
    this.#submit('systemctl poweroff')
    await this.#waitFor('the shutdown', () => this.#running === undefined)
  }

  async reboot(): Promise<void> {
    await this.powerOff()
    await this.powerOn()
  }

  /** Kills the machine, which loses what it has not synced. */
  async cutPower(): Promise<void> {
    this.#running?.power.abort()
    await this.#running?.exit
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.cutPower()
    rmSync(this.#directory, { recursive: true })
  }

  #writeSettings(isBare: boolean): void {
    const gateway = isBare ? '' : `Gateway=${GATEWAY}\n`
    const agent = readFileSync(join(import.meta.dirname, 'agent.sh'), 'utf8')
    const files = {
      hostname: `${this.name}\n`,
      hosts: `127.0.0.1 localhost ${this.name}\n`,
      'test-agent.sh': agent,
      'systemd/network/10-uplink.network':
        '[Match]\nName=eth0 vec0\n' +
        `[Network]\nAddress=${this.address}/24\n${gateway}IPv6AcceptRA=no\n`,
      'systemd/system/test-agent.service':
        '[Service]\nUser=root\nOOMPolicy=continue\nExecStart=bash /etc/test-agent.sh\n',
      'systemd/system/multi-user.target.d/test-agent.conf': '[Unit]\nWants=test-agent.service\n',
    }
    for (const [name, text] of Object.entries(files)) this.#write(`share/overlay/etc/${name}`, text)
  }

  /** Hands a script to `agent.sh`, and returns the path of its files without their extension. */
  #submit(script: string): string {
    this.#jobs += 1
    const job = `share/jobs/${this.#jobs}`
    this.#write(job, script)
    renameSync(join(this.#directory, job), join(this.#directory, `${job}.new`))
    return job
  }

  async #waitFor(description: string, isDone: () => boolean): Promise<void> {
    const endMs = performance.now() + STEP_TIMEOUT_MS
    while (!isDone()) {
      if (this.#running === undefined || performance.now() > endMs) {
        const problem = this.#running === undefined ? 'stopped during' : 'timed out in'
        const console = this.#read('console').split('\n').slice(-CONSOLE_LINES).join('\n')
        throw new GuestError(`${this.name} ${problem} ${description}\nConsole:\n${console}`)
      }
      await sleep(POLL_MS)
    }
  }

  #read(name: string): string {
    const path = join(this.#directory, name)
    return existsSync(path) ? readFileSync(path, 'utf8') : ''
  }

  #write(name: string, text: string): void {
    const path = join(this.#directory, name)
    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(path, text)
  }
}
