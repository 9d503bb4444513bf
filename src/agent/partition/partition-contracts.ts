/**
 * The agent's side of partition contracts. Reporting the end of a task releases its lease
 * (`store/leases.ts`), so all status reports pass through here.
 */
import { assert } from '../../base/assert.ts'
import type { Logger } from '../../base/log.ts'
import type { Runtimes } from '../../runtime/classes/runtimes.ts'
import type { TaskDeadlines } from '../../runtime/task-deadlines.ts'
import type { TaskRecord } from '../../runtime/task-directory.ts'
import type { Leases } from '../../store/leases.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import type { StatusReporter } from '../status-reporter.ts'
import { ContractGuard, type GuardedTask } from './contract-guard.ts'
import { LeaseRenewer } from './lease-renewer.ts'

/** What a node needs in order to run tasks that have a partition contract. */
export interface ContractSupport {
  readonly leases: Leases
  readonly deadlines: TaskDeadlines
}

interface ContractComponents {
  /** May be omitted if no task has a contract. */
  readonly contracts?: ContractSupport | undefined
  readonly runtimes: Runtimes
  readonly log: Logger
  readonly reporter: Pick<StatusReporter, 'observe'>
  /** Aborts when the agent stops. */
  readonly signal: AbortSignal
  /** Returns the records of all of this node's tasks. */
  readonly records: () => readonly TaskRecord[]
}

export class PartitionContracts {
  readonly #components: ContractComponents
  #renewer: LeaseRenewer | undefined
  /** Ended tasks that are not reported yet, because a successor may still be running. */
  readonly #withheld = new Map<string, TaskRecord>()

  constructor(components: ContractComponents) {
    this.#components = components
  }

  /** Creates the guard for one run of a task. */
  guard(task: GuardedTask): ContractGuard {
    const { contracts, runtimes, log, signal } = this.#components
    assert(contracts !== undefined, 'this agent cannot run tasks that have a partition contract')
    const { leases, deadlines } = contracts
    this.#renewer ??= new LeaseRenewer({ leases, clock: deadlines.clock, log, signal })
    return new ContractGuard({ renewer: this.#renewer, deadlines, runtimes, log }, task)
  }

  /**
   * Reports a task's status. The leader does not know about a successor that is not in the store,
   * so the end of a task is withheld until that successor has been either recorded or removed.
   */
  report(record: TaskRecord): void {
    const { task, status } = record
    const leaseId = task.partition?.leaseId
    if (leaseId !== undefined && isTerminal(status.state)) {
      const sharing = this.#components
        .records()
        .filter((other) => other.task.partition?.leaseId === leaseId)
      if (sharing.some(({ origin }) => origin === 'local')) {
        this.#withheld.set(task.id, record)
        return
      }
      if (sharing.every((other) => isTerminal(other.status.state))) this.#renewer?.release(leaseId)
    }
    this.#components.reporter.observe(task.id, status)
  }

  /** Sends the reports that were waiting for a task to be removed. */
  onTaskRemoved(): void {
    const withheld = [...this.#withheld.values()]
    this.#withheld.clear()
    for (const record of withheld) this.report(record)
  }
}
