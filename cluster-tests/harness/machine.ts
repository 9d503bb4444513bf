/**
 * A simulated machine with its own network stack, mounts, `/run`, boot ID and disk. A power cut
 * loses everything except what was synced to the disk.
 */
import { spawn } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, rmSync, rmdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { Daemon, api, until, type Program } from '../../scripts/daemon-process.ts'
import type { ChangeFrame } from '../../src/api/changes/change-json.ts'
import type { StatusReport } from '../../src/api/problems/status-report.ts'
import { TestHosts } from './hosts.ts'
import { PowerDisk } from './power-disk.ts'
import {
  cgroupsOf,
  ignoreMissing,
  listContainers,
  listDirectory,
  processesIn,
  readText,
  signalAll,
  type Container,
} from './processes.ts'

const DISK_MIB = 1_024
const REQUEST_TIMEOUT_MS = 8_000

/** Keeps the mount namespace alive. It drops the other machines' disks, or they would stay busy. */
const INIT = `set -e
  for disk in "$1"/../../skein-disk-*/mounted; do
    if ! [ "$disk" -ef "$1" ] && mountpoint -q "$disk"; then umount "$disk"; fi
  done
  if mountpoint -q /run; then umount --lazy /run; fi
  mount -t tmpfs tmpfs /run; mkdir /run/lock
  echo "$2" >/run/boot-id; mount --bind /run/boot-id /proc/sys/kernel/random/boot_id
  echo ready; exec sleep infinity`

interface MachineOptions {
  readonly name: string
  /** The directory for the daemon's log. */
  readonly directory: string
  readonly program: Program
  /** Default: a new disk. Its directory must be named `skein-disk-*`, next to those of the others. */
  readonly disk?: PowerDisk
}

export class Machine {
  readonly index: number
  readonly name: string
  readonly daemon: Daemon
  readonly disk: PowerDisk
  /** The exit statuses of daemons that the test did not kill. */
  readonly exits: (number | NodeJS.Signals)[] = []
  /** A link to the `/proc` entry of the machine's init process. */
  readonly proc: string
  readonly #hosts: TestHosts
  readonly #namespace: string
  #state: 'off' | 'no-daemon' | 'paused' | 'up' = 'off'

  constructor(hosts: TestHosts, index: number, options: MachineOptions) {
    const { name, directory, program, disk = new PowerDisk(DISK_MIB) } = options
    this.disk = disk
    this.index = index
    this.name = name
    this.proc = join(dirname(this.disk.path), 'init')
    this.#hosts = hosts
    this.#namespace = hosts.names[index] ?? ''
    const beforeRestart = (status: number | NodeJS.Signals): void => {
      this.exits.push(status)
      program.beforeRestart?.(status)
    }
    this.daemon = new Daemon({
      name,
      directory,
      dataDirectory: join(this.disk.path, 'skein'),
      listenAddress: `${hosts.addresses[index]}:2377`,
      wrapper: [...TestHosts.inside(this.#namespace), `--mount=${this.proc}/ns/mnt`],
      program: program.beforeRestart === undefined ? program : { ...program, beforeRestart },
    })
  }

  get isUp(): boolean {
    return this.#state === 'up'
  }

  /** Boots the machine, or starts or resumes its daemon. */
  async start(): Promise<void> {
    if (this.#state === 'off') await this.#boot()
    if (this.#state === 'no-daemon') await this.daemon.start()
    if (this.#state === 'paused') this.daemon.signal('SIGCONT')
    this.#state = 'up'
  }

  async pauseDaemon(): Promise<void> {
    // An upgrade may be restarting the daemon.
    await until(`the daemon of ${this.name}`, () => Promise.resolve(this.daemon.running))
    this.#state = 'paused'
    this.daemon.signal('SIGSTOP')
  }

  async killDaemon(): Promise<void> {
    this.#state = 'no-daemon'
    await this.daemon.kill()
  }

  setCable(state: 'up' | 'down'): void {
    this.#hosts.setLink(this.index, state)
  }

  async cutPower(): Promise<void> {
    if (this.#state === 'off') return
    this.#state = 'off'
    // Peers must not see the connections close, and no process may react to another's death.
    this.setCable('down')
    signalAll(this.processes(), 'SIGSTOP')
    const doomed = this.processes()
    await this.daemon.kill()
    signalAll(doomed, 'SIGKILL')
    await until(`the processes of ${this.name} to end`, () => Promise.resolve(this.#killAll()))
    await this.disk.cutPower()
  }

  path(...parts: readonly string[]): string {
    return join(this.daemon.dataDirectory, ...parts)
  }

  processes(): number[] {
    return processesIn(this.#namespace)
  }

  containers(): Container[] {
    return listContainers().filter(({ env }) => env.get('NODE') === this.name)
  }

  /** @throws if the request fails or the daemon does not answer in time */
  async call<T>(method: string, path: string, body?: unknown): Promise<T> {
    const timeout = once(AbortSignal.timeout(REQUEST_TIMEOUT_MS), 'abort').then(() => {
      throw new Error(`${method} ${path}: no answer from ${this.name}`)
    })
    return (await Promise.race([api(this.daemon.socket, method, path, body), timeout])) as T
  }

  /** Returns the node's copy of the swarm's state. Workers answer this too. */
  replica(): Promise<ChangeFrame> {
    return this.call('GET', '/skein/changes?stream=0')
  }

  status(): Promise<StatusReport> {
    return this.call('GET', '/skein/status')
  }

  async #boot(): Promise<void> {
    this.#hosts.reset(this.index)
    const [nsenter = '', ...args] = TestHosts.inside(this.#namespace)
    const command = ['unshare', '--mount', 'sh', '-c', INIT, 'init', this.disk.path, randomUUID()]
    const init = spawn(nsenter, [...args, ...command], { stdio: ['ignore', 'pipe', 'inherit'] })
    await Promise.race([once(init.stdout, 'data'), once(init, 'exit')])
    if (init.exitCode !== null) throw new Error(`${this.name} did not boot`)
    rmSync(this.proc, { force: true })
    symlinkSync(`/proc/${init.pid}`, this.proc)
    this.#state = 'no-daemon'
  }

  /** Returns true once no process or cgroup is left. @throws while a cgroup is busy */
  #killAll(): boolean {
    const groups = cgroupsOf(listDirectory(this.path('tasks')))
    const members = groups.flatMap((group) => readText(join(group, 'cgroup.procs')).split('\n'))
    const pids = [...this.processes(), ...members.map(Number).filter((pid) => pid > 0)]
    signalAll(pids, 'SIGKILL')
    // With cgroup v1, a task that is frozen for a volume copy dies only when it is thawed.
    for (const state of groups.map((group) => join(group, 'freezer.state'))) {
      if (existsSync(state)) writeFileSync(state, 'THAWED')
    }
    for (const group of groups) ignoreMissing(() => rmdirSync(group))
    return pids.length === 0
  }
}
