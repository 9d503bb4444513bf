/** Checks rebalancing from the tasks alone, without reading the leader's record of the moves. */
import { assert } from '../../../base/assert.ts'
import { siteOf } from '../../../store/specs/node-labels.ts'
import { rebalancesAutomatically } from '../../../store/specs/service-labels.ts'
import type { Service } from '../../../store/tables/services.ts'
import { compareTaskStates, type Task } from '../../../store/tables/tasks.ts'
import { requestRebalance } from '../../commands/rebalance-commands.ts'
import { isLost } from '../../model/node-condition.ts'
import { isDirty } from '../../state/outdated-tasks.ts'
import { ineligibleReason } from '../../services/rebalance-eligibility.ts'
import { NODE_STABLE_MS } from '../../plan/node-stability.ts'
import { isStandby, shouldRun } from '../../model/task-state.ts'
import { perNode } from '../specs.ts'
import { groupsOf, isServed, wantedSlots } from './gaps.ts'
import { hasCapacity } from './eligible-nodes.ts'
import type { World } from './world.ts'

/** Long enough for a node with a few outages to become stable, and for failures to expire. */
const QUIET_MS = 8 * NODE_STABLE_MS

export class RebalanceOracle {
  readonly #world: World
  /** The new task of each move so far. */
  readonly #moves: Task[] = []
  /** The services that have had a request. */
  readonly #requested = new Set<string>()

  constructor(world: World) {
    this.#world = world
    world.swarm.store.onCommit((commit) => {
      for (const { table, before, after } of commit.type === 'changes' ? commit.changes : []) {
        if (table === 'tasks' && before === undefined && after !== undefined) this.#onCreate(after)
        if (table === 'services' && after?.rebalanceRequest) this.#requested.add(after.id)
      }
    })
  }

  /** Adds a node to a swarm that has converged. The services that use rebalancing must end even. */
  async assertEndsBalanced(): Promise<void> {
    const world = this.#world
    const { swarm } = world
    const wanted = swarm.store
      .list('services')
      .filter(({ id, spec }) => this.#requested.has(id) || rebalancesAutomatically(spec.Labels))
    const services = wanted.filter(({ spec }) => ineligibleReason(spec) === undefined)
    // A service may have become ineligible after its request.
    for (const service of wanted.filter((each) => !services.includes(each)))
      assert(!isRebalancing(service), `rebalancing: the ineligible ${service.spec.Name} is stuck`)
    if (services.length === 0) return
    world.setDisk(world.join(siteOf(swarm.store.get('nodes', 'n1')) || '-'), 'ssd')
    await world.wait(100)
    for (const { id } of services.filter(needsRequest))
      swarm.write(requestRebalance(swarm.service(id), 'now'))
    const problem = (): string | undefined =>
      services.flatMap(({ id }) => this.#imbalance(swarm.service(id)) ?? [])[0]
    await world.wait(5_000)
    for (let waitedMs = 0; waitedMs < QUIET_MS && problem(); waitedMs += NODE_STABLE_MS / 4)
      await world.wait(NODE_STABLE_MS / 4)
    assert(problem() === undefined, `rebalancing: ${problem()}`)
  }

  #imbalance(service: Service): string | undefined {
    const world = this.#world
    const { store } = world.swarm
    const { id, spec, rebalanceStatus } = service
    // Nothing moves until every replica is running and up to date, but a move must end.
    const isMoving = rebalanceStatus?.moves.some(({ state }) => state === 'moving') === true
    const isWhole = wantedSlots(world, service).every((slot) => {
      return isServed(world, slot) && !slot.tasks.some((task) => isDirty(store, service, task))
    })
    if (!isWhole && !isMoving) return undefined
    if (isRebalancing(service)) return `${spec.Name} is stuck: ${rebalanceStatus?.message}`
    const replicas = perNode(world.swarm.running(id))
    for (const { nodes } of groupsOf(store, service)) {
      const most = Math.max(...nodes.map((node) => replicas[node.id] ?? 0))
      const open = nodes.filter((node) => hasCapacity(store, { service, slot: -1 }, node))
      if (open.some((node) => (replicas[node.id] ?? 0) + 1 < most))
        return `${spec.Name} is uneven: ${JSON.stringify(replicas)}`
    }
    return undefined
  }

  /** A move replaces a task that was fine by an identical one on another node. */
  #onCreate(task: Task): void {
    const { store } = this.#world.swarm
    const service = store.get('services', task.serviceId)
    const old = store.get('tasks', task.predecessor ?? '')
    if (service?.rebalanceStatus === undefined || old === undefined || isStandby(task)) return
    const isServing = shouldRun(old) && old.status.state === 'running' && !isLost(store, old)
    if (!isServing || task.nodeId === '' || old.nodeId === task.nodeId) return
    if (!isDirty(store, service, old)) this.#onMove(service, task)
  }

  #onMove(service: Service, task: Task): void {
    const { store } = this.#world.swarm
    const subject = `rebalancing: ${task.serviceName}.${task.slot}`
    if (task.spec.ContainerSpec.Mounts !== undefined)
      this.#world.fail(`${subject} was moved away from its data`)
    const { length } = this.#moves.filter(({ id, serviceId }) => {
      const current = store.get('tasks', id)
      if (serviceId !== service.id || current === undefined) return false
      return shouldRun(current) && compareTaskStates(current.status.state, 'running') < 0
    })
    if (length >= (service.spec.UpdateConfig?.Parallelism ?? 1))
      this.#world.fail(`${subject} moved together with ${length} other replicas`)
    this.#moves.push(task)
  }
}

function isRebalancing({ rebalanceRequest, rebalanceStatus }: Service): boolean {
  return rebalanceRequest !== undefined || rebalanceStatus?.state === 'running'
}

/** The label alone must do, unless a task has failed while it moved, which bans its node. */
function needsRequest({ spec, rebalanceStatus }: Service): boolean {
  return !rebalancesAutomatically(spec.Labels) || (rebalanceStatus?.failedNodeIds.length ?? 0) > 0
}
