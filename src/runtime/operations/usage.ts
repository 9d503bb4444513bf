/**
 * Measures containers for `docker stats`, metrics and the usage history. Figures come from the
 * container's cgroups or, for controllers that it lacks, from its processes.
 *
 * A scrape measures every container, so whatever only the daemon can change is cached: the init
 * process, the open cgroup files, the limits and whether the container is frozen.
 */
import { withoutUndefined } from '../../base/without-undefined.ts'
import { parseTraffic } from '../../host/host-usage.ts'
import { isAlive, type ProcessIdentity } from '../../host/process-identity.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { findCgroups } from './cgroup.ts'
import { cgroupReader, NS_PER_TICK, type CgroupUsage, type ResourceUsage } from './cgroup-usage.ts'
import { isFrozen } from './freezer.ts'
import { readKernelFile, numberAfter } from './kernel-file.ts'
import { OpenFilePool, OpenFiles } from './open-files.ts'
import type { ContainerUsage } from './process-session.ts'
import { readNamespace } from './processes.ts'
import { notRunningError, runningProcess } from './running-process.ts'

const KIB = 1024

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
      return Object.assign(new Traffic(run), usage, {
        startedMs: run.startedMs,
        isFrozen: run.isFrozen,
      })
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

/** Reads the traffic on first use, because that costs as much as all the cgroups together. */
class Traffic implements Pick<ContainerUsage, 'networks'> {
  readonly #path: string | undefined
  #networks: ContainerUsage['networks'] | undefined

  constructor({ trafficPath }: Run) {
    this.#path = trafficPath
  }

  get networks(): ContainerUsage['networks'] {
    if (this.#networks !== undefined) return this.#networks
    const interfaces = [...parseTraffic(readKernelFile(this.#path))]
    return (this.#networks = Object.fromEntries(interfaces.filter(([name]) => name !== 'lo')))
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

/** Measures a container without cgroups by summing over its processes. Source: proc(5). */
function sumProcessUsage(pids: readonly number[]): ResourceUsage {
  const all = pids.map(readProcessUsage)
  const sum = (key: keyof (typeof all)[number]): number =>
    all.reduce((total, usage) => total + usage[key], 0)
  return {
    cpuNs: sum('userNs') + sum('systemNs'),
    cpuUserNs: sum('userNs'),
    cpuSystemNs: sum('systemNs'),
    memoryBytes: sum('residentBytes'),
    memoryCacheBytes: 0,
    memoryAnonymousBytes: sum('anonymousBytes'),
    memoryFileBytes: sum('residentBytes') - sum('anonymousBytes'),
    processes: pids.length,
    readBytes: sum('readBytes'),
    writtenBytes: sum('writtenBytes'),
  }
}

function readProcessUsage(pid: number) {
  const stat = readKernelFile(`/proc/${pid}/stat`)
  // The list starts at the state field, after the name. `utime` is field 14.
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  const field = (number: number): number => Number(fields[number - 3] ?? 0)
  // `stat` counts memory in pages, whose size varies: it is 16 KiB on a Raspberry Pi 5.
  const status = readKernelFile(`/proc/${pid}/status`)
  const io = readKernelFile(`/proc/${pid}/io`)
  return {
    // Fields 16 and 17 hold the time of exited children, without which the sum would fall.
    userNs: (field(14) + field(16)) * NS_PER_TICK,
    systemNs: (field(15) + field(17)) * NS_PER_TICK,
    residentBytes: (numberAfter(status, 'VmRSS:') ?? 0) * KIB,
    anonymousBytes: (numberAfter(status, 'RssAnon:') ?? 0) * KIB,
    readBytes: numberAfter(io, 'read_bytes:') ?? 0,
    writtenBytes: numberAfter(io, 'write_bytes:') ?? 0,
  }
}
