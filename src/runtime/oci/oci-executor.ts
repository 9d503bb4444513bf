/**
 * Runs tasks as OCI containers, using an OCI runtime under a monitor and no container daemon.
 *
 * ```
 *   prepare: rootfs (overlay or copy) · /etc files · network namespace · config.json · create
 *   start:   `started` marker · runtime start
 *   release: network · runtime delete (cgroup) · unmount
 * ```
 *
 * SIGKILL may interrupt any step, so `prepare` first cleans up after any earlier attempt.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { Clock } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import { isAlive, identifyProcess, type ProcessIdentity } from '../../host/process-identity.ts'
import type {
  Executor,
  ProcessState,
  StopRequest,
  TaskExit,
  TaskPlan,
  WaitOptions,
} from '../executor.ts'
import { notRunningError, runningProcess } from '../operations/running-process.ts'
import type { TaskLogs } from '../output/task-logs.ts'
import { readExitIfDead, waitForExit } from '../shared/exit-watch.ts'
import { reloadCapability } from '../shared/reload-files.ts'
import { stopTask } from '../shared/stop-process.ts'
import { cleanUpAttempt } from '../shared/task-cleanup.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { stopScope, buildTaskScope } from '../shared/task-scope.ts'
import { writableLayer } from './bundle.ts'
import { containerCgroup, ownsCgroupParent, recordParents, removeParents } from './cgroup-parent.ts'
import { removeCheckFile } from './check-container.ts'
import { explainFailure } from './command-problem.ts'
import { hostAccess, type ContainerAccess, type Sandbox } from './container-access.ts'
import type { ContainerBundles } from './container-bundles.ts'
import { monitorOptions, type Monitor, type MonitorOptions } from './monitor.ts'
import { OciOperations } from './oci-operations.ts'
import { withSubmounts } from './submounts.ts'
import { containerState, deleteContainer, liveState, type OciRuntime } from './runtime.ts'
import { CompiledFilters } from './security/compiled-filters.ts'
import { discardTree } from '../../host/clean-ups.ts'

/** The executor's dependencies, as detected by `probe.ts`. */
export interface OciComponents {
  readonly clock: Clock
  readonly runtime: OciRuntime
  readonly monitor: Monitor
  readonly bundles: ContainerBundles
  readonly logs: TaskLogs
  /** Set if the runtime's containers have their own kernel. */
  readonly sandbox?: Sandbox | undefined
}

interface OciOptions {
  /** The name under which the operator registered the runtime. */
  readonly name?: string
  /** Why this runtime and monitor were chosen. */
  readonly reason: string
  /** Whether each task runs in its own systemd scope. */
  readonly hasScopes: boolean
  readonly limitations?: Executor['limitations']
}

export class OciExecutor implements Executor {
  readonly name: string
  readonly isolation: 'container' | 'sandbox'
  readonly hasNetwork = true
  readonly supportsLeases: boolean
  readonly enforcedLimits: Executor['enforcedLimits']
  readonly reason: string
  readonly limitations: Executor['limitations']
  readonly logs: TaskLogs
  readonly capabilities: Executor['capabilities']
  readonly bundles: ContainerBundles
  readonly #components: OciComponents
  readonly #options: OciOptions
  readonly #operations: OciOperations
  readonly #access: ContainerAccess
  readonly #filters: CompiledFilters

  constructor(components: OciComponents, options: OciOptions) {
    this.#components = components
    this.#options = options
    const { clock, runtime, monitor, bundles, logs, sandbox } = components
    const { host, cgroups } = bundles.components
    const { name = runtime.name } = options
    this.isolation = sandbox === undefined ? 'container' : 'sandbox'
    this.name = `${name}+${monitor.name}${runtime.isNested ? ' without cgroups' : ''}`
    this.reason = options.reason
    this.limitations = options.limitations
    this.supportsLeases = monitor.name === 'conmon' && sandbox?.supportsLeases !== false
    const limits = cgroups.limits.difference(new Set(sandbox?.unenforcedLimits))
    this.enforcedLimits = runtime.isNested ? undefined : limits
    this.logs = logs
    this.bundles = bundles
    this.#filters = new CompiledFilters(runtime)
    const access = { ...hostAccess(clock), ...sandbox?.access }
    this.#access = access
    const operations = new OciOperations({ clock, runtime, host, cgroups, logs, access })
    this.#operations = operations
    const ordinary = {
      exec: operations,
      attach: operations,
      pause: operations,
      stats: operations,
      copy: operations,
      update: operations,
      diff: { writableLayer },
      security: bundles,
    }
    this.capabilities = sandbox?.capabilities(ordinary) ?? {
      ...ordinary,
      ...reloadCapability(clock),
    }
  }

  async prepare(plan: TaskPlan, { signal }: { readonly signal: AbortSignal }): Promise<void> {
    const { runtime, monitor, sandbox } = this.#components
    const files = new TaskFiles(plan.directory)
    await this.#resetAttempt(files, plan)
    signal.throwIfAborted()
    const options = this.#monitorOptions(plan)
    const cgroupsPath = containerCgroup(plan, this.#options.hasScopes)
    const settings = { hasTerminal: options.hasTerminal, cgroupsPath }
    const built = await this.bundles.build(plan, settings, signal)
    const adapted = (await sandbox?.adapt(built, plan)) ?? this.#filters.annotate(built)
    const spec = await withSubmounts(adapted, {
      runtimePath: runtime.path,
      idMapping: plan.idMapping,
    })
    await this.bundles.write(plan, spec)
    signal.throwIfAborted()
    if (ownsCgroupParent(plan, this.#options.hasScopes)) recordParents(plan.directory, cgroupsPath)
    const pid = await monitor.create(runtime, files, options).catch(async (error: unknown) => {
      throw await explainFailure(files, error)
    })
    if (pid === undefined) return
    await this.#recordProcess(files, pid)
    await this.#filters.remember(spec, files.id)
  }

  async start(plan: TaskPlan): Promise<{ readonly pid: number }> {
    const files = new TaskFiles(plan.directory)
    await files.markStarted()
    await this.#operations.onStart(plan.directory)
    const { runtime, monitor, sandbox } = this.#components
    const pid = await monitor
      .start(runtime, files, this.#monitorOptions(plan))
      .catch(async (error: unknown) => {
        throw sandbox?.explain?.(error) ?? (await explainFailure(files, error))
      })
    // conmon's containers were recorded when they were created, and replacing a file is slow.
    if ((await files.readProcess())?.pid !== pid) await this.#recordProcess(files, pid)
    return { pid }
  }

  async inspect(directory: string): Promise<ProcessState> {
    const files = new TaskFiles(directory)
    const exit = await files.readExit()
    if (exit !== undefined) return { state: 'exited', exit }
    const identity = await files.readProcess()
    if (identity !== undefined && !isAlive(identity)) return this.#exitedPresence(files)
    if (identity === undefined && !existsSync(join(directory, 'config.json'))) {
      return files.wasStarted() ? this.#exitedPresence(files) : { state: 'absent' }
    }
    if (identity !== undefined) {
      const state = liveState(this.#components.runtime, files.id)
      if (state !== undefined) return { state, pid: identity.pid }
    }
    const state = await containerState(this.#components.runtime, files.id)
    if (state === undefined || state.pid <= 0) {
      return identity === undefined && !files.wasStarted()
        ? { state: 'absent' }
        : this.#exitedPresence(files)
    }
    if (identity === undefined) await this.#recordProcess(files, state.pid)
    return { state: state.status === 'created' ? 'created' : 'running', pid: state.pid }
  }

  wait(directory: string, { signal, onOutOfMemory }: WaitOptions): Promise<TaskExit> {
    return waitForExit(new TaskFiles(directory), this.#components.clock, signal, onOutOfMemory)
  }

  async signal(directory: string, signalNumber: number): Promise<void> {
    const files = new TaskFiles(directory)
    const init = await runningProcess(files)
    if (!(await this.#access.signal(files, init, signalNumber))) throw notRunningError(files.id)
  }

  async stop(directory: string, options: StopRequest): Promise<void> {
    const files = new TaskFiles(directory)
    const identity = await files.readProcess()
    if (identity === undefined) return
    // A frozen process cannot receive signals.
    const wasResumed = await this.#operations.isFrozen(directory)
    if (wasResumed) await this.#operations.setFrozen(directory, false)
    const send = async (signal: number): Promise<boolean> => {
      try {
        return await this.#access.signal(files, identity, signal)
      } catch (error) {
        // A sandbox that does not accept the stop signal is killed immediately.
        if (isSwarmError(error, 'RUNTIME_FAILED')) return false
        throw error
      }
    }
    // A container that was created but never started is not running the user's program, so nothing
    // would handle the signal. Skip the grace period.
    const graceMs = files.wasStarted() ? options.graceMs : 0
    await stopTask(files, this.#components.clock, { ...options, graceMs, send, wasResumed })
  }

  async release(directory: string): Promise<void> {
    const { runtime } = this.#components
    const { id } = new TaskFiles(directory)
    this.#operations.meter.forget(directory)
    await this.bundles.release(directory, async () => {
      await deleteContainer(runtime, id)
      removeParents(directory)
      await removeCheckFile(runtime, id)
    })
  }

  async remove(directory: string): Promise<void> {
    if (!existsSync(directory)) return
    await this.stop(directory, { signalName: 'SIGKILL', graceMs: 0 })
    await this.release(directory)
    await discardTree(this.bundles.components, directory)
  }

  dispose(): Promise<void> {
    return this.bundles.components.network.dispose()
  }

  /**
   * Cleans up after any earlier attempt, so that `prepare` starts with a task directory that holds
   * only the agent's record.
   */
  async #resetAttempt(files: TaskFiles, plan: TaskPlan): Promise<void> {
    // `stop` waits for the old monitor to write its exit file, which would otherwise be attributed
    // to the new run.
    await this.stop(files.directory, { signalName: 'SIGKILL', graceMs: 0 })
    await this.release(files.directory)
    if (this.#options.hasScopes) await stopScope(buildTaskScope(plan))
    await cleanUpAttempt(files.directory)
  }

  #monitorOptions(plan: TaskPlan): MonitorOptions {
    const supportsTerminal = this.#components.monitor.name === 'conmon'
    return monitorOptions(plan, { hasScopes: this.#options.hasScopes, supportsTerminal })
  }

  async #recordProcess(files: TaskFiles, pid: number): Promise<ProcessIdentity | undefined> {
    const identity = identifyProcess(pid)
    // If the process has already exited, the monitor has written its exit code or soon will.
    if (identity !== undefined) await files.writeProcess(identity)
    return identity
  }

  async #exitedPresence(files: TaskFiles): Promise<ProcessState> {
    const exit = await readExitIfDead(files, this.#components.clock)
    return { state: 'exited', exit: exit ?? { exitCode: undefined, outOfMemory: false } }
  }
}
