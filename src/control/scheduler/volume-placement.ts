/**
 * Keeps a task on its home node, the node that holds its slot's data. The task is placed elsewhere
 * only if the home node is lost or drained, or would be unable to run the task even after the tasks
 * that are stopping there have stopped. Failures and rejections never make a task leave: most would
 * recur on any node, and an attempt that did succeed elsewhere would start without the data. A
 * pinned task never leaves, nor does one whose home only lacks a device, which may be back soon.
 *
 * A task that takes its volumes along waits until they have a new home (`planner/move-planner.ts`).
 * Any other task that has to leave its home goes to the node with the newest copy, if there is one.
 * Services that share a volume have one policy (`volumes/slot-data.ts`) and one home.
 */
import { nameList } from '../../base/wording.ts'
import { requiredVolumes } from '../../store/specs/compose-mounts.ts'
import { lacksScheduledCopy } from '../../store/specs/data-policy.ts'
import { wantsStandby } from '../../store/specs/standby.ts'
import { COPY_AGE_LABEL, FAILOVER_DELAY_LABEL } from '../../store/specs/volume-failover.ts'
import type { Service } from '../../store/tables/services.ts'
import type { VolumeLocation } from '../../store/tables/slot-volumes.ts'
import { isTerminal, lacksData, type Task } from '../../store/tables/tasks.ts'
import { isUnchangedCopy } from '../../store/tables/volumes.ts'
import { hasStopped, isDrained, isGone, isLost, isUp } from '../model/node-condition.ts'
import { isJob } from '../model/service-mode.ts'
import { overlaps, ownersOf } from '../model/shared-volumes.ts'
import { nodesAt } from '../model/site-slots.ts'
import { isPending, isUnassigned, shouldRun } from '../model/task-state.ts'
import { formatVolumes, hasStarted } from '../model/task-volumes.ts'
import type { Plan } from '../plan/plan.ts'
import { pairAt, pairedSlot, reportsDueMs, takeoverDueMs } from '../state/pair-state.ts'
import { reportOf, startsAfresh } from '../volumes/claims.ts'
import { locationOn } from '../volumes/copy-records.ts'
import { ageText, awaitedText, copyText, hostnameOf, moveText } from '../volumes/move-text.ts'
import { allowsNode, canGather, partnersOf, type Partner } from '../volumes/partners.ts'
import { returnWait } from '../volumes/returning-nodes.ts'
import { dataOfTask, policyOf, type TaskData } from '../volumes/slot-data.ts'
import { hasLocalData, liveTasks, locationOf, tasksOfSlot } from '../volumes/volume-records.ts'
import { STILL_STOPPING, homeAt, waitingReason, type Home } from './home.ts'
import { nodesOfStandbyCopies } from './other-replicas.ts'
import { NODE_FAILURES_MAX } from './ranking.ts'
import { firstNodeOf, groupAnchorsOf, hasOnlyAnchors } from '../../store/specs/single-host.ts'

/** How often a task that waits for a report checks whether the node is down instead. */
const REPORT_RETRY_MS = 1_000

/** Returns the task's home, or undefined if the task may be assigned to any node. */
export function findHome(plan: Plan, service: Service, task: Task): Home | undefined {
  const found = dataOfTask(plan, task, service)
  const data = found && !isShutOut(plan, task, found) ? found : undefined
  const search = new HomeSearch(plan, service, task)
  const paired = search.pairHome(data)
  if (paired !== undefined || !hasLocalData(plan, task)) return paired
  return data === undefined ? search.firstHome() : search.dataHome(data)
}

/** Returns the node with the copy that the task should continue with, if it needs one. */
export function findFailover(
  plan: Plan,
  task: Task,
  data = dataOfTask(plan, task),
): Home | undefined {
  const search = data && new HomeSearch(plan, data.service, task)
  if (data === undefined || awaitedText(data.store, data.record) !== undefined) return undefined
  return search?.isFree(data) ? search.usableCopy(data) : undefined
}

/** Whether the task cannot run on the node with its volumes, and takes them along from there. */
export function mustMove(plan: Plan, task: Task, data = dataOfTask(plan, task)): boolean {
  if (data === undefined || data.record.isMissing === true) return false
  if (data.policy.onDrain !== 'move' || !isUp(plan, data.current.nodeId)) return false
  return new HomeSearch(plan, data.service, task).isFree(data)
}

/**
 * Whether the task keeps running while the first copy of its volumes is made for its successor. A
 * job's task does not, because its successor starts the work again anyway.
 */
export function runsDuringMove(plan: Plan, service: Service, task: Task): boolean {
  if (isJob(service.spec) || task.desiredState !== 'running' || isTerminal(task.status.state))
    return false
  const data = dataOfTask(plan, task)
  if (data?.current.nodeId !== task.nodeId || data.move?.phase === 'final-copy') return false
  const next = { ...task, specVersion: service.specVersion, spec: service.spec.TaskTemplate }
  const nextData = dataOfTask(plan, next)
  return nextData?.current.nodeId === task.nodeId && mustMove(plan, next, nextData)
}

class HomeSearch {
  readonly #plan: Plan
  readonly #service: Service
  readonly #task: Task

  constructor(plan: Plan, service: Service, task: Task) {
    this.#plan = plan
    this.#service = service
    this.#task = task
  }

  dataHome(data: TaskData): Home | undefined {
    const { move, policy } = data
    const home = this.#at(data.current)
    const awaited = awaitedText(data.store, data.record)
    if (awaited !== undefined)
      return { ...heldAt(home, awaited), retryAtMs: this.#plan.context.nowMs + REPORT_RETRY_MS }
    if (move !== undefined && move.phase !== 'checking' && move.phase !== 'checked') {
      const held = heldAt(home, moveText(data.store, data.record))
      return move.toNodeId === '' ? held : { ...held, nextNodeId: move.toNodeId }
    }
    if (mayLeave(data, home)) return this.#nextHome(data, home)
    const isPinned = home.obstacle && !home.isTemporary && policy.onDrain === 'wait'
    return isPinned ? { ...home, reason: waitingReason(home, policy.waitsBecause) } : home
  }

  /** Returns where a task continues that cannot use its home, or undefined to start it empty. */
  #nextHome(data: TaskData, home: Home): Home | undefined {
    const other =
      this.#networkHome(data, home) ??
      this.#followPartner(data, home) ??
      this.#startingHomes().find(isSuitable) ??
      this.#copyHome(data, home)
    if (other === undefined && isSuitable(home)) return home
    if (other === undefined && data.policy.onLoss !== 'copy-or-empty')
      return this.#awaitedHome(data, home)
    const next = this.#delayedHome(data, home) ?? other
    return startsAfresh(data.record) ? next : (next ?? this.#requiredHome())
  }

  /** Whether the task leaves the node that has its data, and no pair holds it back. */
  isFree(data: TaskData): boolean {
    return this.pairHome(data) === undefined && mayLeave(data, this.#at(data.current))
  }

  /** Returns the home of a task that can neither run there nor start without its data. */
  #awaitedHome(data: TaskData, home: Home): Home {
    const { store, record, policy } = data
    if (policy.onDrain === 'move' && isUp(this.#plan, home.nodeId))
      return { ...home, reason: moveText(store, record) }
    const tooOld = this.usableCopy(data, Infinity)
    const limit = `${COPY_AGE_LABEL}=${ageText(policy.maxCopyAgeMs)}`
    const none = lacksScheduledCopy(policy)
      ? ', and there is no scheduled copy to fail over to'
      : ''
    const note = tooOld ? `, and ${copyText(store, record, tooOld.nodeId)} exceeds ${limit}` : none
    return { ...home, reason: waitingReason(home, policy.waitsBecause) + note }
  }

  /** Returns the home while its node is down, until the task has waited for the failover delay. */
  #delayedHome({ store, node, policy }: TaskData, home: Home): Home | undefined {
    const { failoverDelayMs: delayMs } = policy
    if (delayMs === 0 || node?.status.state !== 'down') return undefined
    const [{ nowMs, at, observations }, { id, meta }] = [this.#plan.context, this.#task]
    const waitedMs = observations
      ? nowMs - observations.firstSeenMs(id)
      : Date.parse(at) - Date.parse(meta.createdAt)
    // The leader has not observed a task that this plan has created.
    const leftMs = store.get('tasks', id) ? delayMs - waitedMs : delayMs
    if (leftMs <= 0) return undefined
    const reason = waitingReason(home, `${FAILOVER_DELAY_LABEL}=${ageText(delayMs)}`)
    return { ...home, reason, retryAtMs: nowMs + leftMs }
  }

  /**
   * A task cannot start before the owner of its network, so it waits for the owner to find their
   * next node. If only the task has data, it finds that node, and the owner starts there first.
   */
  #networkHome(data: TaskData, home: Home): Home | undefined {
    const owner = data.sharers.find((other) => usesNetworkOf(data, other))
    if (owner !== undefined && !leads(data, owner))
      return heldAt(home, `waiting for service ${owner.service.spec.Name}, whose network it uses`)
    const [placed] = data.sharers
      .filter((other) => usesNetworkOf(other, data) && leads(other, data))
      .flatMap(({ record }) => placedTasks(this.#plan, record))
      .filter(({ nodeId }) => nodeId !== home.nodeId)
    return placed && this.#on(placed.nodeId)
  }

  /**
   * Makes the task wait while a partner is finding their next node. Once that partner has started,
   * the slot's record follows it (`services/record-starts.ts`). A partner that cannot start is not
   * awaited, unless only it has a copy to fail over to.
   */
  #followPartner(data: TaskData, home: Home): Home | undefined {
    const plan = this.#plan
    for (const { service, record } of data.sharers) {
      const live = liveTasks(plan, record)
      const hasCopy = record.copies && live.some((task) => findFailover(plan, task))
      const mustFollow = hasCopy && !this.usableCopy(data)
      const placed = placedTasks(plan, record)
        .filter((task) => mustFollow || !keepsBeingRejected(plan, task))
        .find(({ nodeId }) => nodeId !== home.nodeId)
      const pending = live.findLast(isPending)
      const copy = mustFollow && pending ? findFailover(plan, pending) : undefined
      const nextNodeId = placed?.nodeId ?? copy?.nodeId
      if (nextNodeId === undefined || !allowsNode(plan, this.#service, nextNodeId)) continue
      const reason =
        `waiting for service ${service.spec.Name}, which shares ` +
        `${formatVolumes(home.volumes)}, to start on node ${hostnameOf(plan, nextNodeId)}`
      return { ...heldAt(home, reason), nextNodeId }
    }
    return undefined
  }

  /** The task waits until the node has confirmed that its copy is still there, and unchanged. */
  #copyHome(data: TaskData, home: Home): Home | undefined {
    const copy = this.usableCopy(data)
    if (copy === undefined) return undefined
    const wait = returnWait(this.#plan, this.#task, copy.nodeId)
    if (wait !== undefined) return { ...home, reason: wait }
    if (data.isFailingOverTo(copy.nodeId)) return copy
    const { error } = data.move?.toNodeId === copy.nodeId ? data.move : {}
    const check = `checking ${copyText(data.store, data.record, copy.nodeId)}`
    const reason = error === undefined ? check : `${check}: ${error}`
    return { ...heldAt(copy, reason), nextNodeId: copy.nodeId }
  }

  /** Prefers the copy that has been checked, then those that suit the partners, then the newest. */
  usableCopy(data: TaskData, maxAgeMs = data.policy.maxCopyAgeMs): Home | undefined {
    const [plan, { current, record, policy }] = [this.#plan, data]
    // A drain promises that no write is lost, even if the node goes down before it has finished.
    const canMove = isDrained(plan, current.nodeId) || isUp(plan, current.nodeId)
    if (policy.onDrain === 'move' && canMove && record.isMissing !== true) return undefined
    if (policy.onLoss === 'wait' || startsAfresh(record)) return undefined
    const oldestMs = Date.parse(plan.context.at) - maxAgeMs
    const rank = (nodeId: string): number => {
      if (data.isFailingOverTo(nodeId)) return 0
      return data.sharers.every(({ service }) => allowsNode(plan, service, nodeId)) ? 1 : 2
    }
    return data.copies
      .filter(({ nodeId, takenMs, isLeftover }) => {
        if (isLeftover === true && !policy.acceptsLeftovers) return false
        if (data.isFailingOverTo(nodeId)) return true
        return takenMs >= oldestMs && ownersOf(plan.store, nodeId, current.volumes).length === 0
      })
      .toSorted((a, b) => rank(a.nodeId) - rank(b.nodeId))
      .map(({ nodeId }) => this.#on(nodeId))
      .find(isSuitable)
  }

  /** Returns the home of a task whose slot has no data yet. */
  firstHome(): Home | undefined {
    const homes = this.#startingHomes()
    // If a drain must lose no write, an evicted task is awaited, because it may have written.
    const [evicted] = policyOf(this.#plan.store, this.#service).onDrain === 'leave' ? [] : homes
    const own = homes.find(isSuitable) ?? (evicted && { ...evicted, reason: STILL_STOPPING })
    return own ?? this.#groupHome() ?? this.#partnerHome() ?? this.#requiredHome()
  }

  /** Returns the node that `skein deploy` has chosen for a new group, for the sake of a member. */
  #groupHome(): Home | undefined {
    const [nodeId] = groupAnchorsOf(this.#task.spec).flatMap((anchor) => firstNodeOf(anchor) ?? [])
    if (nodeId === undefined || isGone(this.#plan.store, nodeId)) return undefined
    const home = this.#on(nodeId)
    // The client does not know everything that a task needs, such as its image's platform.
    return home.lacksCapacity === false && home.isTemporary !== true ? undefined : home
  }

  /** Returns the nodes of the slot's other tasks that are starting, and may already be writing. */
  #startingHomes(): Home[] {
    const plan = this.#plan
    return tasksOfSlot(plan, this.#task)
      .filter((other) => !hasStarted(other) && !hasStopped(plan, other))
      .filter((other) => hasLocalData(plan, other) && !lacksData(other))
      .map((other) => this.#at(locationOf(plan, other)))
  }

  /** Returns the node on which a partner is about to create the volume. */
  #partnerHome(): Home | undefined {
    const [plan, own, partners] = [this.#plan, this.#service, this.#partners()]
    const homes = partners
      .flatMap(({ service, slot }) => placedTasks(plan, { serviceId: service.id, slot }))
      .map(({ nodeId }) => this.#on(nodeId))
    const home = homes.find(({ obstacle, lacksCapacity }) => !obstacle || lacksCapacity === true)
    const [first] = homes
    if (home !== undefined || first === undefined) return home
    // Once the partner has a record, its volumes can move to a node that suits both.
    const specs = [own.spec, ...partners.map(({ service }) => service.spec)]
    if (allowsNode(plan, own, first.nodeId) || !canGather(plan.store, specs, this.#task.site))
      return undefined
    const place = `${formatVolumes(first.volumes)} on ${first.hostname}`
    return { ...first, reason: `waiting for another service to create ${place}` }
  }

  /**
   * Returns a node with the external volumes that the task and its partners require. Such a volume
   * exists before its service, and no node creates it. Nodes report it once a service requires it.
   */
  #requiredHome(): Home | undefined {
    const [plan, { store }, task] = [this.#plan, this.#plan, this.#task]
    const specs = [task.spec, ...this.#partners().map(({ service }) => service.spec.TaskTemplate)]
    const names = [...new Set(specs.flatMap((spec) => requiredVolumes(store, spec)))]
    if (names.length === 0) return undefined
    const nodes = nodesAt(plan, task.site).filter(({ id }) => !isGone(store, id))
    const holds = (nodeId: string, name: string): boolean => {
      const report = reportOf(store, nodeId, name)
      return report !== undefined && !isUnchangedCopy(report)
    }
    const replicasOn = (nodeId: string): number =>
      plan.tasksOfNode(nodeId).filter((t) => t.serviceId === task.serviceId && shouldRun(t)).length
    const homes = nodes
      .filter(({ id }) => names.every((name) => holds(id, name)))
      .map(({ id }) => this.#at(locationOn(store, id, names)))
      .toSorted((a, b) => replicasOn(a.nodeId) - replicasOn(b.nodeId))
    if (homes.length > 0) return homes.find(isSuitable) ?? homes[0]
    const silent = nodes.filter(({ status }) => status.state !== 'ready')
    const hostnames = silent.map(({ description }) => description.hostname).toSorted()
    const reason =
      `waiting for a node that has the external ${formatVolumes(names)}` +
      (silent.length === 0 ? '' : `; no answer from ${nameList(hostnames, 10)}`)
    return heldAt({ nodeId: '', hostname: 'one of the nodes', volumes: names }, reason)
  }

  /** Returns the primary's node if the task, or a job on the same data, is bound to a pair. */
  pairHome(data: TaskData | undefined): Home | undefined {
    const plan = this.#plan
    if (plan.indexes.standbys.size === 0 && !wantsStandby(this.#service.spec.Labels))
      return undefined
    const own = pairedSlot(plan, this.#task)
    const paired = own ?? (data && pairAt(plan, data.current))
    if (paired === undefined) return data === undefined ? this.#homeAfterDrain() : undefined
    const { pair, standby } = paired
    const home = this.#on(pair.primaryNodeId)
    const retryAtMs = (own ? takeoverDueMs(plan, own) : reportsDueMs(plan, paired)) ?? -Infinity
    if (retryAtMs > plan.context.nowMs) {
      const reason =
        `waiting to learn whether the standby of ${standby.serviceName}.${pair.slot} on node ` +
        `${hostnameOf(plan, standby.nodeId)} has taken over`
      return { ...heldAt(home, reason), retryAtMs }
    }
    if (own === undefined) return home
    return data === undefined ? this.#preferred(home) : ifIncomplete(data, home, standby.nodeId)
  }

  /** The node of the retired standby already has the image. */
  #homeAfterDrain(): Home | undefined {
    const [plan, { serviceId, slot, predecessor = '' }] = [this.#plan, this.#task]
    const retired = plan.slots.get(serviceId, slot)?.standbys.at(-1)
    const oldId = plan.get('tasks', predecessor)?.nodeId ?? ''
    if (retired?.standby?.partnerNodeId !== oldId || !isDrained(plan, oldId)) return undefined
    const isActive = plan.get('nodes', retired.nodeId)?.spec.Availability === 'active'
    return isActive ? this.#preferred(this.#on(retired.nodeId)) : undefined
  }

  /** A task without data only prefers its home. */
  #preferred(home: Home): Home | undefined {
    const predecessor = this.#plan.get('tasks', this.#task.predecessor ?? '')
    if (!isSuitable(home) || predecessor?.status.state === 'rejected') return undefined
    return { ...home, reason: `waiting for node ${home.hostname}: ${STILL_STOPPING}` }
  }

  #partners(): Partner[] {
    const { volumes } = locationOf(this.#plan, this.#task)
    return partnersOf(this.#plan, this.#service.spec, volumes, this.#task.site)
  }

  #on(nodeId: string): Home {
    return this.#at(locationOf(this.#plan, this.#task, nodeId))
  }

  #at(location: VolumeLocation): Home {
    return homeAt(this.#plan, this.#service, this.#task, location)
  }
}

/**
 * Whether the task mounts none of its home's volumes any more, and would wait for them in vain:
 * their move is blocked, or a job's new volume belongs to a standby on that node.
 */
function isShutOut(plan: Plan, task: Task, { service, current, move }: TaskData): boolean {
  const isStuck =
    move?.phase === 'blocked' ||
    (isJob(service.spec) && nodesOfStandbyCopies(plan, task).has(current.nodeId))
  return isStuck && !overlaps(locationOf(plan, task, current.nodeId).volumes, current.volumes)
}

function usesNetworkOf(guest: TaskData, owner: TaskData): boolean {
  return guest.service.spec.TaskTemplate.RunOptions?.networkOwner === owner.service.spec.Name
}

function leads(guest: TaskData, owner: TaskData): boolean {
  return hasOnlyAnchors(owner.current) && !hasOnlyAnchors(guest.current)
}

function mayLeave({ record, policy, sharers }: TaskData, home: Home): boolean {
  if (policy.onDrain === 'wait' || home.isTemporary === true) return false
  if (isSuitable(home)) return record.isMissing === true
  // Without its volumes, a partner that leaves a full node would work on other files.
  return policy.onDrain === 'move' || sharers.length === 0 || home.lacksCapacity !== true
}

/**
 * A standby that took over during an update lacks the volumes that the update has added. The next
 * task stays pending, so that the running one is not stopped for it.
 */
function ifIncomplete(data: TaskData, home: Home, standbyNodeId: string): Home | undefined {
  if (data.current.nodeId !== home.nodeId) return undefined
  const left = data.record.earlier?.find(({ name, nodeId }) => {
    const isLacking = home.volumes.includes(name) && !reportOf(data.store, home.nodeId, name)
    return isLacking && nodeId === standbyNodeId
  })
  if (left === undefined) return undefined
  const reason =
    `waiting for volume ${left.name}, which stayed on node ${left.hostname} in a takeover; ` +
    `copy it to node ${home.hostname}, or roll the service back`
  return heldAt(home, reason)
}

function placedTasks(plan: Plan, slot: Pick<Task, 'serviceId' | 'slot'>): Task[] {
  return liveTasks(plan, slot).filter((task) => !isUnassigned(task) && !isLost(plan, task))
}

/** Whether the scheduler has tried a second node if there is one, or the slot is backing off. */
function keepsBeingRejected({ context }: Plan, task: Task): boolean {
  const backoffMs = context.observations?.slotFailures.backoffMs(task) ?? 0
  return task.status.state === 'rejected' && (task.attempt >= NODE_FAILURES_MAX || backoffMs > 0)
}

function isSuitable({ obstacle }: Home): boolean {
  return obstacle === undefined
}

/** Keeps the task pending, whether or not the node could run it. */
function heldAt(location: VolumeLocation, reason: string): Home {
  return { ...location, obstacle: reason, reason }
}
