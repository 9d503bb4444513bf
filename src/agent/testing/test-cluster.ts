/**
 * A single-store cluster for agent tests: a real `Store`, and a proposer that applies proposals
 * immediately and can simulate a partition.
 */
import { SwarmError } from '../../base/errors.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import { systemRandom } from '../../base/random.ts'
import { WAIT_TIMEOUT_MS } from '../../base/testing/until.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import { Store } from '../../store/store.ts'
import {
  FIXTURE_TIME,
  clusterDraft,
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
} from '../../store/testing/fixtures.ts'
import type {
  Action,
  Draft,
  Proposer,
  ProposeOptions,
} from '../../store/transactions/transaction.ts'

export class TestCluster implements Proposer {
  readonly store = new Store()
  /** Set to make every proposal fail. */
  partitioned = false
  /** Proposals that reached the store. */
  proposals: (readonly Action[])[] = []

  propose(
    actions: readonly Action[],
    options: ProposeOptions = {},
  ): Promise<{ readonly index: number }> {
    if (this.partitioned) {
      return Promise.reject(new SwarmError('NO_LEADER', 'proposal: no leader'))
    }
    this.proposals.push(actions)
    const requestId = options.requestId ?? newIdentifier(systemRandom)
    const transaction = { requestId, at: FIXTURE_TIME, actions }
    const result = this.store.applyTransaction(transaction, this.store.index + 1)
    if (result.ok) return Promise.resolve({ index: result.index })
    return Promise.reject(new SwarmError(result.code, result.message))
  }

  /** Creates the swarm, node `id` with a subnet, and the service that the tasks belong to. */
  async bootstrap(id: string, subnet: string): Promise<void> {
    await this.propose([
      { type: 'create', table: 'cluster', object: clusterDraft() },
      { type: 'create', table: 'nodes', object: nodeDraft(id, { subnet }) },
      { type: 'create', table: 'services', object: serviceDraft('service', serviceSpec('web')) },
    ])
  }

  /** Creates a task that is assigned to `nodeId`, as the scheduler would, and returns its ID. */
  async assign(nodeId: string, spec: TaskSpec, fields: Partial<Draft<Task>> = {}): Promise<string> {
    const id = newIdentifier(systemRandom)
    const status = { state: 'assigned', timestamp: FIXTURE_TIME, message: 'assigned' } as const
    const object = taskDraft(id, { nodeId, spec, status, ...fields })
    await this.propose([{ type: 'create', table: 'tasks', object }])
    return id
  }

  /** Sets a task's desired state, as the leader does. */
  async setDesiredState(id: string, desiredState: Task['desiredState']): Promise<void> {
    const task = this.task(id)
    const { meta, ...object } = task
    await this.propose([
      {
        type: 'update',
        table: 'tasks',
        object: { ...object, desiredState },
        version: meta.version,
      },
    ])
  }

  /** Returns a task, or throws if it does not exist. */
  task(id: string): Task {
    const task = this.store.get('tasks', id)
    if (task === undefined) throw new SwarmError('NOT_FOUND', `task ${id}: not found`)
    return task
  }

  /** Resolves when a commit makes `condition` true. Rejects after `timeoutMs`. */
  until(condition: () => boolean, description: string, timeoutMs = WAIT_TIMEOUT_MS): Promise<void> {
    if (condition()) return Promise.resolve()
    return new Promise((resolve, reject) => {
      const unsubscribe = this.store.onCommit(() => {
        if (!condition()) return
        clearTimeout(timer)
        unsubscribe()
        resolve()
      })
      const timer = setTimeout(() => {
        unsubscribe()
        const tasks = this.store
          .list('tasks')
          .map((task) => [task.id, task.desiredState, task.status])
        reject(new SwarmError('TIMED_OUT', `${description}: timed out; ${JSON.stringify(tasks)}`))
      }, timeoutMs)
    })
  }

  /** Resolves when the task, which may not exist yet, is in `state`. */
  async untilState(id: string, state: Task['status']['state']): Promise<Task> {
    const hasState = (): boolean => this.store.get('tasks', id)?.status.state === state
    await this.until(hasState, `task ${id} ${state}`)
    return this.task(id)
  }
}
