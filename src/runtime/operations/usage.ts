/**
 * Measures containers for `docker stats`, metrics and the usage history. Figures come from the
 * container's cgroups or, for controllers that it lacks, from its processes.
 *
 * A scrape measures every container, so whatever only the daemon can change is cached: the init
 * process, the cgroup paths, the limits and whether the container is frozen. No file stays open.
 */
import { withoutUndefined } from '../../base/without-undefined.ts'
import { isAlive } from '../../host/process-identity.ts'
import type { ProcessIdentity } from '../../host/process-identity.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { findCgroups } from './cgroup.ts'
import { cgroupReader } from './cgroup-usage.ts'
import type { CgroupUsage, ResourceUsage } from './cgroup-usage.ts'
import { isFrozen } from './freezer.ts'
import { readKernelFile } from './kernel-file.ts'
import type { ContainerUsage, NetworkUsage, TrafficCount } from './process-session.ts'
import { sumProcessUsage } from './process-usage.ts'
import { readNamespace } from './processes.ts'
import { notRunningError, runningProcess } from './running-process.ts'

type ProcessLister = (initPid: number, id: string) => Promise<readonly number[]>

/** One run of a container. */
interface Run {
  readonly id: string
  readonly init: ProcessIdentity
  readonly startedMs: number | undefined
  readonly isFrozen: boolean
  readonly readCgroups: () => CgroupUsage
  /** Undefined if the container uses the host's network. */
  readonly trafficPath: string | undefined
}

export class UsageMeter {
  readonly #listProcesses: ProcessLister
  /** By task directory. */
  readonly #runs = new Map<string, Promise<Run>>()

  constructor(listProcesses: ProcessLister) {
    this.#listProcesses = listProcesses
  }

  /** @throws FAILED_PRECONDITION if the container is not running */
  async read(directory: string): Promise<ContainerUsage> {
    const described = this.#runs.get(directory) ?? describeRun(new TaskFiles(directory))
    this.#runs.set(directory, described)
    try {
      const run = await described
      const counted = run.readCgroups()
      const usage = isComplete(counted) ? counted : await this.#complete(run, counted)
      const networks = readTraffic(run)
      return Object.assign(usage, { networks, startedMs: run.startedMs, isFrozen: run.isFrozen })
    } catch (error) {
      this.forget(directory)
      throw error
    }
  }

  /** Must be called when a container starts, is released, or has any cached property changed. */
  forget(directory: string): void {
    this.#runs.delete(directory)
  }

  async #complete({ id, init }: Run, counted: CgroupUsage): Promise<ResourceUsage> {
    const summed = sumProcessUsage(await this.#listProcesses(init.pid, id))
    if (!isAlive(init)) throw notRunningError(id)
    return { ...summed, ...withoutUndefined(counted) }
  }
}

async function describeRun(files: TaskFiles): Promise<Run> {
  const { id } = files
  const init = await runningProcess(files)
  const namespace = readNamespace(init.pid, 'net')
  const hasOwnNetwork = namespace !== undefined && namespace !== readNamespace('self', 'net')
  return {
    id,
    init,
    startedMs: await files.startedMs(),
    isFrozen: await isFrozen(init.pid, id),
    readCgroups: cgroupReader(await findCgroups(init.pid, id)),
    trafficPath: hasOwnNetwork ? `/proc/${init.pid}/net/dev` : undefined,
  }
}

/**
 * Whether the cgroups have every figure and still hold a process. That also shows that the
 * container is running, which saves reading its init process's status.
 */
function isComplete(usage: CgroupUsage): usage is CgroupUsage & ResourceUsage {
  const { cpuNs, cpuUserNs, memoryBytes, memoryCacheBytes, readBytes, processes = 0 } = usage
  const figures = [cpuNs, cpuUserNs, memoryBytes, memoryCacheBytes, readBytes]
  return processes > 0 && !figures.includes(undefined)
}

function readTraffic({ id, init, trafficPath }: Run): Readonly<Record<string, NetworkUsage>> {
  if (trafficPath === undefined) return {}
  const text = readKernelFile(trafficPath)
  if (text === '' && !isAlive(init)) throw notRunningError(id)
  const networks: Record<string, NetworkUsage> = {}
  for (const [, name = '', columns = ''] of text.matchAll(/^ *(?!lo:)([^:\s]+): *(.*)$/gm)) {
    const numbers = columns.split(/ +/)
    networks[name] = { received: trafficAt(numbers, 0), sent: trafficAt(numbers, 8) }
  }
  return networks
}

function trafficAt(numbers: readonly string[], start: number): TrafficCount {
  const column = (offset: number): number => Number(numbers[start + offset] ?? 0)
  return { bytes: column(0), packets: column(1), errors: column(2), dropped: column(3) }
}
