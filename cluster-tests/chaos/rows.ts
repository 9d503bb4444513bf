/** Writes numbered rows to a database, and remembers which of them it has to keep. */
import { fetchText } from '../harness/http.ts'
import type { Machine } from '../harness/machine.ts'
import { listDirectory, readText } from '../harness/processes.ts'
import type { Workload } from './workloads.ts'

export class Rows {
  readonly workload: Workload
  readonly acknowledged = new Set<number>()
  /** Whether a disk with one of the service's volumes was replaced in this round. */
  hasLostDisk = false
  /** Rows that were on a replaced disk, and those of them that no other disk had. */
  readonly #exposed = new Set<number>()
  readonly #destroyed = new Set<number>()
  /** Rows whose loss `status` has reported and the operator has accepted. */
  #accepted = new Set<number>()
  readonly #writes: Promise<void>[] = []
  #next = 1

  constructor(workload: Workload) {
    this.workload = workload
  }

  /** Does not wait, or one unreachable node would stop all writes just when they matter most. */
  startWrite(through: Machine): void {
    this.#writes.push(this.#write(through))
  }

  async finishWrites(): Promise<void> {
    await Promise.all(this.#writes.splice(0))
  }

  /** Tries to write one row through a node's published port. Faults make many writes fail. */
  async #write(through: Machine): Promise<void> {
    const row = this.#next++
    const [answer] = await Promise.allSettled([this.#get(through, `/cgi-bin/put?${row}`)])
    if (answer.status === 'fulfilled' && answer.value === 'stored') this.acknowledged.add(row)
  }

  expected(): Set<number> {
    return this.acknowledged.difference(this.#accepted)
  }

  /** Returns the rows that the running service should have, but lacks. */
  async missing(through: Machine): Promise<Set<number>> {
    return this.expected().difference(parseRows(await this.#get(through, '/rows')))
  }

  /** Accepts a reported loss. Returns the rows that the service had promised not to lose. */
  acceptLoss(rows: ReadonlySet<number>): Set<number> {
    this.#accepted = this.#accepted.union(rows)
    if (this.workload.loss === 'reported') return new Set()
    return rows.difference(this.#exposed)
  }

  beforeDiskLoss(lost: Machine, machines: readonly Machine[]): void {
    this.hasLostDisk ||= this.#volumesOn(lost).length > 0
    const elsewhere = this.#onDisks(machines.filter((machine) => machine !== lost))
    for (const row of this.#onDisks([lost])) {
      this.#exposed.add(row)
      if (!elsewhere.has(row)) this.#destroyed.add(row)
    }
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
    return listDirectory(machine.path('volumes'))
      .filter((name) => name.startsWith(this.workload.name))
      .map((name) => machine.path('volumes', name))
  }

  #onDisks(machines: readonly Machine[]): Set<number> {
    const volumes = machines.flatMap((machine) => this.#volumesOn(machine))
    return parseRows(volumes.map((path) => readText(`${path}/rows`)).join('\n'))
  }
}

function parseRows(text: string): Set<number> {
  return new Set(text.matchAll(/\[(\d+)\]/g).map(([, row]) => Number(row)))
}

export function describeRows(rows: ReadonlySet<number>): string {
  return `${rows.size} acknowledged rows between ${Math.min(...rows)} and ${Math.max(...rows)}`
}
