/**
 * Measures containers for `docker stats`, metrics and the usage history. Figures come from the
 * container's cgroups or, for controllers that it lacks, from its processes.
 *
 * A scrape measures every container, so whatever only the daemon can change is cached: the init
 * process, the open cgroup files, the limits and whether the container is frozen.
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
import { OpenFilePool, OpenFiles } from './open-files.ts'
import type { ContainerUsage, NetworkUsage, TrafficCount } from './process-session.ts'
import { sumProcessUsage } from './process-usage.ts'
import { readNamespace } from './processes.ts'
import { notRunningError, runningProcess } from './running-process.ts'

/** A row of `net/dev` other than `lo`: the name, and the first 4 of each direction's 8 columns. */
const TRAFFIC_ROW =
  /^ *(?!lo:)([^:\s]+): *(\d+) +(\d+) +(\d+) +(\d+)(?: +\d+){4} +(\d+) +(\d+) +(\d+) +(\d+)/gm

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

interface CachedRun {
  readonly described: Promise<Run>
  readonly openFiles: OpenFiles
}

export class UsageMeter {
  readonly #listProcesses: ProcessLister
  /** By task directory. */
  readonly #runs = new Map<string, CachedRun>()
  #pool: OpenFilePool | undefined

  constructor(listProcesses: ProcessLister) {
    this.#listProcesses = listProcesses
  }

  /** @throws FAILED_PRECONDITION if the container is not running */
  async read(directory: string): Promise<ContainerUsage> {
    const { described } = this.#runs.get(directory) ?? this.#remember(directory)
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
    this.#runs.get(directory)?.openFiles.close()
    this.#runs.delete(directory)
  }

  #remember(directory: string): CachedRun {
    const openFiles = new OpenFiles((this.#pool ??= new OpenFilePool()))
    const cached = { openFiles, described: describeRun(new TaskFiles(directory), openFiles) }
    this.#runs.set(directory, cached)
    return cached
  }

  async #complete({ id, init }: Run, counted: CgroupUsage): Promise<ResourceUsage> {
    const summed = sumProcessUsage(await this.#listProcesses(init.pid, id))
    if (!isAlive(init)) throw notRunningError(id)
    return { ...summed, ...withoutUndefined(counted) }
  }
}

async function describeRun(files: TaskFiles, openFiles: OpenFiles): Promise<Run> {
  const { id } = files
  const init = await runningProcess(files)
  const namespace = readNamespace(init.pid, 'net')
  const hasOwnNetwork = namespace !== undefined && namespace !== readNamespace('self', 'net')
  return {
    id,
    init,
    startedMs: await files.startedMs(),
    isFrozen: await isFrozen(init.pid, id),
    readCgroups: cgroupReader(await findCgroups(init.pid, id), openFiles),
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
  for (const row of text.matchAll(TRAFFIC_ROW)) {
    networks[row[1] ?? ''] = { received: trafficAt(row, 2), sent: trafficAt(row, 6) }
  }
  return networks
}

function trafficAt(row: readonly string[], start: number): TrafficCount {
  return {
    bytes: Number(row[start]),
    packets: Number(row[start + 1]),
    errors: Number(row[start + 2]),
    dropped: Number(row[start + 3]),
  }
}
