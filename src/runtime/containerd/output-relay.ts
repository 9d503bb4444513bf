/**
 * Connects a task's standard streams to an ordinary monitor. A shim only copies them to and from
 * FIFOs, and a task blocks without a reader. So each task gets a relay, a few `cat` processes
 * that the monitor runs as if they were the container:
 *
 * ```
 *   task ─ shim ─ stdout.fifo, stderr.fifo ─► cat ─► conmon ─► log, attached clients
 * ```
 *
 * The log therefore has the same timestamps, rotation and limits as under the built-in runtime, and
 * depends on neither daemon. Without conmon, the sh monitor writes raw logs.
 */
import { closeSync, constants, existsSync, openSync } from 'node:fs'
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { delay, type Clock } from '../../base/clock.ts'
import { hasErrno } from '../../base/errors.ts'
import { readJsonFile, writeJsonFile } from '../../base/json-file.ts'
import { findTool } from '../../host/find-tool.ts'
import { decodeProcessIdentity, identifyProcess, isAlive } from '../../host/process-identity.ts'
import { ConmonMonitor } from '../oci/conmon.ts'
import type { Monitor, MonitorOptions } from '../oci/monitor.ts'
import type { OciRuntime } from '../oci/runtime.ts'
import { ShOciMonitor } from '../oci/sh-oci-monitor.ts'
import { TaskFiles, readPidFile } from '../shared/task-files.ts'
import { createFifos, fifoPath, type StreamPaths } from './fifos.ts'
import { installScript } from './shim-launcher.ts'

/** How long to wait for the rest of the output after the task has exited. */
const DRAIN_MS = 10_000
const POLL_MS = 5

/**
 * Stands in for the OCI runtime, in the task's directory: conmon calls `create`, and the sh monitor
 * calls `run`. It ignores the signals of a shutdown, so that the task's last output is logged. If
 * the monitor is killed, the output is discarded instead of blocking the task.
 *
 * systemd removes the task's cgroup when the relay, as the last process of its scope, has ended.
 * The relay therefore saves the counters that tell whether the task ran out of memory.
 */
const SCRIPT = `#!/bin/sh
trap '' HUP INT TERM
copy() { cat || cat >/dev/null; }
relay() {
  if [ -p stdin.fifo ]; then cat <&3 1<>stdin.fifo & input=$!; fi
  if [ -p stderr.fifo ]; then copy <stderr.fifo >&2 & errors=$!; fi
  copy <stdout.fifo
  [ -z "$errors" ] || wait "$errors"
  [ -z "$input" ] || kill -KILL "$input" 2>/dev/null
  read -r cgroup </proc/self/cgroup
  case $cgroup in 0::*.scope/monitor)
    cat "/sys/fs/cgroup\${cgroup#0::}/../memory.events" >relay/memory.events 2>/dev/null ;;
  esac
}
exec 3<&0
for word; do
  case $word in
  create) relay & echo $! >relay/pid; exit ;;
  run) : >runtime.log; echo $$ >relay/pid; relay; exit ;;
  esac
done
`

/** The monitor's view of the task directory, in which the relay's exit is not the task's. */
class RelayFiles extends TaskFiles {
  override get exitDirectory(): string {
    return join(this.directory, 'relay')
  }

  override get pid(): string {
    return join(this.exitDirectory, 'pid')
  }

  /** Identifies the process that writes the log. */
  get writer(): string {
    return join(this.exitDirectory, 'writer.json')
  }
}

/** Returns the path of the copy of `memory.events` that a relay in a scope leaves behind. */
export function savedMemoryEvents(directory: string): string {
  return join(new RelayFiles(directory).exitDirectory, 'memory.events')
}

export class OutputRelay {
  /** The script that the monitor runs. */
  readonly runtime: OciRuntime
  readonly #clock: Clock
  readonly #monitor: Monitor

  constructor(clock: Clock, dataDirectory: string) {
    this.#clock = clock
    const path = join(dataDirectory, 'containerd', 'relay')
    this.runtime = { name: 'relay', path, stateRoot: '', hidesUnifiedTree: false, isNested: false }
    const conmon = findTool('conmon')
    this.#monitor = conmon === undefined ? new ShOciMonitor(clock) : new ConmonMonitor(conmon)
  }

  /** Whether clients can write to a task's main process. */
  get supportsInput(): boolean {
    return this.#monitor.name === 'conmon'
  }

  /** Starts a task's relay, and returns the paths for its shim. */
  async start(directory: string, options: MonitorOptions): Promise<StreamPaths> {
    const files = new RelayFiles(directory)
    await installScript(this.runtime.path, SCRIPT, files.id)
    await mkdir(files.exitDirectory)
    const { hasTerminal } = options
    const hasInput = options.input !== 'none' && this.supportsInput
    const paths = await createFifos(directory, { hasInput, hasTerminal })
    // The shim owns the terminal, and the relay creates no mounts.
    const relayed = { ...options, hasTerminal: false, hasSharedBinds: false }
    const pid =
      (await this.#monitor.create(this.runtime, files, relayed)) ??
      (await this.#monitor.start(this.runtime, files, relayed))
    const writer = identifyProcess((await readPidFile(files.monitorPid)) ?? pid)
    if (writer !== undefined) await writeJsonFile(files.writer, writer)
    return paths
  }

  /** Resolves when the output of a task that has exited, or was never created, is in the log. */
  async drain(directory: string): Promise<void> {
    const files = new RelayFiles(directory)
    const writer = decodeProcessIdentity(await readJsonFile(files.writer))
    const endMs = this.#clock.monotonicMs() + DRAIN_MS
    while (this.#clock.monotonicMs() < endMs) {
      for (const stream of ['stdout', 'stderr'] as const) wakeReader(fifoPath(directory, stream))
      if (writer === undefined || existsSync(files.exit) || !isAlive(writer)) return
      await delay(this.#clock, POLL_MS)
    }
  }
}

/** Lets a reader that is still waiting for a shim to open the FIFO see its end. */
function wakeReader(fifo: string): void {
  try {
    closeSync(openSync(fifo, constants.O_WRONLY | constants.O_NONBLOCK))
  } catch (error) {
    if (!hasErrno(error, 'ENOENT', 'ENXIO')) throw error
  }
}
