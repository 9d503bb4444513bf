/** Watches the service with a standby, through the kernel and the machines' disks. */
import type { SavedPairs } from '../../src/agent/standby/pair-file.ts'
import { defined } from '../../src/base/assert.ts'
import type { Machine } from '../harness/machine.ts'
import { isFrozen, listContainers, readText, type Container } from '../harness/processes.ts'
import { Branches } from './branches.ts'
import { describeRows, parseRows, type Rows } from './rows.ts'
import { PAIRED } from './workloads.ts'

export class Pair {
  readonly rows: Rows
  readonly branches: Branches
  readonly #machines: readonly Machine[]
  /** The highest turn of each pair that the service has had. */
  readonly #turns = new Map<string, number>()

  constructor(machines: readonly Machine[], databases: readonly Rows[]) {
    this.#machines = machines
    this.rows = defined(
      databases.find(({ workload }) => workload.name === PAIRED),
      'a database',
    )
    this.branches = new Branches(machines, this.rows)
  }

  /** Includes the turn that the winner takes when two branches meet. */
  get turns(): number {
    return this.#turns.values().reduce((sum, turn) => sum + turn, 0)
  }

  observe(): void {
    this.rows.observeCopies(this.#machines)
    for (const machine of this.#machines) {
      for (const { pair, turn } of storedPairs(machine)) {
        this.#turns.set(pair.id, Math.max(turn, this.#turns.get(pair.id) ?? 0))
        this.branches.onTurn(machine, `${pair.id} ${turn}`)
      }
    }
  }

  /** Whether the machine has a container that can answer clients. */
  isServing(machine: Machine): boolean {
    return this.containers(machine).some((container) => !isFrozen(container))
  }

  /** During faults, more than two machines may believe that they are in the pair. */
  members(): Machine[] {
    return this.#machines.filter((machine) => storedPairs(machine).length > 0)
  }

  /** Returns the members that have no container. */
  standbys(): Machine[] {
    return this.members().filter((machine) => this.containers(machine).length === 0)
  }

  containers(machine?: Machine): Container[] {
    return (machine?.containers() ?? listContainers()).filter(
      ({ env }) => env.get('SERVICE') === PAIRED,
    )
  }

  emptyContainers(): string[] {
    const copied = this.rows.copied()
    return this.containers().flatMap(({ pid, env }) => {
      const rows = parseRows(readText(`/proc/${pid}/root/data/rows`))
      // A container that has just exited has no files at all.
      const isServing = readText(`/proc/${pid}/root/dev/www/index.html`) !== ''
      if (!isServing || copied.size === 0 || !rows.isDisjointFrom(copied)) return []
      return `task ${env.get('TASK')} on ${env.get('NODE')} has none of ${describeRows(copied)}`
    })
  }

  /** Checks that one task runs, and that a ready standby has all of its rows. */
  async unsettled(manager: Machine): Promise<string[]> {
    const [shown] = (await manager.status()).Standbys ?? []
    if (shown?.State !== 'ready') return [`the standby is ${shown?.State}: ${shown?.Reason}`]
    const running = this.containers()
      .map(({ env }) => env.get('NODE'))
      .join()
    if (running !== shown.Primary)
      return [`${PAIRED} runs on [${running}], not on ${shown.Primary}`]
    const waiting = this.standbys()
      .map(({ name }) => name)
      .join()
    if (waiting !== shown.Node) return [`the standby is on [${waiting}], not on ${shown.Node}`]
    const { primary, standby } = this.roles()
    const lacking = this.rows.on(primary).difference(this.rows.on(standby))
    return lacking.size === 0 ? [] : [`the copy on ${standby.name} lacks ${describeRows(lacking)}`]
  }

  /** The pair must have settled. */
  roles(): Roles {
    const standby = defined(this.standbys()[0], 'a standby')
    const primary = this.members().find((machine) => machine !== standby)
    return { primary: defined(primary, 'a primary'), standby }
  }
}

export interface Roles {
  readonly primary: Machine
  readonly standby: Machine
}

export function storedPairs(machine: Machine): SavedPairs['sides'] {
  const text = readText(machine.path('standbys.json'))
  return text === '' ? [] : (JSON.parse(text) as SavedPairs).sides
}
