/**
 * Runs tasks through containerd. Skein still builds the root, the mounts and the network, and keeps
 * the same files in the task's directory as for its built-in runtime.
 *
 * ```
 *   prepare: bundle · output relay · create the container and its task
 *   start:   `started` marker · start the task · watch for its exit
 *   release: delete the task and its container · unmount
 * ```
 */
import { existsSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { deadline } from '../../base/deadline.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { signalNumber } from '../../formats/signals.ts'
import { identifyStartedProcess, isAlive } from '../../host/process-identity.ts'
import type { RuntimeClass, RuntimeContext } from '../classes/runtime-class.ts'
import { RUNC_SHIM, type ContainerdDefinition } from '../classes/runtime-definition.ts'
import type {
  Executor,
  ProcessState,
  StopRequest,
  TaskExit,
  TaskPlan,
  WaitOptions,
} from '../executor.ts'
import {
  containerCgroup,
  ownsCgroupParent,
  recordParents,
  removeParents,
} from '../oci/cgroup-parent.ts'
import { monitorOptions } from '../oci/monitor.ts'
import { withSubmounts } from '../oci/submounts.ts'
import { notRunningError, runningProcess } from '../operations/running-process.ts'
import { assertSupported, hostKernelRequests } from '../sandbox/unsupported.ts'
import { cleanUpAttempt } from '../shared/task-cleanup.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { buildTaskScope, stopScope } from '../shared/task-scope.ts'
import { UNREACHABLE, hasCode, tolerating } from './call-status.ts'
import { ContainerdClient } from './client.ts'
import { ContainerRecords } from './container-records.ts'
import { ContainerdOperations, type OperationsComponents } from './containerd-operations.ts'
import { OutputRelay } from './output-relay.ts'
import { TaskWatch } from './task-watch.ts'
import { SIGKILL } from '../shared/stop-process.ts'
import { discardTree } from '../../host/clean-ups.ts'

const KILL: StopRequest = { signalName: 'SIGKILL', graceMs: 0 }

export function openContainerd(
  definition: ContainerdDefinition,
  context: RuntimeContext,
): RuntimeClass {
  const executor = new ContainerdExecutor(context, definition)
  return { executor, close: () => executor.close() }
}

class ContainerdExecutor implements Executor {
  readonly name: string
  readonly isolation: 'container' | 'sandbox'
  readonly hasNetwork = true
  readonly reason: string
  readonly supportsLeases: boolean
  readonly enforcedLimits: Executor['enforcedLimits']
  readonly logs: Executor['logs']
  readonly capabilities: Executor['capabilities']
  readonly #components: OperationsComponents
  readonly #records: ContainerRecords
  readonly #operations: ContainerdOperations
  /** By task directory. */
  readonly #watches = new Map<string, TaskWatch>()
  readonly #closed = new AbortController()

  constructor(context: RuntimeContext, { name, address, shim }: ContainerdDefinition) {
    const { clock, dataDirectory, bundles, builtin } = context
    const isSandbox = shim !== RUNC_SHIM
    const client = new ContainerdClient(clock, address)
    const relay = new OutputRelay(clock, dataDirectory)
    this.#components = { ...context, client, relay, signal: this.#closed.signal }
    this.#records = new ContainerRecords(context, client, shim)
    this.#operations = new ContainerdOperations(this.#components, { isSandbox })
    this.name = name
    this.isolation = isSandbox ? 'sandbox' : 'container'
    this.reason = `${shim} through containerd at ${address}`
    this.supportsLeases = !isSandbox
    // The pids cgroup of a sandbox counts the threads of its kernel.
    const unenforced = new Set(isSandbox ? ['pids'] : [])
    this.enforcedLimits = bundles.components.cgroups.limits.difference(unenforced)
    this.logs = builtin.logs
    this.capabilities = this.#operations.capabilities
    this.#records.sweep()
  }

  async prepare(plan: TaskPlan, { signal }: { readonly signal: AbortSignal }): Promise<void> {
    const { bundles, relay, hasScopes } = this.#components
    if (this.isolation === 'sandbox') assertSupported(hostKernelRequests(plan))
    const files = new TaskFiles(plan.directory)
    await this.stop(plan.directory, KILL)
    await this.release(plan.directory)
    if (hasScopes) await stopScope(buildTaskScope(plan))
    await cleanUpAttempt(plan.directory)
    signal.throwIfAborted()
    const options = monitorOptions(plan, { hasScopes, supportsTerminal: relay.supportsInput })
    const cgroupsPath = containerCgroup(plan, hasScopes)
    const settings = { hasTerminal: options.hasTerminal, cgroupsPath }
    const spec = await withSubmounts(await bundles.build(plan, settings, signal))
    await bundles.write(plan, spec)
    signal.throwIfAborted()
    if (ownsCgroupParent(plan, hasScopes)) recordParents(plan.directory, cgroupsPath)
    if (options.input === 'first client') await this.#operations.endInputWithClient(plan.directory)
    const streams = await relay.start(plan.directory, options)
    const pid = await asRuntimeFailure(files, this.#records.create(files, spec, streams))
    if (pid <= 1) {
      throw new SwarmError('RUNTIME_FAILED', `container ${files.id}: the shim reported no process`)
    }
    await writeFile(files.pid, String(pid))
    await files.writeProcess(identifyStartedProcess(pid))
  }

  async start(plan: TaskPlan): Promise<{ readonly pid: number }> {
    const files = new TaskFiles(plan.directory)
    await files.markStarted()
    await this.#operations.onStart(plan.directory)
    const pid = await asRuntimeFailure(files, this.#components.client.start(files))
    this.#watch(files)
    return { pid }
  }

  async inspect(directory: string): Promise<ProcessState> {
    const files = new TaskFiles(directory)
    const exit = await files.readExit()
    if (exit !== undefined) return { state: 'exited', exit }
    const identity = await files.readProcess()
    if (identity === undefined && !files.wasStarted()) return { state: 'absent' }
    if (identity !== undefined && isAlive(identity)) {
      // The watch frees a shim that is still waiting for an earlier daemon.
      this.#watch(files)
      const fallback = files.wasStarted() ? 'running' : 'created'
      const { status = fallback } = (await this.#components.client.state(files)) ?? {}
      const state = status === 'created' ? status : 'running'
      if (status !== 'stopped') return { state, pid: identity.pid }
    }
    return { state: 'exited', exit: await this.wait(directory, { signal: this.#closed.signal }) }
  }

  wait(directory: string, options: WaitOptions): Promise<TaskExit> {
    return this.#watch(new TaskFiles(directory)).wait(options)
  }

  async signal(directory: string, number: number): Promise<void> {
    const files = new TaskFiles(directory)
    const init = await runningProcess(files)
    if (!(await this.#operations.access.signal(files, init, number)))
      throw notRunningError(files.id)
  }

  async stop(directory: string, { signalName, graceMs, onSignal }: StopRequest): Promise<void> {
    const files = new TaskFiles(directory)
    const init = await files.readProcess()
    if (init === undefined || (await files.readExit()) !== undefined) return
    const { access } = this.#operations
    // A frozen process cannot receive signals.
    const wasResumed = isAlive(init) && (await access.isFrozen(files, init.pid))
    if (wasResumed) await this.capabilities.pause?.setFrozen(directory, false)
    const send = async (signal: number): Promise<boolean> => {
      const sending = Promise.resolve(access.signal(files, init, signal))
      // A sandbox that does not accept the stop signal is killed immediately.
      const wasDelivered = await tolerating(['RUNTIME_FAILED', ...UNREACHABLE], sending)
      if (wasDelivered === true) onSignal?.(signal, signal !== SIGKILL && wasResumed)
      return wasDelivered === true
    }
    const first = signalNumber(signalName)
    // Nothing would handle the signal in a task that was never started.
    if (first !== SIGKILL && (await send(first)) && graceMs > 0 && files.wasStarted()) {
      using grace = deadline(this.#components.clock, graceMs, `container ${files.id}`)
      if ((await tolerating(['TIMED_OUT'], this.wait(directory, grace))) !== undefined) return
    }
    await send(SIGKILL)
    await this.wait(directory, { signal: this.#closed.signal })
  }

  async release(directory: string): Promise<void> {
    const { bundles, relay } = this.#components
    const watch = this.#watches.get(directory)
    watch?.cancel()
    await watch?.settled
    this.#operations.onRelease(directory)
    await bundles.release(directory, async () => {
      await this.#records.delete(new TaskFiles(directory))
      await relay.drain(directory)
      removeParents(directory)
    })
  }

  async remove(directory: string): Promise<void> {
    if (!existsSync(directory)) return
    await this.stop(directory, KILL)
    await this.release(directory)
    await discardTree(this.#components.bundles.components, directory)
  }

  dispose(): Promise<void> {
    return this.#components.bundles.components.network.dispose()
  }

  close(): void {
    this.#closed.abort()
    for (const watch of this.#watches.values()) watch.cancel()
    this.#records.close()
    this.#components.client.close()
  }

  #watch(files: TaskFiles): TaskWatch {
    const existing = this.#watches.get(files.directory)
    if (existing !== undefined) return existing
    const watch = new TaskWatch(this.#components, files)
    this.#watches.set(files.directory, watch)
    void watch.settled.then(() => this.#watches.delete(files.directory))
    return watch
  }
}

/** containerd's codes would mislead callers: its NOT_FOUND may mean a missing program. */
async function asRuntimeFailure<Result>(files: TaskFiles, call: Promise<Result>): Promise<Result> {
  try {
    return await call
  } catch (error) {
    if (!isSwarmError(error) || hasCode(error, UNREACHABLE)) throw error
    throw new SwarmError('RUNTIME_FAILED', `container ${files.id}: ${errorText(error)}`, {
      cause: error,
    })
  }
}
