/** Writes numbered rows to a database, and remembers which of them it has to keep. */
import { fetchText } from '../harness/http.ts'
import type { Machine } from '../harness/machine.ts'
import { listDirectory, readText } from '../harness/processes.ts'
import type { Workload } from './workloads.ts'

export class Rows {
  readonly workload: Workload
  /** When a client received the acknowledgement of each row. */
  readonly acknowledged = new Map<number, number>()
  /** Describes the writes that reached another service. */
  readonly misdirected: string[] = []
  /** Whether a disk with one of the service's volumes was replaced in this round. */
  hasLostDisk = false
  /** Rows that were on a replaced disk, and those of them that no other disk had. */
  readonly #exposed = new Set<number>()
  readonly #destroyed = new Set<number>()
  /** Rows whose loss `status` has reported and the operator has accepted. */
  #accepted = new Set<number>()
  /** Rows that two disks had at the last observation, and those that they had twice in a row. */
  #shared = new Set<number>()
  #copied = new Set<number>()
  readonly #writes: Promise<unknown>[] = []
  #next = 1

  constructor(workload: Workload) {
    this.workload = workload
  }

  /** Does not wait, or one unreachable node would stop all writes just when they matter most. */
  startWrite(through: Machine): void {
    this.#writes.push(this.write(through))
  }

  async finishWrites(): Promise<void> {
    await Promise.all(this.#writes.splice(0))
  }

  /** Tries to write one row through a node's published port. Returns it if it was stored. */
  async write(through: Machine): Promise<number | undefined> {
    const row = this.#next++
    const [answer] = await Promise.allSettled([this.#get(through, `/cgi-bin/put?${row}`)])
    if (answer.status === 'rejected' || !answer.value.startsWith('stored')) return undefined
    if (answer.value !== `stored by ${this.workload.name}`) {
      this.misdirected.push(
        `row ${row} of ${this.workload.name}, sent to ${through.name}, was ${answer.value}`,
      )
      return undefined
    }
    this.acknowledged.set(row, performance.now())
    return row
  }

  expected(): Set<number> {
    return new Set(this.acknowledged.keys()).difference(this.#accepted)
  }

  expectedBefore(timeMs: number): Set<number> {
    const earlier = [...this.acknowledged].filter(([, acknowledgedMs]) => acknowledgedMs < timeMs)
    return this.expected().intersection(new Map(earlier))
  }

  /** Returns when these rows were acknowledged, leaving out those that never were. */
  timesOf(rows: ReadonlySet<number>): number[] {
    return [...rows].flatMap((row) => this.acknowledged.get(row) ?? [])
  }

  keptVolumes(machine: Machine): string[] {
    return this.#volumesOn(machine).filter((name) => name.includes('-kept-'))
  }

  /** Returns the expected rows that a copy has brought to a second disk. */
  copied(): Set<number> {
    return this.expected().intersection(this.#copied)
  }

  /** A copy counts only when it is seen again, because it may not have been synced at first. */
  observeCopies(machines: readonly Machine[]): void {
    const [seen, shared] = [new Set<number>(), new Set<number>()]
    for (const machine of machines)
      for (const row of this.on(machine)) (seen.has(row) ? shared : seen).add(row)
    this.#copied = this.#copied.union(shared.intersection(this.#shared))
    this.#shared = shared
  }

  /** Reads the rows in one volume directly from the disk. */
  on(machine: Machine, volume = this.workload.name): Set<number> {
    return parseRows(readText(machine.path('volumes', volume, 'rows')))
  }

  /** Returns the rows in the volumes that a problem's text names, on the nodes that it names. */
  reportedIn(text: string, machines: readonly Machine[]): Set<number> {
    const words = new Set(text.match(/[\w-]+/g))
    const named = machines.filter(({ name }) => words.has(name))
    return this.#onDisks(named, (volume) => words.has(volume))
  }

  /** Returns the rows that the running service should have, but lacks. */
  async missing(through: Machine): Promise<Set<number>> {
    return this.expected().difference(parseRows(await this.#get(through, '/rows')))
  }

  /** Accepts a reported loss. Returns the rows that the service had promised not to lose. */
  acceptLoss(rows: ReadonlySet<number>): Set<number> {
    this.#accepted = this.#accepted.union(rows)
    if (this.workload.loss === 'reported') return new Set()
    if (this.workload.loss === 'uncopied') return rows.intersection(this.#copied)
    return rows.difference(this.#exposed)
  }

  /** After the loss of a disk, the operator may have to choose data that lacks even copied rows. */
  forgetLostCopies(): void {
    this.#copied = this.#copied.difference(this.#exposed)
  }

  beforeDiskLoss(lost: Machine, machines: readonly Machine[]): void {
    this.hasLostDisk ||= this.#volumesOn(lost).length > 0
    const elsewhere = this.#onDisks(machines.filter((machine) => machine !== lost))
    for (const row of this.#onDisks([lost])) {
      this.#exposed.add(row)
      if (!elsewhere.has(row)) this.#destroyed.add(row)
    }
    // A standby takes over without these rows, and no data is left to report.
    if (this.workload.loss === 'uncopied') this.acceptLoss(this.#destroyed.difference(this.#copied))
  }

  /** Returns the rows that Skein has overwritten or deleted on every disk that had them. */
  erased(machines: readonly Machine[]): Set<number> {
    return this.expected().difference(this.#destroyed).difference(this.#onDisks(machines))
  }

  #get({ daemon }: Machine, path: string): Promise<string> {
    return fetchText(daemon.host, this.workload.port ?? 0, undefined, path)
  }

  /** Includes the volumes that were set aside as `NAME-kept-…`. */
  #volumesOn(machine: Machine): string[] {
    return listDirectory(machine.path('volumes')).filter((name) =>
      name.startsWith(this.workload.name),
    )
  }

  #onDisks(
    machines: readonly Machine[],
    includes = (_volume: string): boolean => true,
  ): Set<number> {
    const volumes = machines.flatMap((machine) =>
      this.#volumesOn(machine)
        .filter(includes)
        .map((name) => this.on(machine, name)),
    )
    return volumes.reduce((all, rows) => all.union(rows), new Set())
  }
}

export function parseRows(text: string): Set<number> {
  return new Set(text.matchAll(/\[(\d+)\]/g).map(([, row]) => Number(row)))
}

export function describeRows(rows: ReadonlySet<number>): string {
  return `${rows.size} acknowledged rows between ${Math.min(...rows)} and ${Math.max(...rows)}`
}
