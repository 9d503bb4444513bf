/**
 * Checks rebalancing in a fake swarm from its tasks alone, without reading the leader's record of
 * the moves. The oracle assumes that services have no spread preferences.
 */
import { assert } from '../../base/assert.ts'
import { rebalancesAutomatically } from '../../store/specs/service-labels.ts'
import type { Service } from '../../store/tables/services.ts'
import { compareTaskStates, slotKey, type Task } from '../../store/tables/tasks.ts'
import { isAllocated } from '../allocator/endpoints.ts'
import { isLost } from '../orchestrator/slots.ts'
import { requestRebalance } from '../commands/rebalance-commands.ts'
import { ineligibleReason } from '../rebalancing/eligibility.ts'
import { NODE_STABLE_MS } from '../rebalancing/node-stability.ts'
import { shouldRun } from '../task-state.ts'
import type { FakeSwarm } from './fake-swarm.ts'
import { perNode } from './specs.ts'

/** Long enough for a node with a few outages to become stable, and for failures to expire. */
const QUIET_MS = 8 * NODE_STABLE_MS

/** Long enough to move ten replicas, one at a time. */
const MOVING_MS = 4_000

export class RebalanceOracle {
  readonly #swarm: FakeSwarm
  /** The new task of each move so far. */
  readonly #moves: Task[] = []
  /** The services that have had a request. */
  readonly #requested = new Set<string>()
  readonly #violations: string[] = []

  constructor(swarm: FakeSwarm) {
    this.#swarm = swarm
    swarm.store.onCommit((commit) => {
      if (commit.type !== 'changes') return
      for (const { table, before, after } of commit.changes) {
        if (table === 'tasks' && before === undefined && after !== undefined) this.#onCreate(after)
        if (table === 'services' && after?.rebalanceRequest) this.#requested.add(after.id)
      }
    })
  }

  /**
   * Adds a node to a swarm that has converged, and asserts that the services that use rebalancing
   * end up even, and then stay as they are. Does nothing if there are no such services.
   */
  async assertEndsBalanced(): Promise<void> {
    this.#assertNoViolations()
    const swarm = this.#swarm
    const services = swarm.store.list('services').filter((service) => {
      const isWanted =
        this.#requested.has(service.id) || rebalancesAutomatically(service.spec.Labels)
      // A service whose port is taken has no running tasks to move.
      return isWanted && isAllocated(service)
    })
    if (services.length === 0) return
    swarm.addNode('late')
    await swarm.settle(100)
    for (const service of services) {
      if (needsRequest(service)) swarm.write(requestRebalance(swarm.service(service.id), 'now'))
    }
    await swarm.settle(MOVING_MS)
    await swarm.clock.advance(QUIET_MS)
    await swarm.settle(MOVING_MS)
    const transactions = swarm.controlTransactions
    await swarm.clock.advance(NODE_STABLE_MS)
    assert(swarm.controlTransactions === transactions, 'rebalancing has not ended')
    for (const { id } of services) this.#assertBalanced(swarm.service(id))
    this.#assertNoViolations()
  }

  #assertNoViolations(): void {
    assert(this.#violations.length === 0, this.#violations.join('; '))
  }

  #assertBalanced({ id, spec, rebalanceRequest, rebalanceStatus }: Service): void {
    const isOver = rebalanceRequest === undefined && rebalanceStatus?.state !== 'running'
    assert(isOver, `${id}: rebalancing is stuck: ${rebalanceStatus?.message}`)
    if (ineligibleReason(spec) !== undefined) return
    const replicas = perNode(this.#swarm.running(id))
    const counts = this.#swarm.store.list('nodes').map((node) => replicas[node.id] ?? 0)
    assert(Math.max(...counts) - Math.min(...counts) < 2, `${id} is uneven: ${counts.join(', ')}`)
  }

  /** A move replaces a task that was fine by an identical one on another node. */
  #onCreate(task: Task): void {
    const { store } = this.#swarm
    const service = store.get('services', task.serviceId)
    const old = store.get('tasks', task.predecessor ?? '')
    if (service?.rebalanceStatus === undefined || old === undefined) return
    const isServing = shouldRun(old) && old.status.state === 'running' && !isLost(store, old)
    if (!isServing || old.nodeId === task.nodeId) return
    if (old.spec.ContainerSpec.Image !== task.spec.ContainerSpec.Image) return
    if (task.spec.ContainerSpec.Mounts !== undefined) {
      this.#violations.push(`${slotKey(task)} was moved away from its data`)
    }
    const unfinished = this.#moves.filter(({ id, serviceId }) => {
      const current = store.get('tasks', id)
      if (serviceId !== service.id || current === undefined) return false
      return shouldRun(current) && compareTaskStates(current.status.state, 'running') < 0
    })
    if (unfinished.length >= (service.spec.UpdateConfig?.Parallelism ?? 1)) {
      this.#violations.push(
        `${slotKey(task)} moved together with ${unfinished.length} other replicas`,
      )
    }
    this.#moves.push(task)
  }
}

/** The label alone must do, unless a task was killed while it moved, which bans its node. */
function needsRequest({ spec, rebalanceStatus }: Service): boolean {
  return !rebalancesAutomatically(spec.Labels) || (rebalanceStatus?.failedNodeIds.length ?? 0) > 0
}
