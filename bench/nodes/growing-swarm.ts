/** A swarm of real daemons in network namespaces that grows one node at a time, and its costs. */
import { readFileSync, readdirSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { HostSwarm, TestHosts } from '../../cluster-tests/harness/hosts.ts'
import type { DaemonSettings } from '../../cluster-tests/harness/swarm.ts'
import { api, skeinOk, type Daemon } from '../../scripts/daemon-process.ts'
import { hasErrno } from '../../src/base/errors.ts'

export const MANAGERS = 3

/** What one daemon used during a measurement. */
export interface Usage {
  readonly daemon: Daemon
  readonly cpuMs: number
  /** Both directions, including Ethernet headers. */
  readonly bytes: number
}

export class GrowingSwarm implements AsyncDisposable {
  readonly hosts: TestHosts
  readonly swarm: HostSwarm
  #size = 0
  #workerToken = ''

  constructor(capacity: number, settings: (index: number) => DaemonSettings) {
    this.hosts = new TestHosts('skb-n', '172.31.88', capacity)
    const all = this.hosts.names.map((_, index) => settings(index))
    this.swarm = new HostSwarm(this.hosts, capacity, all)
  }

  /** The daemons that have joined. The managers come first. */
  get members(): readonly Daemon[] {
    return this.swarm.daemons.slice(0, this.#size)
  }

  async startManagers(): Promise<void> {
    const first = this.swarm.node(0)
    const managers = this.swarm.daemons.slice(0, MANAGERS)
    await Promise.all(managers.map((daemon) => daemon.start()))
    await skeinOk(first, 'swarm', 'init')
    for (const daemon of managers.slice(1)) await this.swarm.join(daemon, 'manager')
    this.#workerToken = await skeinOk(first, 'swarm', 'join-token', '--quiet', 'worker')
    this.#size = MANAGERS
  }

  /** Adds workers one by one. Each daemon starts while the one before it joins. */
  async growTo(size: number): Promise<void> {
    if (this.#size < size) await this.startNext()
    while (this.#size < size) {
      const following = this.swarm.daemons.slice(0, size)[this.#size + 1]
      await Promise.all([this.joinNext(), following?.start()])
    }
  }

  /** Starts the next daemon, without joining it. */
  startNext(): Promise<void> {
    return this.swarm.node(this.#size).start()
  }

  /** Joins the daemon that `startNext` started as a worker, and waits until it is ready. */
  async joinNext(): Promise<void> {
    const [first, daemon] = [this.swarm.node(0), this.swarm.node(this.#size)]
    await api(daemon.socket, 'POST', '/swarm/join', {
      JoinToken: this.#workerToken,
      RemoteAddrs: [first.options.listenAddress],
    })
    this.#size += 1
    await this.swarm.untilReady(first, this.#size)
  }

  /** Measures the current members for `seconds`, or until `work` is done if that takes longer. */
  async measure(seconds: number, work?: () => Promise<void>): Promise<Usage[]> {
    const { members } = this
    const before = members.map(readUsage)
    await Promise.all([sleep(1_000 * seconds), work?.()])
    return before.map(({ daemon, cpuMs, bytes }) => {
      const after = readUsage(daemon)
      return { daemon, cpuMs: after.cpuMs - cpuMs, bytes: after.bytes - bytes }
    })
  }

  /** Counts the log lines of all members that match `pattern`. */
  countLogLines(pattern: RegExp): number {
    const lines = this.members.flatMap((daemon) => daemon.log().split('\n'))
    return lines.filter((line) => pattern.test(line)).length
  }

  async [Symbol.asyncDispose](): Promise<void> {
    using _hosts = this.hosts
    // Otherwise the survivors would slow down the clean-up by searching for the others.
    await Promise.all(this.swarm.daemons.map((daemon) => daemon.kill('SIGKILL')))
    await this.swarm[Symbol.asyncDispose]()
  }
}

function readUsage(daemon: Daemon): Usage {
  return { daemon, cpuMs: readCpuMs(daemon.pid), bytes: readBytes(daemon.pid) }
}

/**
 * Adds up the scheduler's nanosecond counters. The ticks in `stat` are too coarse for idle nodes.
 */
function readCpuMs(pid: number): number {
  const threads = readdirSync(`/proc/${pid}/task`)
  return threads.reduce((sum, id) => sum + readThreadNs(`/proc/${pid}/task/${id}`), 0) / 1e6
}

/** Returns 0 for a thread that has just exited. */
function readThreadNs(directory: string): number {
  try {
    return Number.parseInt(readFileSync(`${directory}/schedstat`, 'utf8'), 10)
  } catch (error) {
    if (hasErrno(error, 'ENOENT', 'ESRCH')) return 0
    throw error
  }
}

function readBytes(pid: number): number {
  const row = /^ *eth0:(.*)$/m.exec(readFileSync(`/proc/${pid}/net/dev`, 'utf8'))?.[1] ?? ''
  const columns = row.trim().split(/ +/).map(Number)
  const [received, sent] = [columns[0], columns[8]]
  if (received === undefined || sent === undefined) throw new Error(`process ${pid} has no eth0`)
  return received + sent
}
