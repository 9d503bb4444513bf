/** The capabilities of containers that run under an OCI runtime. */
import { writeFile } from 'node:fs/promises'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { preconditionError, type SwarmError } from '../../base/errors.ts'
import { Lazy } from '../../base/lazy.ts'
import type {
  ContainerUsage,
  ExecProcess,
  ExecProcessRequest,
  ProcessSession,
  TerminalSize,
} from '../operations/process-session.ts'
import type {
  AttachCapability,
  CheckOptions,
  CopyCapability,
  ExecCapability,
  PauseCapability,
  StatsCapability,
  UpdateCapability,
} from '../capabilities.ts'
import type { CheckResult, TaskLimits } from '../executor.ts'
import type { TaskLogs } from '../output/task-logs.ts'
import { isAlive } from '../../host/process-identity.ts'
import { TaskFiles, readPidFile } from '../shared/task-files.ts'
import { openAttachSocket } from '../operations/attach-socket.ts'
import { PendingAttachments } from '../operations/pending-attachments.ts'
import { ProcessFinder } from '../operations/processes.ts'
import { runningProcess } from '../operations/running-process.ts'
import { UsageMeter } from '../operations/usage.ts'
import type { CgroupInfo } from './cgroup-info.ts'
import { checkContainer } from './check-container.ts'
import { readProcessSection, runInContainer, type ExecComponents } from './oci-exec.ts'
import { dropsSlowClients, keepClientsAttached } from './old-conmon.ts'
import { runTool } from '../../host/run-command.ts'
import { findCgroups } from '../operations/cgroup.ts'
import { cgroupResources } from './resources.ts'
import { runtimeCommand, type OciRuntime } from './runtime.ts'

interface OperationsComponents extends ExecComponents {
  readonly cgroups: CgroupInfo
  readonly logs: TaskLogs
  /** Whether the monitor runs a relay of the output instead of the container. */
  readonly isRelayed?: boolean
}

export class OciOperations
  implements
    ExecCapability,
    AttachCapability,
    PauseCapability,
    StatsCapability,
    CopyCapability,
    UpdateCapability
{
  readonly #finder = new ProcessFinder()
  readonly meter = new UsageMeter((pid, id) => this.#finder.inContainer(pid, id))
  readonly #components: OperationsComponents
  readonly #pendingAttachments = new PendingAttachments()
  readonly #dropsSlowClients = new Lazy(dropsSlowClients)

  constructor(components: OperationsComponents) {
    this.#components = components
  }

  async exec(directory: string, request: ExecProcessRequest): Promise<ExecProcess> {
    const files = new TaskFiles(directory)
    const { pid } = await runningProcess(files)
    if (await this.#components.access.isFrozen(files, pid)) throw pausedError(files.id)
    return runInContainer(this.#components, { files, pid }, request)
  }

  check(directory: string, options: CheckOptions): Promise<CheckResult> {
    return checkContainer(this.#components, directory, options)
  }

  async attach(directory: string): Promise<ProcessSession> {
    const files = new TaskFiles(directory)
    await runningProcess(files)
    return this.#attach(files)
  }

  attachAtStart(directory: string, signal: AbortSignal): Promise<ProcessSession> {
    return this.#pendingAttachments.waitForStart(directory, signal)
  }

  /**
   * Attaches the clients that are waiting in `attachAtStart`. Must be called after the container is
   * created and just before its process starts.
   */
  async onStart(directory: string): Promise<void> {
    this.meter.forget(directory)
    await this.#pendingAttachments.attachAll(directory, () =>
      this.#attach(new TaskFiles(directory)),
    )
  }

  async resize(directory: string, size: TerminalSize): Promise<void> {
    const files = new TaskFiles(directory)
    const { pid } = await runningProcess(files)
    if ((await readProcessSection(files))['terminal'] !== true) return
    await this.#components.access.resize(files, pid, size)
  }

  async updateLimits(directory: string, limits: TaskLimits): Promise<void> {
    try {
      await updateContainerLimits(this.#components, new TaskFiles(directory), limits)
    } finally {
      this.meter.forget(directory)
    }
  }

  async setFrozen(directory: string, frozen: boolean): Promise<void> {
    const files = new TaskFiles(directory)
    const { pid } = await runningProcess(files)
    try {
      await this.#components.access.setFrozen(files, pid, frozen)
    } finally {
      this.meter.forget(directory)
    }
  }

  async howToThaw(directory: string): ReturnType<PauseCapability['howToThaw']> {
    const files = new TaskFiles(directory)
    return this.#components.access.howToThaw(files, (await runningProcess(files)).pid)
  }

  async isFrozen(directory: string): Promise<boolean> {
    const files = new TaskFiles(directory)
    const identity = await files.readProcess()
    // With cgroup v2, a cgroup stays frozen after its processes have been killed.
    if (identity === undefined || !isAlive(identity)) return false
    return this.#components.access.isFrozen(files, identity.pid)
  }

  async processes(directory: string): Promise<readonly number[]> {
    const files = new TaskFiles(directory)
    return this.#finder.inContainer((await runningProcess(files)).pid, files.id)
  }

  usage(directory: string): Promise<ContainerUsage> {
    return this.meter.read(directory)
  }

  async root(directory: string, { withMounts }: { readonly withMounts: boolean }): Promise<string> {
    const rootfs = join(directory, 'rootfs')
    const files = new TaskFiles(directory)
    if (withMounts && (await files.readExit()) === undefined) {
      const created = files.wasStarted() ? await runningProcess(files) : await files.readProcess()
      if (created !== undefined && isAlive(created)) {
        return this.#components.access.root(files, created.pid)
      }
    }
    if (existsSync(rootfs)) return rootfs
    const reason = 'it has exited and its files have been removed'
    throw preconditionError(`container ${files.id}: ${reason}`)
  }

  async #attach(files: TaskFiles): Promise<ProcessSession> {
    const path = join(files.directory, 'attach')
    if (!existsSync(path)) return this.#components.logs.follow(files.directory)
    const hasTerminal = (await readProcessSection(files))['terminal'] === true
    const identity = await files.readProcess()
    const hasExited = (): boolean => identity === undefined || !isAlive(identity)
    const { clock, isRelayed = false } = this.#components
    const conmonPid = (await this.#dropsSlowClients.get())
      ? await readPidFile(files.monitorPid)
      : undefined
    const session = await openAttachSocket(clock, path, { hasTerminal, hasExited, isRelayed })
    try {
      if (conmonPid !== undefined) await keepClientsAttached(clock, conmonPid)
    } catch (error) {
      session.hangUp()
      throw error
    }
    return session
  }
}

export function pausedError(id: string): SwarmError {
  return preconditionError(`Container ${id} is paused, unpause the container before exec`)
}

/**
 * Changes the limits of a running container.
 * @throws RUNTIME_FAILED
 */
async function updateContainerLimits(
  { runtime, cgroups }: { readonly runtime: OciRuntime; readonly cgroups: CgroupInfo },
  files: TaskFiles,
  limits: TaskLimits,
): Promise<void> {
  const resources = cgroupResources(limits, cgroups)
  if ((limits.resources?.Limits?.Pids ?? 0) < 0 && cgroups.limits.has('pids')) {
    // runc would restore a limit that was removed behind its back, and crun 1.8 cannot remove one.
    if (runtime.name === 'runc') resources.pids = { limit: -1 }
    else await removePidsLimit(files)
  }
  const path = join(files.directory, 'limits.json')
  await writeFile(path, JSON.stringify(resources))
  await runTool(runtimeCommand(runtime, 'update', '--resources', path, files.id))
}

async function removePidsLimit(files: TaskFiles): Promise<void> {
  const groups = await findCgroups((await runningProcess(files)).pid, files.id)
  const directory = groups.get('pids') ?? groups.get('unified')
  if (directory !== undefined) await writeFile(join(directory, 'pids.max'), 'max')
}
