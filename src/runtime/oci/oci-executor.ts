/**
 * Runs tasks as OCI containers, using crun or runc under a monitor and no container daemon.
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
import { mkdir, rm } from 'node:fs/promises'
import { isAbsolute, join } from 'node:path'
import type { Clock } from '../../base/clock.ts'
import { readTextInRoot } from '../../host/files/rooted-files.ts'
import { SerialQueues } from '../../base/serial-queue.ts'
import { commandLine, CONTAINER_PATH_DEFAULT, mergeEnvironment } from '../shared/command-line.ts'
import { readExitIfDead, waitForExit } from '../shared/exit-watch.ts'
import { logLimits } from '../output/log-limits.ts'
import { removeMemoryFiles, writeSensitiveFile, writeMemoryFiles } from '../shared/memory-files.ts'
import type {
  CheckResult,
  Executor,
  TaskExit,
  TaskLimits,
  TaskNetworks,
  TaskPlan,
  TaskSecurity,
  ProcessState,
  WaitOptions,
} from '../executor.ts'
import { canReplaceMounts } from '../shared/replace-mount.ts'
import { isAlive, identifyProcess, signalProcess } from '../../host/process-identity.ts'
import type { ProcessIdentity } from '../../host/process-identity.ts'
import { stopTask } from '../shared/stop-process.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { stopScope, buildTaskScope, isSlice } from '../shared/task-scope.ts'
import { containerCgroup, recordParents, removeParents } from './cgroup-parent.ts'
import { checkContainer, removeCheckFile, writeCheckProcess } from './check-container.ts'
import { OciOperations } from './oci-operations.ts'
import { writeContainerFiles } from './container-files.ts'
import { resolveDevices } from './devices.ts'
import { initMount } from './init.ts'
import { runtimeJson } from './host-limits.ts'
import { cleanUpAttempt, cleanUpAfterExit, isStandaloneDirectory } from '../shared/task-cleanup.ts'
import type { HostLimits } from './host-limits.ts'
import type { Monitor, MonitorOptions } from './monitor.ts'
import { resolveSpecMounts, withImageVolumes } from '../shared/mounts.ts'
import type { MountContext } from '../shared/mounts.ts'
import { isSharedBind } from '../shared/propagation.ts'
import { createRoot } from './overlay.ts'
import type { RootComponents } from './overlay.ts'
import type { CgroupInfo } from './cgroup-info.ts'
import { containerState, deleteContainer, liveState } from './runtime.ts'
import type { OciRuntime } from './runtime.ts'
import { CompiledFilters } from './security/compiled-filters.ts'
import type { SeccompFilter } from './security/seccomp.ts'
import { containerLabels, relabel } from './security/selinux.ts'
import type { SelinuxLabels } from './security/selinux.ts'
import { appArmorProfileOf, buildOciSpec, restrictedPathsOf } from './spec.ts'
import type { SpecInputs } from './spec.ts'
import { SubpathMounts } from './subpath-mounts.ts'
import { updateContainerLimits } from './update-limits.ts'
import { resolveUser } from '../shared/user.ts'
import type { ContainerUser } from '../shared/user.ts'

/** The executor's dependencies, as detected by `probe.ts`. */
export interface OciComponents {
  readonly clock: Clock
  readonly runtime: OciRuntime
  readonly monitor: Monitor
  readonly roots: RootComponents
  readonly network: TaskNetworks
  readonly host: HostLimits
  readonly cgroups: CgroupInfo
  readonly seccomp: (capabilities: readonly string[]) => SeccompFilter
  readonly confinement: Confinement
}

/** The AppArmor profile and SELinux labels that apply to every container. */
export interface Confinement {
  readonly appArmorProfile?: string | undefined
  readonly labels?: Required<SelinuxLabels> | undefined
}

interface OciOptions {
  readonly volumesDirectory: string
  /** This node's API socket; see `shared/mounts.ts`. */
  readonly apiSocket?: MountContext['apiSocket']
  /** Why this runtime and monitor were chosen. */
  readonly reason: string
  /** Default for `NoNewPrivileges`, which stops programs from gaining privileges through setuid. */
  readonly noNewPrivileges: boolean
  /** Whether each task runs in its own systemd scope. */
  readonly hasScopes: boolean
}

export class OciExecutor implements Executor {
  readonly name: string
  readonly isolation = 'container'
  readonly hasNetwork = true
  readonly canReload = canReplaceMounts()
  readonly supportsLeases: boolean
  readonly enforcedLimits: Executor['enforcedLimits']
  readonly operations: OciOperations
  readonly reason: string
  readonly #components: OciComponents
  readonly #options: OciOptions
  readonly #volumes = new SerialQueues()
  readonly #subpaths: SubpathMounts
  readonly #filters: CompiledFilters

  constructor(components: OciComponents, options: OciOptions) {
    this.#components = components
    this.#options = options
    const { runtime, monitor } = components
    this.name = `${runtime.name}+${monitor.name}${runtime.isNested ? ' without cgroups' : ''}`
    this.reason = options.reason
    this.supportsLeases = monitor.name === 'conmon'
    this.enforcedLimits = runtime.isNested ? undefined : components.cgroups.limits
    this.operations = new OciOperations(components)
    this.#subpaths = new SubpathMounts(components.roots.mounter, options.volumesDirectory)
    this.#filters = new CompiledFilters(runtime)
  }

  async prepare(plan: TaskPlan, options: { readonly signal: AbortSignal }): Promise<void> {
    const files = new TaskFiles(plan.directory)
    await this.#resetAttempt(files, plan)
    options.signal.throwIfAborted()
    await mkdir(files.exitDirectory)
    const labels = this.#labels(plan)
    await createRoot(this.#components.roots, { plan, label: labels?.files }, options.signal)
    const [inputs, networkNamespace] = await awaitBoth(
      this.#buildSpecInputs(plan, labels),
      this.#attach(plan),
    )
    const spec = this.#filters.annotate(
      buildOciSpec(networkNamespace === undefined ? inputs : { ...inputs, networkNamespace }),
    )
    await writeSensitiveFile(plan.directory, 'config.json', runtimeJson(spec))
    if (plan.readiness?.type === 'check') {
      await writeCheckProcess(plan.directory, spec, plan.readiness.check)
    }
    options.signal.throwIfAborted()
    if (this.#ownsCgroupParent(plan)) recordParents(plan.directory, inputs.cgroupsPath)
    const pid = await this.#components.monitor.create(
      this.#components.runtime,
      files,
      this.#monitorOptions(plan),
    )
    if (pid === undefined) return
    await this.#recordProcess(files, pid)
    await this.#filters.remember(spec, files.id)
  }

  async start(plan: TaskPlan): Promise<{ readonly pid: number }> {
    const files = new TaskFiles(plan.directory)
    await files.markStarted()
    await this.operations.onStart(plan.directory)
    const pid = await this.#components.monitor.start(
      this.#components.runtime,
      files,
      this.#monitorOptions(plan),
    )
    // conmon's containers were recorded when they were created, and replacing a file is slow.
    if ((await files.readProcess())?.pid !== pid) await this.#recordProcess(files, pid)
    return { pid }
  }

  check(
    directory: string,
    options: { readonly timeoutMs: number; readonly signal: AbortSignal },
  ): Promise<CheckResult> {
    return checkContainer(this.#components, directory, options)
  }

  async updateLimits(directory: string, limits: TaskLimits): Promise<void> {
    try {
      await updateContainerLimits(this.#components, new TaskFiles(directory), limits)
    } finally {
      this.operations.meter.forget(directory)
    }
  }

  securityOf(plan: Pick<TaskPlan, 'task' | 'local'>): TaskSecurity {
    const { confinement, host } = this.#components
    return {
      appArmorProfile: appArmorProfileOf(plan, confinement.appArmorProfile),
      labels: this.#labels(plan),
      ...restrictedPathsOf(plan, host),
    }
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

  async stop(directory: string, options: Parameters<Executor['stop']>[1]): Promise<void> {
    const files = new TaskFiles(directory)
    const identity = await files.readProcess()
    if (identity === undefined) return
    // A frozen process cannot receive signals.
    const wasResumed = await this.operations.isFrozen(directory)
    if (wasResumed) await this.operations.setFrozen(directory, false)
    const send = (signal: number): boolean => signalProcess(identity, signal)
    // A container that was created but never started is not running the user's program, so nothing
    // would handle the signal. Skip the grace period.
    const graceMs = files.wasStarted() ? options.graceMs : 0
    await stopTask(files, this.#components.clock, { ...options, graceMs, send, wasResumed })
  }

  async release(directory: string): Promise<void> {
    this.operations.meter.forget(directory)
    const files = new TaskFiles(directory)
    if (!existsSync(join(directory, 'config.json')) && !existsSync(join(directory, 'rootfs'))) {
      return
    }
    await Promise.all([
      // A standalone container's network namespace is managed elsewhere.
      isStandaloneDirectory(directory) ? undefined : this.#components.network.detach(files.id),
      deleteContainer(this.#components.runtime, files.id),
    ])
    removeParents(directory)
    await removeCheckFile(this.#components.runtime, files.id)
    await this.#components.roots.mounter.unmount(join(directory, 'rootfs'))
    await this.#subpaths.release(files.id)
    await removeMemoryFiles(directory)
    await cleanUpAfterExit(directory)
  }

  async remove(directory: string): Promise<void> {
    if (!existsSync(directory)) return
    await this.stop(directory, { signalName: 'SIGKILL', graceMs: 0 })
    await this.release(directory)
    await rm(directory, { recursive: true, force: true })
  }

  dispose(): Promise<void> {
    return this.#components.network.dispose()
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

  /** Whether the container has a custom parent cgroup that systemd does not manage. */
  #ownsCgroupParent({ local }: TaskPlan): boolean {
    const parent = local?.cgroupParent
    return parent !== undefined && !(this.#options.hasScopes && isSlice(parent))
  }

  #monitorOptions(plan: TaskPlan): MonitorOptions {
    const { ContainerSpec: container, LogDriver: driver } = plan.task.spec
    // A terminal stays open after a client has detached, so that the next one can type.
    const endsInput = plan.local?.endsInput === true && container.TTY !== true
    const closeStdinWhen = endsInput ? 'first client' : 'never'
    return {
      hasTerminal: container.TTY === true && this.#components.monitor.name === 'conmon',
      keepsLog: driver?.Name !== 'none',
      logBytesMax: logLimits(driver).conmonFileBytes,
      input: container.OpenStdin === true ? closeStdinWhen : 'none',
      hasSharedBinds: (container.Mounts ?? []).some(isSharedBind),
      scope: this.#options.hasScopes ? buildTaskScope(plan) : undefined,
    }
  }

  #labels({ task }: Pick<TaskPlan, 'task'>): SelinuxLabels | undefined {
    const { labels } = this.#components.confinement
    const context = task.spec.ContainerSpec.Privileges?.SELinuxContext
    return labels === undefined ? undefined : containerLabels(task.id, labels, context)
  }

  async #attach(plan: TaskPlan): Promise<string | undefined> {
    if (plan.namespaces?.network !== undefined) return plan.namespaces.network
    if (plan.networking === undefined) return undefined
    return this.#components.network.attach(plan.task.id, plan.networking)
  }

  async #buildSpecInputs(plan: TaskPlan, labels: SelinuxLabels | undefined): Promise<SpecInputs> {
    const container = plan.task.spec.ContainerSpec
    const config = plan.image.config
    const mountContext = {
      volumesDirectory: this.#options.volumesDirectory,
      apiSocket: this.#options.apiSocket,
      queues: this.#volumes,
      taskDirectory: plan.directory,
      root: join(plan.directory, 'rootfs'),
      label: this.#components.confinement.labels?.files,
    }
    const [user, devices, etcFiles, injected, requested] = await Promise.all([
      lookUpUser(plan),
      resolveDevices(plan.local),
      writeContainerFiles(plan),
      writeMemoryFiles(plan.directory, plan.files ?? []),
      resolveSpecMounts(withImageVolumes(container.Mounts ?? [], config.volumes), mountContext),
    ])
    const mounts = await this.#subpaths.pin(plan.task.id, requested)
    if (labels !== undefined) {
      const sources = [...etcFiles, ...injected].map(({ source }) => source)
      await relabel(labels.files, sources)
    }
    const cwd = container.Dir ?? config.workingDirectory
    const usedDestinations = new Set([...mounts, ...injected].map((mount) => mount.destination))
    const { hasTerminal } = this.#monitorOptions(plan)
    const init = container.Init === true ? initMount() : undefined
    const command = commandLine(config, container)
    return {
      plan,
      argv: init === undefined ? command : [init.destination, '--', ...command],
      env: mergeEnvironment(
        [`PATH=${CONTAINER_PATH_DEFAULT}`, `HOSTNAME=${plan.hostname}`, `HOME=${user.home}`],
        hasTerminal ? ['TERM=xterm'] : [],
        config.env,
        plan.env,
      ),
      cwd: isAbsolute(cwd) ? cwd : `/${cwd}`,
      user,
      devices,
      rootPath: 'rootfs',
      mounts: [
        ...etcFiles.filter((mount) => !usedDestinations.has(mount.destination)),
        ...mounts,
        ...injected,
        ...(init === undefined ? [] : [init]),
      ],
      hasTerminal,
      noNewPrivileges: this.#options.noNewPrivileges,
      cgroupsPath: containerCgroup(plan, this.#options.hasScopes),
      appArmorProfile: this.#components.confinement.appArmorProfile,
      labels,
      host: this.#components.host,
      cgroups: this.#components.cgroups,
      seccomp: this.#components.seccomp,
    }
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

/**
 * Resolves with both results. If one fails, still waits for the other so that both can be undone.
 */
async function awaitBoth<A, B>(first: Promise<A>, second: Promise<B>): Promise<[A, B]> {
  await Promise.allSettled([first, second])
  return [await first, await second]
}

async function lookUpUser(plan: TaskPlan): Promise<ContainerUser> {
  const container = plan.task.spec.ContainerSpec
  const root = join(plan.directory, 'rootfs')
  const [passwd, group] = await Promise.all([
    readTextInRoot(root, '/etc/passwd'),
    readTextInRoot(root, '/etc/group'),
  ])
  const user = container.User ?? plan.image.config.user
  return resolveUser({ user, groups: container.Groups ?? [], passwd, group })
}
