/**
 * Checks availability while the faults last:
 * - The leader stops a running task only for one of the causes in `CAUSES`.
 * - An update or a rebalancing keeps to its order and its parallelism.
 * - A slot that is not running, and has no excuse (`gaps.ts`), runs again within `RECOVERY_MS`.
 */
import { ok } from 'node:assert'
import { isDeepStrictEqual } from 'node:util'
import { RESTART_BACKOFF_MAX_MS } from '../../../store/specs/restart-backoff.ts'
import { isPinned, rebalancesAutomatically } from '../../../store/specs/service-labels.ts'
import { findPair } from '../../../store/specs/standby.ts'
import { acceptsNewTasks, type Node } from '../../../store/tables/nodes.ts'
import type { Service } from '../../../store/tables/services.ts'
import { slotKey, type Task } from '../../../store/tables/tasks.ts'
import type { StoreView } from '../../../store/view.ts'
import { isDown, isLost } from '../../model/node-condition.ts'
import { siteOfSlot, slotsAt } from '../../model/site-slots.ts'
import { slotKeyOf } from '../../model/slot-index.ts'
import { isCanaryNode, isOnTrial } from '../../model/canaries.ts'
import { isDirty } from '../../state/outdated-tasks.ts'
import { isGlobal, iterationOf } from '../../model/service-mode.ts'
import { settingsOf, updateSettings, isRollingBack } from '../../model/update-settings.ts'
import { isStandby, isUnassigned, shouldRun } from '../../model/task-state.ts'
import { excuseFor, groupsOf, isServed, wantedSlots, type WantedSlot } from './gaps.ts'
import {
  allows,
  hasCapacity,
  recordOf,
  sharers,
  suits,
  takesDataAlong,
  usesMacvlan,
  volumeOf,
  type Place,
} from './eligible-nodes.ts'
import type { World } from './world.ts'

/** Covers marking a node down, the longest lease or takeover delay, a restart and late reports. */
const RECOVERY_MS = 60_000
const GAP_CHECK_MS = 5_000
/** The number of failures that a slot may have without a backoff. */
const FREE_FAILURES = 10

/** A running task that the leader has just stopped, and the state of the store afterwards. */
interface Stop {
  readonly store: StoreView
  readonly task: Task
  readonly service: Service
  readonly node: Node
  /** The other tasks of its slot that should run. */
  readonly others: readonly Task[]
}

/** A slot that is not running, and has had no excuse since `sinceMs`. */
interface Gap {
  readonly slot: WantedSlot
  readonly sinceMs: number
  /** A backoff can outlast the fault that has caused it. */
  readonly hasBackedOff: boolean
}

/** The causes that are not a matter of choice. */
const CAUSES: Record<string, (stop: Stop) => boolean> = {
  'its node is down': ({ node }) => node.status.state === 'down',
  /** A task that takes its data along keeps running until the final copy. */
  'its node is drained'({ store, task, service, node, others }) {
    // A canary's slot may return to a promoted spec that has no volume.
    const relevant = service.canary === undefined ? [task] : [task, ...others]
    const hasData = relevant.every(({ spec }) => spec.ContainerSpec.Mounts !== undefined)
    const isMoved = takesDataAlong(service) && hasData
    const isHeld = sharers(store, service).some(({ spec }) => isPinned(spec.Labels))
    const awaitsCopy = isMoved && !isHeld && task.jobIteration === undefined
    return node.spec.Availability === 'drain' && !awaitsCopy
  },
  'its node no longer qualifies'({ store, task, service, node }) {
    const isGrouped = groupsOf(store, service).some((g) => g.has(task) && g.nodes.includes(node))
    const isAllowed = allows({ ...service.spec, TaskTemplate: task.spec }, node)
    const place = { service, slot: task.slot, site: siteOfSlot(store, service, task.slot) }
    return !isGrouped || !isAllowed || !suits(place, node)
  },
  'its slot is surplus'({ store, task, service }) {
    const { count = 0, has } = groupsOf(store, service).find((group) => group.has(task)) ?? {}
    const live = store.find('tasks', 'serviceId', service.id).filter(shouldRun)
    const slots = new Set(live.filter((each) => has?.(each)).map(slotKeyOf))
    // The leader may remove the highest slots before it has filled the lower ones.
    const isNumbered = volumeOf(service.spec) !== undefined || task.site !== undefined
    const isRemoved = (store.get('tasks', task.id)?.desiredState ?? 'remove') === 'remove'
    return !isGlobal(service.spec) && isRemoved && (slots.size >= count || isNumbered)
  },
  /** When a service gets the label again, each site gets back the slots that it had before. */
  'its site has other slots'({ store, task, service }) {
    const { site } = groupsOf(store, service).find((group) => group.has(task)) ?? {}
    if (site === undefined || siteOfSlot(store, service, task.slot) !== undefined) return false
    return store.find('tasks', 'serviceId', service.id).some(({ slot, meta }) => {
      return (
        slotsAt(store, service, site).includes(slot) && meta.createdVersion < service.specVersion
      )
    })
  },
  'another task runs in its slot': ({ others }) =>
    others.some(({ status }) => status.state === 'running'),
  'its data is leaving the node'({ store, task, service }) {
    if (task.spec.ContainerSpec.Mounts === undefined) return false
    const { current } = recordOf(store, { service, slot: task.slot }) ?? {}
    const moves = store.find('slotVolumes', 'nodeId', task.nodeId).map(({ move }) => move?.phase)
    return (current !== undefined && current.nodeId !== task.nodeId) || moves.includes('final-copy')
  },
  'another task has completed its slot': ({ store, task }) =>
    store
      .find('tasks', 'slot', slotKey(task))
      .some(
        ({ jobIteration, status }) =>
          status.state === 'complete' &&
          jobIteration !== undefined &&
          jobIteration === task.jobIteration,
      ),
  /** The leader hands over to prepared tasks before it judges the update. */
  'its update has failed in the same pass': ({ store, service, others }) =>
    isRollingBack(service) &&
    service.specVersion === store.index &&
    others.some(({ handover }) => handover !== undefined),
  /** The task may start on the chosen data before the leader has ended the pair. */
  "an operator's choice of data has ended its pair": ({ store, task, service }) =>
    recordOf(store, { service, slot: task.slot })?.claims?.some(({ choice }) => choice) === true &&
    store
      .find('tasks', 'slot', slotKey(task))
      .some((other) => isStandby(other) && !shouldRun(other) && other.meta.version === store.index),
  'its job has been run again': ({ task, service }) =>
    task.jobIteration !== undefined && task.jobIteration !== iterationOf(service),
}

/** Makes the world throw as soon as an invariant is violated. */
export function watchAvailability(world: World): void {
  new AvailabilityOracle(world).start()
}

class AvailabilityOracle {
  readonly #world: World
  /** Object ID → when it last changed. The leader may have decided before a recent change. */
  readonly #changedMs = new Map<string, number>()
  /** Service ID → the slots that the leader has taken down by choice, until they run or fail. */
  readonly #takenDown = new Map<string, Set<ReturnType<typeof slotKeyOf>>>()
  /** Keyed by slot name. An event that affects the slot starts its time again. */
  #gaps = new Map<string, Gap>()
  /** The nodes that have been unreachable. */
  readonly #returned = new Set<string>()
  /** The nodes that have left restarts to the leader. */
  readonly #passive = new Set<string>()
  /** How many of each slot's tasks have failed or been rejected. */
  readonly #failures = new Map<string, number>()
  #hasRestartedLeader = false
  #checkAtMs = 0

  constructor(world: World) {
    this.#world = world
  }

  start(): void {
    const world = this.#world
    const { store, clock, afterEachStep } = world.swarm
    store.onCommit((commit) => {
      const changes = commit.type === 'changes' ? commit.changes : []
      for (const { table, before, after } of changes)
        if (table === 'tasks' && before !== undefined) this.#onTask(before, after)
      for (const { id } of changes) this.#changedMs.set(id, clock.monotonicMs())
    })
    afterEachStep.push(() => this.#checkGaps())
    world.afterEachEvent.push((type, subject) => {
      for (const [name, { slot }] of this.#gaps)
        if (subject === undefined || dependsOn(store, slot, subject)) this.#gaps.delete(name)
      if (type === 'stop restarting' && subject !== undefined) this.#passive.add(subject)
      this.#hasRestartedLeader ||= type === 'restart leader'
    })
  }

  #onTask(before: Task, after: Task | undefined): void {
    if (!shouldRun(before)) return
    // A task that has been removed from the store was stopped in the state that it had.
    const { state } = (after ?? before).status
    const isNew = state !== before.status.state
    const hasFailed = isNew && (state === 'failed' || state === 'rejected')
    if (hasFailed) this.#failures.set(slotKey(before), this.#failuresOf(before) + 1)
    if (hasFailed || (isNew && state === 'running'))
      this.#takenDown.get(before.serviceId)?.delete(slotKeyOf(before))
    if (state === 'running' && (after === undefined || !shouldRun(after))) this.#onStop(before)
  }

  #onStop(before: Task): void {
    const { store } = this.#world.swarm
    if (!this.#world.containers.some(({ id }) => id === before.id)) return
    const service = store.get('services', before.serviceId)
    const node = store.get('nodes', before.nodeId)
    if (service === undefined || node === undefined) return
    const others = store.find('tasks', 'serviceId', service.id).filter((other) => {
      return shouldRun(other) && slotKeyOf(other) === slotKeyOf(before)
    })
    const stop = { store, task: before, service, node, others }
    if (this.#isOvertaken(stop) || Object.values(CAUSES).some((applies) => applies(stop))) return
    const problem = this.#choiceProblem(stop)
    const subject = `${before.serviceName}.${before.slot} on ${node.id}`
    if (problem !== undefined) this.#world.fail(`availability: ${subject} was stopped ${problem}`)
  }

  /** Whether the facts have changed while the leader's proposal was in flight. */
  #isOvertaken({ task, service, node, others }: Stop): boolean {
    const { latencyMs, clock } = this.#world.swarm
    const sinceMs = latencyMs > 0 ? clock.monotonicMs() - latencyMs : Infinity
    return [task, service, node, ...others].some(
      ({ id }) => (this.#changedMs.get(id) ?? 0) > sinceMs,
    )
  }

  /** Only an update or a rebalancing may stop a task that could have kept running. */
  #choiceProblem(stop: Stop): string | undefined {
    const { store, task, service, node, others } = stop
    const isOutdated = isDirty(store, service, task)
    // A standby that has just taken over is still a standby to the leader.
    if (isStandby(task) && isOutdated) return undefined
    const isMoving = others.some((other) => other.nodeId !== node.id && !isUnassigned(other))
    if (!isOutdated && !(isMoving && isRebalancing(service))) return 'without a cause'
    const isEarlier = others.some((other) => {
      return other.meta.createdVersion < store.index && !isOnTrial(service, other)
    })
    // The slot may have been in the middle of an earlier update when the phase began.
    if (service.canary !== undefined && !isCanaryNode(service, node) && !isEarlier)
      return 'before the canaries were promoted'
    // A rebalancing never uses the settings for rollbacks.
    const settings = isOutdated ? updateSettings(service) : settingsOf(service.spec.UpdateConfig)
    const { order, parallelism } = settings
    if (order === 'start-first' && canOverlap(stop)) return 'first, in spite of start-first'
    const slots = this.#takenDown.get(service.id) ?? new Set()
    this.#takenDown.set(service.id, slots.add(slotKeyOf(task)))
    const live = store.find('tasks', 'serviceId', service.id).filter(shouldRun)
    // A slot whose new task fits nowhere does not hold up one whose new task does.
    const place = { service, slot: task.slot, site: task.site }
    // Another service may win the capacity in the same pass, as it could in any later one.
    const earlier = store.list('tasks').filter(({ serviceId, status, meta }) => {
      return serviceId === service.id || status.state !== 'assigned' || meta.version < store.index
    })
    const nodesFor = (slot: Place): Node[] =>
      store.list('nodes').filter((n) => suits(slot, n) && hasCapacity(store, slot, n, earlier))
    const fits = nodesFor(place).length > 0
    // An earlier update has taken this slot down, and the present one cannot replace its task.
    const isSkipped = (each: Task): boolean =>
      fits && isDirty(store, service, each) && !nodesFor({ ...each, service }).some(acceptsNewTasks)
    // On a full network, the new task gets the address that the old one is about to give up.
    const isStuck = ({ status: { err } }: Task): boolean =>
      err !== undefined && (fits || err.includes('no free address'))
    // An update skips a slot whose node is down, even if the slot has a standby on another node.
    const hasPrimaryDown = ({ standby }: Task): boolean =>
      standby !== undefined && isDown(store, standby.partnerNodeId)
    const isHeldUp = (each: Task): boolean =>
      isLost(store, each) || hasPrimaryDown(each) || (isUnassigned(each) && isStuck(each))
    const down = slots.values().filter((key) => {
      return live.some((each) => slotKeyOf(each) === key && !isHeldUp(each) && !isSkipped(each))
    })
    const { length } = down.toArray()
    return length > parallelism ? `as one of ${length}, in spite of the parallelism` : undefined
  }

  #checkGaps(): void {
    const world = this.#world
    const { store, clock, unreachable } = world.swarm
    for (const id of unreachable) this.#returned.add(id)
    const nowMs = clock.monotonicMs()
    if (nowMs < this.#checkAtMs) return
    this.#checkAtMs = nowMs + GAP_CHECK_MS
    const isAnyAway = store.list('nodes').some(({ id }) => unreachable.has(id))
    const gaps = new Map<string, Gap>()
    for (const slot of store.list('services').flatMap((each) => wantedSlots(world, each))) {
      // After a restart of the leader, a task with data waits an hour for its node.
      const isPatient = this.#hasRestartedLeader && volumeOf(slot.service.spec) !== undefined
      const isSettled = ({ id }: Node): boolean =>
        !isAnyAway || !(isPatient || this.#returned.has(id))
      if (isServed(world, slot) || excuseFor(world, slot, isSettled) !== undefined) continue
      const { sinceMs = nowMs, hasBackedOff: had = false } = this.#gaps.get(slot.name) ?? {}
      const hasBackedOff = had || slot.tasks.some((task) => this.#isBackingOff(task))
      gaps.set(slot.name, { slot, sinceMs, hasBackedOff })
      const reasons = slot.tasks.map(({ status }) => status.err ?? status.state).join('; ')
      const limitMs = RECOVERY_MS + (hasBackedOff ? RESTART_BACKOFF_MAX_MS : 0)
      ok(nowMs - sinceMs < limitMs, `availability: ${slot.name} stays down (${reasons})`)
    }
    this.#gaps = gaps
  }

  /** Whether the task's slot keeps failing, and only the leader can replace the task. */
  #isBackingOff(task: Task): boolean {
    const { state } = task.status
    const needsLeader =
      state === 'rejected' || (state === 'failed' && this.#passive.has(task.nodeId))
    return needsLeader && this.#failuresOf(task) >= FREE_FAILURES
  }

  #failuresOf(task: Task): number {
    return this.#failures.get(slotKey(task)) ?? 0
  }
}

/** Whether `subject` names a service that uses the slot's volume, or a node that the slot uses. */
function dependsOn(store: StoreView, slot: WantedSlot, subject: string): boolean {
  const tasks = store.find(
    'tasks',
    'slot',
    slotKey({ serviceId: slot.service.id, slot: slot.slot }),
  )
  return [
    ...[slot.service, ...sharers(store, slot.service)].map(({ spec }) => spec.Name),
    ...tasks.map(({ nodeId }) => nodeId),
    recordOf(store, slot)?.current.nodeId,
  ].includes(subject)
}

function isRebalancing({ spec, rebalanceRequest, rebalanceStatus }: Service): boolean {
  const isAsked = rebalanceRequest !== undefined || rebalancesAutomatically(spec.Labels)
  // A move that has begun is completed even if the request is withdrawn.
  return isAsked || rebalanceStatus !== undefined
}

/** Whether nothing keeps the old task and its successor from running together. */
function canOverlap({ store, task, service, others }: Stop): boolean {
  // The successor may have been prepared before the order was changed.
  if (others.some(({ specVersion }) => specVersion < service.specVersion)) return false
  return [task.spec, service.spec.TaskTemplate].every((spec) => {
    const isLimited = spec.Resources !== undefined || (spec.Placement?.MaxReplicas ?? 0) > 0
    const hasOnePort =
      task.ports.length === 1 && isDeepStrictEqual(task.ports, service.endpoint?.ports)
    const isAlone = task.partition?.mode !== 'single' && findPair(store, task) === undefined
    return !isLimited && hasOnePort && isAlone && !usesMacvlan({ spec })
  })
}
