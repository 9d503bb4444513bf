/** One run of a container, as the memory guard sees it. */
import { readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { hasErrno } from '../../base/errors.ts'
import { identifyProcess } from '../../host/process-identity.ts'
import { isUnreadable, readKernelFile, toNumber } from '../../runtime/operations/kernel-file.ts'
import type { NodeContainer } from '../interfaces.ts'
import { readCgroupMemory, type CgroupMemory } from './cgroup-memory.ts'
import { Growth } from './growth.ts'

/** The highest OOM score adjustment, which makes the kernel kill even a small process first. */
const SCORE_MAX = 1000

export class WatchedContainer {
  container: NodeContainer
  memory: CgroupMemory
  readonly cgroup: string
  readonly growth: Growth
  /**
   * The monotonic time of the last kill for which the container's own limit is not to blame. It
   * lags by one measurement, so that the memory of the killed process has been freed.
   */
  killedAtMs = -Infinity
  evictedAtMs = -Infinity
  readonly #proc: string
  #isPreferred: boolean
  #hasNewKill = false

  constructor(container: NodeContainer, cgroup: string, proc: string) {
    this.container = container
    this.cgroup = cgroup
    this.#proc = proc
    this.memory = readCgroupMemory(cgroup)
    const pid = runningPid(container) ?? 0
    // The history of an adopted container is unknown.
    this.growth = new Growth(startTicks(pid) < startTicks(process.pid) ? undefined : 0)
    // An earlier daemon may have been killed before it could restore the scores.
    this.#isPreferred = this.#readScore(pid) === SCORE_MAX && this.#score !== SCORE_MAX
  }

  get reservedBytes(): number {
    return this.container.task.spec.Resources?.Reservations?.MemoryBytes ?? 0
  }

  get sizeBytes(): number {
    return this.memory.usedBytes + this.memory.swapBytes
  }

  get excessBytes(): number {
    return Math.max(0, this.sizeBytes - this.reservedBytes)
  }

  /** A user who protects a container from the OOM killer also protects it from the guard. */
  get mayBeStopped(): boolean {
    const { disablesOomKiller = false } = this.container.local?.local.limits ?? {}
    return this.excessBytes > 0 && this.#score >= 0 && !disablesOomKiller
  }

  /** The adjustment with which the container was started. */
  get #score(): number {
    const { OomScoreAdj: chosen } = this.container.task.spec.ContainerSpec
    return chosen ?? Math.max(0, this.#readScore(process.pid) ?? 0)
  }

  measure(nowMs: number): void {
    const previous = this.memory
    this.memory = readCgroupMemory(this.cgroup)
    const { usedBytes, limitBytes, oomKills, ownOoms } = this.memory
    const isAtOwnLimit =
      ownOoms > previous.ownOoms || Math.max(usedBytes, previous.usedBytes) > limitBytes * 0.8
    if (this.#hasNewKill) this.killedAtMs = nowMs
    this.#hasNewKill = oomKills > previous.oomKills && !isAtOwnLimit
  }

  /** Makes the container the OOM killer's first choice, or ends that. New processes inherit it. */
  setPreferred(isPreferred: boolean): void {
    if (!isPreferred && !this.#isPreferred) return
    this.#isPreferred = isPreferred
    for (const pid of listProcesses(this.cgroup)) {
      if ((this.#readScore(pid) === SCORE_MAX) === isPreferred) continue
      try {
        writeFileSync(this.#scorePath(pid), String(isPreferred ? SCORE_MAX : this.#score))
      } catch (error) {
        if (!hasErrno(error, 'ENOENT', 'ESRCH')) throw error
      }
    }
  }

  #readScore(pid: number): number | undefined {
    return toNumber(readKernelFile(this.#scorePath(pid)))
  }

  #scorePath(pid: number): string {
    return join(this.#proc, String(pid), 'oom_score_adj')
  }
}

export function runningPid({ task: { status } }: NodeContainer): number | undefined {
  const isRunning = status.state === 'starting' || status.state === 'running'
  return (isRunning && status.container?.pid) || undefined
}

function startTicks(pid: number): number {
  return Number(identifyProcess(pid)?.startTime ?? Infinity)
}

/** Includes the processes of nested cgroups. */
function listProcesses(cgroup: string): number[] {
  try {
    return readdirSync(cgroup, { withFileTypes: true }).flatMap((entry) => {
      const path = join(cgroup, entry.name)
      if (entry.isDirectory()) return listProcesses(path)
      if (entry.name !== 'cgroup.procs') return []
      return readKernelFile(path).split('\n').map(Number).filter(Boolean)
    })
  } catch (error) {
    if (isUnreadable(error)) return []
    throw error
  }
}
