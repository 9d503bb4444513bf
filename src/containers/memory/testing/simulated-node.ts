/** A memory guard whose cgroups and /proc are ordinary files, which the test fills. */
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { silentLogger } from '../../../base/log.ts'
import { sum } from '../../../base/numbers.ts'
import { ManualClock } from '../../../control/testing/manual-clock.ts'
import type { Task } from '../../../store/tables/tasks.ts'
import { taskDraft, taskSpec } from '../../../store/testing/fixtures.ts'
import type { NodeContainer } from '../../interfaces.ts'
import { MemoryGuard } from '../memory-guard.ts'
import { MIB } from '../reserve.ts'

const SYSTEM_MIB = 150
/** Above the highest PID, so the containers never look older than the guard. */
const FIRST_PID = 5_000_000

/** Sizes are in MiB. */
interface Usage {
  used: number
  cache: number
  faults: number
  kills: number
  /** The number of times that it ran out of memory at its own limit. */
  ownOoms?: number
}

interface Workload extends Usage {
  readonly pid: number
  readonly container: NodeContainer
}

export class SimulatedNode implements AsyncDisposable {
  readonly clock = new ManualClock()
  readonly evicted: string[] = []
  /** The memory of another daemon's containers, in the same parent cgroup. */
  foreignMib = 0
  totalMib = 1000
  freeSwapMib = 0
  passes = 0
  guard: MemoryGuard
  readonly #root = mkdtempSync(join(tmpdir(), 'skein-memory-'))
  readonly #workloads = new Map<string, Workload>()
  readonly #isV1: boolean

  constructor(version: 1 | 2) {
    this.#isV1 = version === 1
    this.limitMib = Infinity
    this.guard = this.openGuard()
  }

  openGuard(): MemoryGuard {
    const list = (): NodeContainer[] => {
      this.passes += 1
      return [...this.#workloads.values()].map(({ container }) => container)
    }
    const components = {
      clock: this.clock,
      log: silentLogger,
      containers: { list },
      limitations: { set: (_: string, failure: unknown) => assertUndefined(failure) },
      findCgroup: (_: number, id: string) => Promise.resolve(join(this.#root, 'skein', id)),
      evictions: { evict: async ({ id }: NodeContainer) => void this.evicted.push(id) },
    }
    return new MemoryGuard(components, { root: this.#root, proc: join(this.#root, 'proc') })
  }

  get #limitFile(): string {
    return this.#isV1 ? 'skein/memory.limit_in_bytes' : 'skein/memory.max'
  }

  get limitMib(): number {
    const bytes = Number(readFileSync(join(this.#root, this.#limitFile), 'utf8'))
    return bytes > 0 ? bytes / MIB : Infinity
  }

  set limitMib(mib: number) {
    this.#write(this.#limitFile, mib === Infinity ? 'max' : mib * MIB)
  }

  async start(id: string, used: number, { reservedMib = 0, score = 0 } = {}): Promise<Usage> {
    const pid = FIRST_PID + this.#workloads.size
    const spec = taskSpec({
      ContainerSpec: { Image: 'app', OomScoreAdj: score },
      Resources: { Reservations: { MemoryBytes: reservedMib * MIB } },
    })
    const draft = taskDraft(id, { spec })
    const status = { ...draft.status, state: 'running', container: { id, pid } }
    const container = { id, name: id, task: { ...draft, status } as Task }
    const workload = { pid, container, used, cache: 0, faults: 0, kills: 0 }
    this.#workloads.set(id, workload)
    this.#write(`skein/${id}/cgroup.procs`, `${pid}\n`)
    this.#write(`proc/${pid}/oom_score_adj`, score)
    this.#publish()
    this.guard.onContainerStart()
    await this.run(1)
    return workload
  }

  stop(id: string): void {
    this.#workloads.delete(id)
  }

  /** The containers whose processes the kernel would kill first. */
  preferred(): string[] {
    return [...this.#workloads]
      .filter(([, { pid }]) => {
        return readFileSync(join(this.#root, `proc/${pid}/oom_score_adj`), 'utf8') === '1000'
      })
      .map(([id]) => id)
  }

  /** Calls `step` at the start of each second. */
  async run(seconds: number, step?: () => unknown): Promise<void> {
    for (let quarter = 0; quarter < seconds * 4; quarter++) {
      await this.guard.settled()
      if (quarter % 4 === 0) step?.()
      if (quarter === 0 || (quarter % 4 === 0 && step !== undefined)) this.#publish()
      await this.clock.advance(250)
    }
    await this.guard.settled()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.guard[Symbol.asyncDispose]()
    rmSync(this.#root, { recursive: true })
  }

  #publish(): void {
    const all = [...this.#workloads.values()]
    const used = sum(all.map((each) => each.used)) + this.foreignMib
    const cache = sum(all.map((each) => each.cache))
    const faults = sum(all.map((each) => each.faults))
    this.#writeCgroup('skein', { used, cache, faults, kills: 0 })
    for (const [id, usage] of this.#workloads) this.#writeCgroup(`skein/${id}`, usage)
    const available = this.totalMib - SYSTEM_MIB - used
    const sizes = { MemTotal: this.totalMib, MemAvailable: available, SwapFree: this.freeSwapMib }
    const lines = Object.entries(sizes).map(([key, mib]) => `${key}:   ${mib * 1024} kB\n`)
    this.#write('proc/meminfo', lines.join(''))
  }

  #writeCgroup(path: string, { used, cache, faults, kills, ownOoms = 0 }: Usage): void {
    const [usage, events, prefix] = this.#isV1
      ? ['memory.usage_in_bytes', 'memory.oom_control', 'total_']
      : ['memory.current', 'memory.events', '']
    const stats = `${prefix}active_file ${cache * MIB}\n${prefix}pgmajfault ${faults}\n`
    this.#write(`${path}/${usage}`, (used + cache) * MIB)
    this.#write(
      `${path}/${events}`,
      `${this.#isV1 ? 'oom_kill_disable 0' : `oom ${ownOoms}`}\noom_kill ${kills}\n`,
    )
    this.#write(`${path}/memory.stat`, stats)
  }

  #write(name: string, content: string | number): void {
    const path = join(this.#root, name)
    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(path, String(content))
  }
}

function assertUndefined(failure: unknown): void {
  if (failure !== undefined) throw new Error(JSON.stringify(failure))
}
