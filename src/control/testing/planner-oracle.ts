/**
 * Checks the incremental planner against naive computations while a {@link FakeSwarm} runs:
 * - The indexes equal what a scan of the store yields.
 * - No node is overcommitted, and no address on a network is assigned twice.
 * - When the planner is idle, a planner that examines everything finds nothing to do either.
 * - Whenever the idle leader keeps a task waiting, or on a lost node, users are given a reason.
 * - The placement rules that the scheduler skips for a task would have had no effect.
 */
import { deepStrictEqual, ok } from 'node:assert'
import { parseIpv4 } from '../../base/ipv4.ts'
import { seededRandom } from '../../base/random.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { holdsResources, isTerminal, slotKey, type Task } from '../../store/tables/tasks.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import type { Counts } from '../plan/counts.ts'
import type { Indexes } from '../plan/indexes.ts'
import { slotKeyOf } from '../model/slot-index.ts'
import { isGlobal } from '../model/service-mode.ts'
import type { Plan } from '../plan/plan.ts'
import { Planner } from '../planner/planner.ts'
import { findAbsence, isUnneededSuccessor } from '../volumes/returning-nodes.ts'
import { hostPortKeys, sharesResources } from '../plan/node-usage.ts'
import { isIndependent } from '../scheduler/placement.ts'
import { CONTACT_RETRY_MS } from '../slot/pair-facts.ts'
import { LEADER_WAIT, slotWait } from '../slot/reason.ts'
import { isLost } from '../model/node-condition.ts'
import { pairedSlot } from '../state/pair-state.ts'
import {
  byAge,
  isPending,
  isPlaced,
  isStandby,
  isUnassigned,
  shouldRun,
  withoutStandbys,
} from '../model/task-state.ts'
import { nodesOfOtherReplicas } from '../scheduler/other-replicas.ts'
import { findHome } from '../scheduler/volume-placement.ts'
import type { FakeSwarm } from './fake-swarm.ts'

/** While the store does not change, the idle planner is checked this often, for missed timers. */
const IDLE_CHECK_MS = 8_000

/** Makes `swarm` throw as soon as an invariant is violated. */
export function watchPlanner(swarm: FakeSwarm): void {
  const { store, clock } = swarm
  let indexedAt = 0
  let idle = { index: 0, atMs: 0 }
  let silentIds = new Set<string>()
  let contactMs = -Infinity
  swarm.afterEachStep.push(() => {
    if (!silentIds.isSubsetOf(swarm.unreachable)) contactMs = clock.monotonicMs()
    silentIds = new Set(swarm.unreachable)
    const { planner } = swarm.control
    if (planner === undefined) return
    if (indexedAt !== store.index) checkIndexes(store, planner.indexes)
    indexedAt = store.index
    const nowMs = clock.monotonicMs()
    if (planner.hasWork || planner.nextWakeMs <= nowMs || swarm.isProposing) return
    // The leader polls for contact with a silent node before it retires a standby.
    if (planner.indexes.standbys.size > 0 && nowMs <= contactMs + CONTACT_RETRY_MS) return
    if (idle.index === store.index && nowMs < idle.atMs + IDLE_CHECK_MS) return
    idle = { index: store.index, atMs: nowMs }
    deepStrictEqual(missedActions(swarm, planner), [], 'the idle planner has missed work')
    checkIndependentTasks(planner.emptyPlan())
    checkReasons(store, clock.wallMs())
  })
  // A violation may last for only one entry. It is thrown later, outside the store's listener.
  store.onCommit((commit) => {
    const isAssigning =
      commit.type === 'changes' &&
      commit.changes.some(
        ({ table, before, after }) => table === 'tasks' && isPlaced(before, after),
      )
    const problem = isAssigning ? findOvercommitment(store) : undefined
    if (problem !== undefined) swarm.afterEachStep.push(() => ok(false, problem))
  })
}

function checkReasons(store: StoreView, wallMs: number): void {
  for (const task of withoutStandbys(store.list('tasks')).filter(shouldRun)) {
    const { rule, reason } = slotWait(store, task, wallMs) ?? {}
    ok(reason !== LEADER_WAIT, `${task.id} is said to wait for ${rule}, but the leader is idle`)
    const isKept = task.desiredState === 'ready' || isLost(store, task)
    ok(reason !== undefined || !isKept || isUnassigned(task), `${task.id} waits without a reason`)
  }
}

function checkIndependentTasks(plan: Plan): void {
  for (const task of plan.store.list('tasks')) {
    const service = plan.get('services', task.serviceId)
    if (service === undefined || !isIndependent(plan, task)) continue
    const hasRule =
      isUnneededSuccessor(plan, task) ||
      nodesOfOtherReplicas(plan, task).size > 0 ||
      (findHome(plan, service, task) ?? findAbsence(plan, task) ?? pairedSlot(plan, task)) !==
        undefined
    ok(!hasRule, `a placement rule is skipped for ${task.id}`)
  }
}

function findOvercommitment(store: StoreView): string | undefined {
  for (const node of store.list('nodes')) {
    const load = peakLoad(store, node)
    const { nanoCpus, memoryBytes } = node.description.resources
    if (load.nanoCpus > nanoCpus) return `${node.id} has too few CPUs for its tasks`
    if (load.memoryBytes > memoryBytes) return `${node.id} has too little memory for its tasks`
    if (hasDuplicates(load.hostPorts)) return `a host port is used twice on ${node.id}`
  }
  return hasDuplicates(naiveAddresses(store)) ? 'a network address is used twice' : undefined
}

/** The tasks of a handover, or a slot's standbys, run one at a time, so the largest one counts. */
function peakLoad(
  store: StoreView,
  node: Node,
): Pick<Load, 'nanoCpus' | 'memoryBytes' | 'hostPorts'> {
  const tasks = store
    .find('tasks', 'nodeId', node.id)
    .filter((task) => !isUnassigned(task) && holdsResources(task))
  const groups = [...Map.groupBy(tasks, slotKey).values()].flatMap((slot) =>
    slot.some(isStandby) ||
    slot.some(({ handover, status }) => handover !== undefined && status.container === undefined)
      ? [slot]
      : slot.map((task) => [task]),
  )
  const reserved = (kind: 'NanoCPUs' | 'MemoryBytes'): number =>
    groups
      .map((group) =>
        Math.max(...group.map(({ spec }) => spec.Resources?.Reservations?.[kind] ?? 0)),
      )
      .reduce((sum, amount) => sum + amount, 0)
  const hostPorts = groups.flatMap((group) => [...new Set(group.flatMap(hostPortKeys))])
  return { nanoCpus: reserved('NanoCPUs'), memoryBytes: reserved('MemoryBytes'), hostPorts }
}

function checkIndexes(store: StoreView, indexes: Indexes): void {
  const tasks = store.list('tasks')
  const { slots, allocations, pendingTasks, networkTasks } = indexes
  const indexedSlots = [...slots.serviceIds()].flatMap((id) => slots.list(id))
  const naiveSlots = Map.groupBy(tasks, (task) => `${task.serviceId}/${slotKeyOf(task)}`)
  const indexed = {
    slots: indexedSlots.map(({ all }) => versions(all).join()).toSorted(),
    live: versions(indexedSlots.flatMap(({ live }) => live)).toSorted(),
    pending: versions(
      [...pendingTasks.groups()].flatMap((id) => [...pendingTasks.members(id)]),
    ).toSorted(),
    attached: versions(
      [...networkTasks.groups()].flatMap((id) => [...networkTasks.members(id)]),
    ).toSorted(),
    global: [...indexes.globalServices].toSorted(),
    active: [...indexes.activeNodes].toSorted(),
    networks: [
      [...indexes.networksWithoutRange].toSorted(),
      [...indexes.removedNetworks].toSorted(),
    ],
    addresses: expand(allocations.networkAddresses),
    nodes: [...allocations.nodeIds()].toSorted().map((id) => indexedLoad(indexes, id)),
  }
  const attached = tasks.flatMap((task) =>
    isTerminal(task.status.state) ? [] : (task.networks ?? []).map(() => task),
  )
  const networks = store.list('networks')
  deepStrictEqual(indexed, {
    slots: [...naiveSlots.values()].map((all) => versions(all.toSorted(byAge)).join()).toSorted(),
    live: versions(withoutStandbys(tasks).filter(shouldRun)).toSorted(),
    pending: versions(tasks.filter(isPending)).toSorted(),
    attached: versions(attached).toSorted(),
    global: ids(store.list('services').filter(({ spec }) => isGlobal(spec))),
    active: ids(
      store
        .list('nodes')
        .filter(({ status, spec }) => status.state === 'ready' && spec.Availability === 'active'),
    ),
    networks: [
      ids(networks.filter(({ subnet }) => !subnet)),
      ids(networks.filter(({ isRemoved }) => isRemoved)),
    ],
    addresses: naiveAddresses(store),
    nodes: store.list('nodes').map((node) => naiveLoad(store, node)),
  })
}

interface Load {
  readonly version: number | undefined
  readonly nanoCpus: number
  readonly memoryBytes: number
  readonly tasks: number
  readonly services: readonly string[]
  readonly hostPorts: readonly string[]
  readonly held: readonly string[]
  readonly recent: readonly string[]
}

function indexedLoad({ allocations }: Indexes, nodeId: string): Load | undefined {
  const usage = allocations.usageOf(nodeId)
  return (
    usage && {
      version: usage.node.meta.version,
      nanoCpus: usage.nanoCpus,
      memoryBytes: usage.memoryBytes,
      tasks: usage.tasks,
      services: expand(usage.services),
      hostPorts: expand(usage.hostPorts),
      held: expand(usage.heldAddresses),
      recent: expand(usage.recentAddresses),
    }
  )
}

function naiveLoad(store: StoreView, node: Node): Load {
  const tasks = store.list('tasks').filter((task) => task.nodeId === node.id && !isUnassigned(task))
  const holding = tasks.filter(holdsResources)
  const reserved = (kind: 'NanoCPUs' | 'MemoryBytes'): number =>
    holding.reduce((sum, task) => {
      const extra = task.handover?.extra?.[kind === 'NanoCPUs' ? 'nanoCpus' : 'memoryBytes']
      return (
        sum + ((sharesResources(task) ? extra : task.spec.Resources?.Reservations?.[kind]) ?? 0)
      )
    }, 0)
  const counted = tasks.filter((task) => shouldRun(task) && !sharesResources(task))
  const containers = store.list('attachments').filter(({ nodeId }) => nodeId === node.id)
  return {
    version: node.meta.version,
    nanoCpus: reserved('NanoCPUs'),
    memoryBytes: reserved('MemoryBytes'),
    tasks: counted.length,
    services: counted.map(({ serviceId }) => serviceId).toSorted(),
    hostPorts: holding.flatMap(hostPortKeys).toSorted(),
    held: addressesOf([...holding, ...containers]),
    recent: addressesOf(tasks.filter((task) => !holdsResources(task))),
  }
}

function naiveAddresses(store: StoreView): string[] {
  return addressesOf([
    ...store.list('services').flatMap(({ endpoint }) => endpoint?.virtualAddresses ?? []),
    ...store
      .list('tasks')
      .filter(holdsResources)
      .flatMap(({ networks = [] }) => networks),
  ])
}

function addressesOf(holders: readonly { readonly address?: string }[]): string[] {
  return holders.flatMap(({ address = '' }) => parseIpv4(address)?.toString() ?? []).toSorted()
}

/** Returns what a new planner with the leader's observations would do, apart from node states. */
function missedActions(
  { store, clock, control, unreachable }: FakeSwarm,
  { observations }: Planner,
): Action[] {
  const isReady = (nodeId: string): boolean => store.get('nodes', nodeId)?.status.state === 'ready'
  const reachability = {
    lastReachableMs: (id: string) =>
      isReady(id) && !unreachable.has(id) ? clock.monotonicMs() : undefined,
  }
  const leases = { heldUntilMs: (task: Task) => control.leases?.heldUntilMs(task) ?? 0 }
  const planner = new Planner(
    { store, clock, random: seededRandom(1), reachability, leases },
    { nodeId: '' },
  )
  Object.assign(planner, { observations })
  const actions: Action[] = []
  while (planner.hasWork && actions.length === 0) actions.push(...planner.plan().actions)
  planner.close()
  return actions.filter((action) => !mayBeLate(store, action))
}

/** The reason why a task is pending is refreshed after a delay, and rebalancing is not urgent. */
function mayBeLate(store: StoreView, action: Action): boolean {
  if (action.type !== 'update' && action.type !== 'create') return false
  if (action.table === 'services') {
    // Whether a canary's node is reachable is only checked from time to time.
    const states = [action.object, store.get('services', action.object.id)].map(
      (each) => each?.canary?.state,
    )
    const isAboutContact = states.includes('offline') && !states.includes(undefined)
    return action.object.rebalanceStatus !== undefined || isAboutContact
  }
  if (action.table !== 'tasks') return false
  const { id, serviceId, status } = action.object
  if (action.type === 'create')
    return store.get('services', serviceId)?.spec.Labels?.['skein.rebalance'] === 'on'
  return status.state === 'pending' && store.get('tasks', id)?.status.err !== undefined
}

function versions(tasks: readonly Task[]): string[] {
  return tasks.map(({ id, meta }) => `${id}@${meta.version}`)
}

function ids(objects: readonly { readonly id: string }[]): string[] {
  return objects.map(({ id }) => id)
}

/** Lists each key as many times as it is counted. */
function expand(counts: Counts<string> | Counts<number>): string[] {
  const entries: (readonly [string | number, number])[] = counts.entries()
  ok(entries.length === counts.size && entries.every(([, count]) => count > 0), 'invalid count')
  return entries.flatMap(([key, count]) => Array<string>(count).fill(String(key))).toSorted()
}

function hasDuplicates(values: readonly string[]): boolean {
  return new Set(values).size < values.length
}
