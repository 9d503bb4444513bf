/**
 * Runs crun or runc under the sh monitor, where `run` creates and starts a container in one step.
 */
import { delay, type Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { readTextFile } from '../../base/json-file.ts'
import { toolEnvironment } from '../../host/run-command.ts'
import { withPrivateNull } from '../shared/private-null.ts'
import { spawnShMonitor } from '../shared/sh-monitor.ts'
import { readPidFile, type TaskFiles } from '../shared/task-files.ts'
import type { Monitor, MonitorOptions } from './monitor.ts'
import { createOptions, globalOptions, wrapForCreate, type OciRuntime } from './runtime.ts'

/** How long to wait for the runtime to report the container's PID. */
const START_TIMEOUT_MS = 20_000
const POLL_MS = 10

/** The monitor for hosts without conmon. */
export class ShOciMonitor implements Monitor {
  readonly name = 'sh'
  readonly #clock: Clock

  constructor(clock: Clock) {
    this.#clock = clock
  }

  create(): Promise<undefined> {
    return Promise.resolve(undefined)
  }

  async start(runtime: OciRuntime, files: TaskFiles, options: MonitorOptions): Promise<number> {
    const { scope, hasSharedBinds } = options
    const errorLog = files.runtimeLog
    const command = [
      runtime.path,
      ...globalOptions(runtime),
      `--log=${errorLog}`,
      'run',
      ...createOptions(runtime),
      `--bundle=${files.directory}`,
      `--pid-file=${files.pid}`,
      files.id,
    ]
    const argv = wrapForCreate(runtime, withPrivateNull(files.directory, command), hasSharedBinds)
    await spawnShMonitor(files, { argv, cwd: files.directory, env: toolEnvironment(), scope })
    return this.#awaitPid(files, errorLog)
  }

  async #awaitPid(files: TaskFiles, errorLog: string): Promise<number> {
    const deadline = this.#clock.monotonicMs() + START_TIMEOUT_MS
    while (this.#clock.monotonicMs() < deadline) {
      // Read the exit file before the PID file. A short-lived task may write both between the two
      // reads, and in the opposite order it would appear to have failed to start.
      const hasExited = (await files.readExit()) !== undefined
      const pid = await readPidFile(files.pid)
      if (pid !== undefined) return pid
      if (hasExited) {
        const reason = (await readTextFile(errorLog))?.trim() ?? ''
        throw new SwarmError(
          'RUNTIME_FAILED',
          `container ${files.id}: ${reason || 'failed to start'}`,
        )
      }
      await delay(this.#clock, POLL_MS)
    }
    throw new SwarmError('RUNTIME_FAILED', `container ${files.id} did not report its pid in time`)
  }
}
