/**
 * A swarm of real daemons on loopback addresses. Each test creates its own swarm. Disposing of the
 * swarm removes everything that its daemons left behind.
 */
import {
  existsSync,
  mkdtempSync,
  readFileSync,
  readdirSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { makeDemoImage } from '../../scripts/make-image.ts'
import { killGroup } from '../../src/host/process-identity.ts'
import { Daemon, SKEIN, api, run, skeinOk, until } from '../../scripts/daemon-process.ts'
import type { DaemonOptions } from '../../scripts/daemon-process.ts'
import { killKeepalived } from './keepalived.ts'

const PORT = 2377
/** A purge needs seconds of CPU time, which can take minutes on a busy machine. */
const PURGE_TIMEOUT_MS = 300_000

/** Tag of the demo image. */
export const IMAGE = 'hello:1'

/** The fields of a `GET /tasks` entry that tests use. */
export interface TaskJson {
  readonly ID: string
  readonly NodeID: string
  readonly Slot: number
  readonly DesiredState: string
  readonly Status: {
    readonly State: string
    readonly Message: string
    readonly Err?: string
    readonly ContainerStatus?: { readonly PID: number; readonly ExitCode?: number }
  }
}

/** The fields of a `GET /nodes` entry that tests use. */
export interface NodeJson {
  readonly ID: string
  readonly Spec: { readonly Role: string; readonly Availability: string }
  readonly Status: { readonly State: string; readonly Addr: string }
  readonly ManagerStatus?: { readonly Leader?: boolean; readonly Reachability: string }
}

/**
 * Returns the live PIDs recorded in a daemon's task directories (see
 * `src/runtime/shared/task-files.ts`).
 */
function taskPids(tasks: string, file: 'pid' | 'monitor.pid' = 'pid'): number[] {
  if (!existsSync(tasks)) return []
  return readdirSync(tasks).flatMap((task) => {
    const path = join(tasks, task, file)
    const pid = existsSync(path) ? Number(readFileSync(path, 'utf8')) : 0
    return pid > 0 && existsSync(`/proc/${pid}`) ? [pid] : []
  })
}

/**
 * Simulates a reboot by changing the recorded boot ID, so the daemon does not look for the old
 * processes.
 */
export function simulateReboot(tasks: string): void {
  if (!existsSync(tasks)) return
  for (const task of readdirSync(tasks)) {
    const path = join(tasks, task, 'process.json')
    // A power cut may have left the file empty.
    if (!existsSync(path) || statSync(path).size === 0) continue
    const identity = JSON.parse(readFileSync(path, 'utf8')) as object
    writeFileSync(path, JSON.stringify({ ...identity, bootId: 'the last one' }))
  }
}

/** Containers that ignore SIGTERM are killed after this time. */
const SHUTDOWN_GRACE_MS = 2_000

let cachedImage: Promise<string> | undefined

/** Returns the path of the demo image archive, which is built once per process. */
export function demoImage(): Promise<string> {
  cachedImage ??= (async () => {
    const directory = mkdtempSync(join(tmpdir(), 'skein-image-'))
    process.once('exit', () => rmSync(directory, { recursive: true, force: true }))
    const output = join(directory, 'hello.tar')
    await makeDemoImage({ output, tag: IMAGE })
    return output
  })()
  return cachedImage
}

/** The daemon options that a test may override. */
export type DaemonSettings = Partial<
  Pick<DaemonOptions, 'name' | 'wrapper' | 'env' | 'dataDirectory' | 'program' | 'listenAddress'>
>

/** Daemons on 127.`subnet`.0.1, .2, … */
export class TestSwarm {
  readonly daemons: readonly Daemon[]
  readonly directory: string

  /** Each entry of `settings` applies to the daemon with the same index. */
  constructor(size: number, subnet: number, settings: readonly DaemonSettings[] = []) {
    this.directory = mkdtempSync(join(tmpdir(), 'skein-test-'))
    this.daemons = Array.from({ length: size }, (_, index) => {
      return new Daemon({
        name: `n${index + 1}`,
        directory: this.directory,
        listenAddress: `127.${subnet}.0.${index + 1}:${PORT}`,
        ...settings[index],
      })
    })
  }

  /** Returns the daemon with this index, which must exist. */
  node(index: number): Daemon {
    const daemon = this.daemons[index]
    if (daemon === undefined) throw new Error(`no daemon ${index}`)
    return daemon
  }

  async start(): Promise<void> {
    await Promise.all(this.daemons.map((daemon) => daemon.start()))
  }

  /**
   * Initialises a swarm on the first daemon and joins the others. The first `managers` daemons
   * become managers and the rest become workers.
   */
  async form(managers: number, initFlags: readonly string[] = []): Promise<void> {
    const first = this.node(0)
    await skeinOk(first, 'swarm', 'init', ...initFlags)
    for (const [index, daemon] of this.daemons.entries()) {
      if (index > 0) await this.join(daemon, index < managers ? 'manager' : 'worker')
    }
    await this.untilReady(first, this.daemons.length)
  }

  async join(daemon: Daemon, role: 'manager' | 'worker'): Promise<void> {
    const first = this.node(0)
    const token = await skeinOk(first, 'swarm', 'join-token', '--quiet', role)
    await skeinOk(daemon, 'swarm', 'join', '--token', token, first.options.listenAddress)
  }

  /**
   * Lengthens the heartbeat period, so that a daemon that starts slowly on a busy machine keeps its
   * tasks.
   */
  async tolerateSlowStarts(): Promise<void> {
    await skeinOk(this.node(0), 'swarm', 'update', '--dispatcher-heartbeat', '60s')
  }

  async loadImage(daemon = this.node(0)): Promise<void> {
    await skeinOk(daemon, 'image', 'load', '--input', await demoImage())
  }

  async nodes(daemon: Daemon): Promise<NodeJson[]> {
    return (await api(daemon.socket, 'GET', '/nodes')) as NodeJson[]
  }

  async tasks(daemon: Daemon): Promise<TaskJson[]> {
    return (await api(daemon.socket, 'GET', '/tasks')) as TaskJson[]
  }

  /**
   * Returns the tasks whose desired and observed states are both running, according to `daemon`.
   */
  async running(daemon: Daemon): Promise<TaskJson[]> {
    const tasks = await this.tasks(daemon)
    return tasks.filter(
      (task) => task.Status.State === 'running' && task.DesiredState === 'running',
    )
  }

  async untilRunning(daemon: Daemon, count: number, timeoutMs = 30_000): Promise<TaskJson[]> {
    return until(
      `${count} running tasks according to ${daemon.options.name}`,
      async () => {
        const running = await this.running(daemon)
        return running.length === count && running
      },
      timeoutMs,
    )
  }

  async untilReady(daemon: Daemon, count: number): Promise<void> {
    await until(`${count} nodes ready`, async () => {
      const nodes = await this.nodes(daemon)
      return nodes.filter((node) => node.Status.State === 'ready').length === count
    })
  }

  /** Waits until one of the given daemons reports that it is the leader, and returns it. */
  async leader(among: readonly Daemon[] = this.daemons): Promise<Daemon> {
    return until('a leader', async () => {
      for (const daemon of among) {
        const info = (await api(daemon.socket, 'GET', '/info')) as { Swarm: { NodeID: string } }
        const nodes = await this.nodes(daemon).catch(() => [])
        const self = nodes.find((node) => node.ID === info.Swarm.NodeID)
        if (self?.ManagerStatus?.Leader === true) return daemon
      }
      return undefined
    })
  }

  /** Kills all daemons and removes their containers, interfaces and files. */
  async [Symbol.asyncDispose](): Promise<void> {
    for (const daemon of this.daemons) {
      // A process writes its coverage only if it exits by itself. The test may have paused it.
      if (process.env['NODE_V8_COVERAGE'] !== undefined && daemon.running) {
        daemon.signal('SIGCONT')
        await daemon.kill('SIGTERM')
      }
      await daemon.kill('SIGKILL')
      const purge = ['daemon', '--data-dir', daemon.dataDirectory, '--purge']
      const [command, ...args] = [...(daemon.options.wrapper ?? []), SKEIN, ...purge]
      const result = await run(command ?? SKEIN, args, { timeoutMs: PURGE_TIMEOUT_MS })
      if (result.code !== 0) throw new Error(`purge: ${result.stdout}${result.stderr}`)
    }
    await rm(this.directory, { recursive: true, force: true })
  }

  /** Returns the main process IDs of all containers on these daemons. */
  containerPids(daemons = this.daemons): number[] {
    return daemons.flatMap((daemon) => taskPids(join(daemon.dataDirectory, 'tasks')))
  }

  /** Simulates a power failure by killing a daemon and everything on its node without warning. */
  async cutPower(daemon: Daemon): Promise<void> {
    await daemon.kill('SIGKILL')
    await killKeepalived(daemon)
    const directories = ['tasks', 'containers'].map((kind) => join(daemon.dataDirectory, kind))
    // Kill the monitors first, so that they cannot record how their containers exited.
    for (const pid of directories.flatMap((directory) => taskPids(directory, 'monitor.pid'))) {
      process.kill(pid, 'SIGKILL')
    }
    for (const pid of directories.flatMap((directory) => taskPids(directory))) killGroup(pid)
    for (const directory of directories) simulateReboot(directory)
  }

  /** Simulates an orderly shutdown of a node's machine: stops the daemon, then its containers. */
  async shutDown(daemon: Daemon): Promise<void> {
    await daemon.kill('SIGTERM')
    const tasks = join(daemon.dataDirectory, 'tasks')
    for (const pid of taskPids(tasks)) process.kill(pid, 'SIGTERM')
    const untilExited = (description: string, timeoutMs: number): Promise<boolean> =>
      until(
        `${description} to exit`,
        () => Promise.resolve(taskPids(tasks).length + taskPids(tasks, 'monitor.pid').length === 0),
        timeoutMs,
      )
    await untilExited('containers', SHUTDOWN_GRACE_MS).catch(() => {
      for (const pid of taskPids(tasks)) killGroup(pid)
    })
    await untilExited('monitors', 30_000)
    simulateReboot(tasks)
  }

  /** Returns the daemons' logs, for use in failure messages. */
  logs(): string {
    return this.daemons
      .map((daemon) => `--- ${daemon.options.name}\n${readFileSync(daemon.logPath, 'utf8')}`)
      .join('\n')
  }
}
