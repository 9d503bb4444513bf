/**
 * Tasks as OCI containers: crun or runc under a monitor, without any daemon.
 *
 * ```
 * prepare: root (overlay or copy) · small files · network namespace · config.json · create (waits)
 * start:   `started` mark · runtime start
 * release: network · runtime delete (cgroup) · unmount
 * ```
 * SIGKILL may interrupt any step; `prepare` first removes what an earlier attempt left.
 */
import { existsSync } from 'node:fs'
import { mkdir, rm } from 'node:fs/promises'
import { isAbsolute, join } from 'node:path'
import type { Clock } from '../../base/clock.ts'
import { readTextInRoot } from '../../host/files/rooted-files.ts'
import { SerialQueues } from '../../base/serial-queue.ts'
import { commandLine, CONTAINER_PATH_DEFAULT, mergeEnvironment } from '../shared/command-line.ts'
import { readExitOrLoss, waitForExit } from '../shared/exit-watch.ts'
import { logLimits } from '../output/log-limits.ts'
import { forgetMemoryFiles, writeHidden, writeMemoryFiles } from '../shared/memory-files.ts'
import type {
  CheckResult,
  Executor,
  TaskExit,
  TaskLimits,
  TaskNetworks,
  TaskPlan,
  TaskPresence,
} from '../executor.ts'
import { canReplaceMounts } from '../shared/replace-mount.ts'
import { isAlive, identifyProcess, signalProcess } from '../../host/process-identity.ts'
import type { ProcessIdentity } from '../../host/process-identity.ts'
import { stopTask } from '../shared/stop-process.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { endScope, groupOfScope, scopeOf } from '../shared/task-scope.ts'
import { checkContainer, forgetCheck, writeCheckProcess } from './check-container.ts'
import { ContainerWork } from './oci-operations.ts'
import { writeContainerFiles } from './container-files.ts'
import { resolveDevices } from './devices.ts'
import { initMount } from './init.ts'
import { allLimits } from './standalone-spec.ts'
import { runtimeJson } from './host-limits.ts'
import { forgetAttempt, forgetEnded, isLocal } from '../shared/kept-files.ts'
import type { HostLimits } from './host-limits.ts'
import type { Monitor, MonitorWishes } from './monitor.ts'
import { specMounts, withImageVolumes } from '../shared/mounts.ts'
import type { MountPlace } from '../shared/mounts.ts'
import { makeRoot } from './overlay.ts'
import type { RootMaker } from './overlay.ts'
import type { CgroupFacts } from './resources.ts'
import { containerState, deleteContainer, limitContainer, livingState } from './runtime.ts'
import type { OciRuntime } from './runtime.ts'
import type { SeccompFilter } from './security/seccomp.ts'
import { labelsOf, relabel } from './security/selinux.ts'
import type { SelinuxLabels } from './security/selinux.ts'
import { ociSpec } from './spec.ts'
import type { SpecInputs } from './spec.ts'
import { SubpathMounts } from './subpath-mounts.ts'
import { resolveUser } from '../shared/user.ts'
import type { ContainerUser } from '../shared/user.ts'

/** What the executor is built from; `probe.ts` determines it. */
export interface OciComponents {
  readonly clock: Clock
  readonly runtime: OciRuntime
  readonly monitor: Monitor
  readonly roots: RootMaker
  readonly network: TaskNetworks
  readonly host: HostLimits
  readonly cgroups: CgroupFacts
  readonly seccomp: (capabilities: readonly string[]) => SeccompFilter
  readonly confinement: Confinement
}

/** What the host's security modules add to every container. */
export interface Confinement {
  readonly appArmorProfile?: string | undefined
  readonly labels?: Required<SelinuxLabels> | undefined
}

/** Where things are. */
interface OciOptions {
  readonly volumesDirectory: string
  /** As in `mounts.ts`. */
  readonly apiSocket?: MountPlace['apiSocket']
  /** Why this runtime and monitor were chosen. */
  readonly reason: string
  /** Whether programs cannot gain rights, as by setuid, unless their service says otherwise. */
  readonly noNewPrivileges: boolean
  /** Whether each task has a scope of systemd. */
  readonly hasScopes: boolean
}

/** cgroup under which containers are that have no scope. */
const CGROUP_PARENT = '/skein'

/** Containers under crun or runc. */
export class OciExecutor implements Executor {
  readonly name: string
  readonly isolation = 'container'
  readonly hasNetwork = true
  readonly canReload = canReplaceMounts()
  readonly operations: ContainerWork
  readonly reason: string
  readonly #parts: OciComponents
  readonly #options: OciOptions
  readonly #volumes = new SerialQueues()
  readonly #subpaths: SubpathMounts

  constructor(components: OciComponents, options: OciOptions) {
    this.#parts = components
    this.#options = options
    const { runtime, monitor } = components
    this.name = `${runtime.name}+${monitor.name}${runtime.isNested ? ' without cgroups' : ''}`
    this.reason = options.reason
    this.operations = new ContainerWork(components)
    this.#subpaths = new SubpathMounts(components.roots.mounter, options.volumesDirectory)
  }

  async prepare(plan: TaskPlan, options: { readonly signal: AbortSignal }): Promise<void> {
    const files = new TaskFiles(plan.directory)
    await this.#clear(files)
    options.signal.throwIfAborted()
    await mkdir(files.exitDirectory)
    const labels = this.#labels(plan)
    await makeRoot(this.#parts.roots, { plan, label: labels?.files }, options.signal)
    const [inputs, networkNamespace] = await both(this.#inputs(plan, labels), this.#attach(plan))
    const spec = ociSpec(networkNamespace === undefined ? inputs : { ...inputs, networkNamespace })
    await writeHidden(plan.directory, 'config.json', runtimeJson(spec))
    if (plan.readiness?.type === 'check') {
      await writeCheckProcess(plan.directory, spec, plan.readiness.check)
    }
    options.signal.throwIfAborted()
    const pid = await this.#parts.monitor.create(this.#parts.runtime, files, this.#wishes(plan))
    if (pid !== undefined) await this.#remember(files, pid)
  }

  async start(plan: TaskPlan): Promise<{ readonly pid: number }> {
    const files = new TaskFiles(plan.directory)
    await files.markStarted()
    await this.operations.onStart(plan.directory)
    const pid = await this.#parts.monitor.start(this.#parts.runtime, files, this.#wishes(plan))
    await this.#remember(files, pid)
    return { pid }
  }

  check(
    directory: string,
    options: { readonly timeoutMs: number; readonly signal: AbortSignal },
  ): Promise<CheckResult> {
    return checkContainer(this.#parts, directory, options)
  }

  async limit(directory: string, { resources, kernel }: TaskLimits): Promise<void> {
    const { runtime, cgroups } = this.#parts
    const { devices: _devices, ...limits } = allLimits(resources, kernel, cgroups)
    await limitContainer(runtime, new TaskFiles(directory), limits)
  }

  async inspect(directory: string): Promise<TaskPresence> {
    const files = new TaskFiles(directory)
    const exit = await files.readExit()
    if (exit !== undefined) return { state: 'exited', exit }
    const mark = await files.readProcess()
    if (mark !== undefined && !isAlive(mark)) return this.#lost(files)
    if (mark === undefined && !existsSync(join(directory, 'config.json'))) {
      return files.wasStarted() ? this.#lost(files) : { state: 'absent' }
    }
    if (mark !== undefined) {
      const state = livingState(this.#parts.runtime, files.id)
      if (state !== undefined) return { state, pid: mark.pid }
    }
    const state = await containerState(this.#parts.runtime, files.id)
    if (state === undefined || state.pid <= 0) {
      return mark === undefined && !files.wasStarted() ? { state: 'absent' } : this.#lost(files)
    }
    if (mark === undefined) await this.#remember(files, state.pid)
    return { state: state.status === 'created' ? 'created' : 'running', pid: state.pid }
  }

  wait(directory: string, options: { readonly signal: AbortSignal }): Promise<TaskExit> {
    return waitForExit(new TaskFiles(directory), this.#parts.clock, options.signal)
  }

  async stop(
    directory: string,
    options: { readonly signalName: string; readonly graceMs: number },
  ): Promise<void> {
    const files = new TaskFiles(directory)
    const mark = await files.readProcess()
    if (mark === undefined) return
    // What is held gets no signal.
    if (await this.operations.isFrozen(directory)) await this.operations.freeze(directory, false)
    const send = (signal: number): boolean => signalProcess(mark, signal)
    // No program of the user's runs in a created container yet, so nothing would handle a signal.
    const graceMs = files.wasStarted() ? options.graceMs : 0
    await stopTask(files, this.#parts.clock, { ...options, graceMs, send })
  }

  async release(directory: string): Promise<void> {
    const files = new TaskFiles(directory)
    if (!existsSync(join(directory, 'config.json')) && !existsSync(join(directory, 'rootfs'))) {
      return
    }
    await Promise.all([
      // The namespace of a container of this node alone is not ours.
      isLocal(directory) ? undefined : this.#parts.network.detach(files.id),
      deleteContainer(this.#parts.runtime, files.id),
    ])
    await forgetCheck(this.#parts.runtime, files.id)
    await this.#parts.roots.mounter.unmount(join(directory, 'rootfs'))
    await this.#subpaths.release(files.id)
    await forgetMemoryFiles(directory)
    await forgetEnded(directory)
  }

  async remove(directory: string): Promise<void> {
    if (!existsSync(directory)) return
    await this.stop(directory, { signalName: 'SIGKILL', graceMs: 0 })
    await this.release(directory)
    await rm(directory, { recursive: true, force: true })
  }

  dispose(): Promise<void> {
    return this.#parts.network.dispose()
  }

  /** Undoes a broken attempt, so that `prepare` begins with nothing but the agent's record. */
  async #clear(files: TaskFiles): Promise<void> {
    // Its monitor writes how it ended, which would else be taken for the end of the next one.
    await this.stop(files.directory, { signalName: 'SIGKILL', graceMs: 0 })
    await this.release(files.directory)
    if (this.#options.hasScopes) await endScope(files.id)
    await forgetAttempt(files.directory)
  }

  #wishes(plan: TaskPlan): MonitorWishes {
    const { ContainerSpec: container, LogDriver: driver } = plan.task.spec
    const inputEnd = plan.local?.endsInput === true ? 'first client' : 'never'
    return {
      hasTerminal: container.TTY === true && this.#parts.monitor.name === 'conmon',
      keepsLog: driver?.Name !== 'none',
      logBytesMax: logLimits(driver).conmonFileBytes,
      input: container.OpenStdin === true ? inputEnd : 'none',
      scope: this.#options.hasScopes ? scopeOf(plan) : undefined,
    }
  }

  #labels({ task }: TaskPlan): SelinuxLabels | undefined {
    const { labels } = this.#parts.confinement
    const wishes = task.spec.ContainerSpec.Privileges?.SELinuxContext
    return labels === undefined ? undefined : labelsOf(task.id, labels, wishes)
  }

  async #attach(plan: TaskPlan): Promise<string | undefined> {
    if (plan.namespaces?.network !== undefined) return plan.namespaces.network
    if (plan.networking === undefined) return undefined
    return this.#parts.network.attach(plan.task.id, plan.networking)
  }

  async #inputs(plan: TaskPlan, labels: SelinuxLabels | undefined): Promise<SpecInputs> {
    const container = plan.task.spec.ContainerSpec
    const config = plan.image.config
    const place = {
      volumesDirectory: this.#options.volumesDirectory,
      apiSocket: this.#options.apiSocket,
      queues: this.#volumes,
      taskDirectory: plan.directory,
      root: join(plan.directory, 'rootfs'),
      label: this.#parts.confinement.labels?.files,
    }
    const [user, devices, smallFiles, given, asked] = await Promise.all([
      userOf(plan),
      resolveDevices(plan.local),
      writeContainerFiles(plan),
      writeMemoryFiles(plan.directory, plan.files ?? []),
      specMounts(withImageVolumes(container.Mounts ?? [], config.volumes), place),
    ])
    const mounts = await this.#subpaths.pin(plan.task.id, asked)
    if (labels !== undefined) {
      const sources = [...smallFiles, ...given].map(({ source }) => source)
      await relabel(labels.files, sources)
    }
    const cwd = container.Dir ?? config.workingDirectory
    const taken = new Set([...mounts, ...given].map((mount) => mount.destination))
    const { hasTerminal } = this.#wishes(plan)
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
        ...smallFiles.filter((mount) => !taken.has(mount.destination)),
        ...mounts,
        ...given,
        ...(init === undefined ? [] : [init]),
      ],
      hasTerminal,
      noNewPrivileges: this.#options.noNewPrivileges,
      cgroupsPath: join(
        this.#options.hasScopes ? groupOfScope(plan.task.id) : CGROUP_PARENT,
        plan.task.id,
      ),
      appArmorProfile: this.#parts.confinement.appArmorProfile,
      labels,
      host: this.#parts.host,
      cgroups: this.#parts.cgroups,
      seccomp: this.#parts.seccomp,
    }
  }

  async #remember(files: TaskFiles, pid: number): Promise<ProcessIdentity | undefined> {
    const mark = identifyProcess(pid)
    // Already gone: the monitor has written, or is about to write, its exit code.
    if (mark !== undefined) await files.writeProcess(mark)
    return mark
  }

  async #lost(files: TaskFiles): Promise<TaskPresence> {
    const exit = await readExitOrLoss(files, this.#parts.clock)
    return { state: 'exited', exit: exit ?? { exitCode: undefined, outOfMemory: false } }
  }
}

/**
 * Resolves with both results. When one fails, still waits for the other, so that both can be
 * undone.
 */
async function both<A, B>(first: Promise<A>, second: Promise<B>): Promise<[A, B]> {
  await Promise.allSettled([first, second])
  return [await first, await second]
}

async function userOf(plan: TaskPlan): Promise<ContainerUser> {
  const container = plan.task.spec.ContainerSpec
  const root = join(plan.directory, 'rootfs')
  const [passwd, group] = await Promise.all([
    readTextInRoot(root, '/etc/passwd'),
    readTextInRoot(root, '/etc/group'),
  ])
  const user = container.User ?? plan.image.config.user
  return resolveUser({ user, groups: container.Groups ?? [], passwd, group })
}
