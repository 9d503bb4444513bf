/** Fills the store of a real API server with the records of a large swarm, and changes them. */
import { defined } from '../../src/base/assert.ts'
import { newIdentifier } from '../../src/base/identifiers.ts'
import type { LocalSwarm } from '../../src/api/testing/fixture.ts'
import type { Task, TaskState, TaskStatus } from '../../src/store/tables/tasks.ts'
import { serviceDraft, serviceSpec, taskDraft, taskSpec } from '../../src/store/testing/fixtures.ts'
import type { Action, Draft } from '../../src/store/transactions/transaction.ts'

export const NODES = 100
const MANAGERS = 3
const SERVICES = 50
const REPLICAS = 20
export const RUNNING_TASKS = SERVICES * REPLICAS

/** The ended tasks of each slot, which fill the default history limit. */
export const HISTORY: readonly TaskState[] = ['shutdown', 'failed', 'shutdown', 'shutdown']

const DAY_MS = 86_400_000

/** A change to the store, and the selector of an element that appears when the page shows it. */
export interface Change {
  readonly actions: readonly Action[]
  readonly selector: string
}

export class RecordedSwarm {
  readonly #swarm: LocalSwarm
  readonly #workerIds: string[] = []

  private constructor(swarm: LocalSwarm) {
    this.#swarm = swarm
  }

  static async fill(swarm: LocalSwarm): Promise<RecordedSwarm> {
    const recorded = new RecordedSwarm(swarm)
    const nodeIds = [
      await swarm.init({
        listenAddress: '',
        advertiseAddress: '',
        forceNewCluster: false,
        availability: 'active',
        addressPools: [],
        subnetSize: 24,
      }),
    ]
    for (let number = 1; number < NODES; number += 1) {
      const role = number < MANAGERS ? 'manager' : 'worker'
      const id = await swarm.addNode({
        role,
        host: `127.0.1.${number}`,
        hostname: `edge-${number}`,
      })
      nodeIds.push(id)
      if (role === 'worker') recorded.#workerIds.push(id)
    }
    for (let number = 0; number < SERVICES; number += 1) {
      await swarm.proposer.propose(recorded.#serviceActions(number, nodeIds))
    }
    return recorded
  }

  /** Replaces `count` running tasks. The first change starts them, and the second has them run. */
  replaceTasks(count: number): readonly [Change, Change] {
    const { store } = this.#swarm
    const running = store.list('tasks').filter(({ status }) => status.state === 'running')
    const offset = this.#swarm.random.integer(running.length - count)
    const old = running.slice(offset, offset + count)
    const successors = old.map(({ meta: _meta, ...task }) => this.#task(task, 'starting', 0))
    const selector = (state: TaskState): string =>
      `[data-task="${successors.at(-1)?.id}"][data-state="${state}"]`
    const start = [
      ...old.flatMap((task) => this.#retire(task)),
      ...successors.map((object): Action => ({ type: 'create', table: 'tasks', object })),
    ]
    const run = successors.map(({ id, nodeId }): Action => {
      return { type: 'observeTask', id, nodeId, status: this.#status('running', 0) }
    })
    return [
      { actions: start, selector: selector('starting') },
      { actions: run, selector: selector('running') },
    ]
  }

  /** Changes the state of a worker. */
  setNodeState(position: number, state: 'ready' | 'down'): Change {
    const id = defined(this.#workerIds[position], 'worker')
    const { meta, ...node } = defined(this.#swarm.store.get('nodes', id), id)
    const object = { ...node, status: { state, message: state === 'down' ? 'no heartbeat' : '' } }
    const column = `[data-node="${node.description.hostname}"]`
    return {
      actions: [{ type: 'update', table: 'nodes', object, version: meta.version }],
      selector: state === 'ready' ? `${column}.good` : `${column}:not(.good)`,
    }
  }

  #serviceActions(number: number, nodeIds: readonly string[]): Action[] {
    const [serviceId, serviceName] = [newIdentifier(this.#swarm.random), `service-${number}`]
    const spec = taskSpec({ ContainerSpec: { Image: `registry.example/${serviceName}:1.4.2` } })
    const service = serviceSpec(serviceName, REPLICAS, { TaskTemplate: spec })
    const tasks = Array.from({ length: REPLICAS }, (_, index) => {
      const nodeId = defined(nodeIds[(number * REPLICAS + index) % NODES], 'node')
      const slot = taskDraft('', { serviceId, serviceName, spec, nodeId, slot: index + 1 })
      const states = [...HISTORY, 'running'] as const
      return states.map((state, age) => this.#task(slot, state, (states.length - age) * DAY_MS))
    })
    return [
      { type: 'create', table: 'services', object: serviceDraft(serviceId, service) },
      ...tasks.flat().map((object): Action => ({ type: 'create', table: 'tasks', object })),
    ]
  }

  /** Shuts a task down and removes the oldest of its slot, so that the history stays as long. */
  #retire({ meta, ...task }: Task): Action[] {
    const [oldest] = this.#swarm.store
      .find('tasks', 'serviceId', task.serviceId)
      .filter(({ slot }) => slot === task.slot)
      .toSorted((a, b) => a.status.timestamp.localeCompare(b.status.timestamp))
    const status = this.#status('shutdown', 0)
    const object = { ...task, desiredState: 'shutdown', status } as const
    return [
      { type: 'update', table: 'tasks', object, version: meta.version },
      { type: 'remove', table: 'tasks', id: defined(oldest, 'history').id },
    ]
  }

  #task(slot: Draft<Task>, state: TaskState, ageMs: number): Draft<Task> {
    return {
      ...slot,
      id: newIdentifier(this.#swarm.random),
      desiredState: HISTORY.includes(state) ? 'shutdown' : 'running',
      status: this.#status(state, ageMs),
    }
  }

  /** IDs and times are random, so that they compress no better than real ones. */
  #status(state: TaskState, ageMs: number): TaskStatus {
    const { random } = this.#swarm
    const timeMs = Date.now() - ageMs + (ageMs > 0 ? random.integer(DAY_MS / 2) : 0)
    const exitCode = state === 'failed' ? 1 : 0
    const container = { id: Buffer.from(random.bytes(32)).toString('hex'), pid: 1 }
    return {
      state,
      timestamp: new Date(timeMs).toISOString(),
      message: state === 'running' ? 'started' : state,
      container: HISTORY.includes(state) ? { ...container, exitCode } : container,
      ...(state === 'failed' && { err: 'task: non-zero exit (1)' }),
    }
  }
}
