/**
 * Keeps a task on its home node, the node that holds its slot's data. The task is placed elsewhere
 * only if the home node is lost or drained, or would be unable to run the task even after the tasks
 * that are stopping there have stopped. Failures and rejections never move a task: most would recur
 * on any node, and an attempt that did succeed elsewhere would start without the data. A pinned
 * task never moves, and neither does one whose home only lacks a device, which may be back soon.
 *
 * A task that takes its volumes along waits until they have a new home (`planner/move-planner.ts`).
 * Any other task that has to leave its home goes to the node with the newest copy, if there is one.
 * Services that share a volume have one policy (`volumes/volume-policy.ts`) and one home.
 */
import type { DataPolicy } from '../../store/specs/data-policy.ts'
import { COPY_AGE_LABEL, FAILOVER_DELAY_LABEL } from '../../store/specs/volume-failover.ts'
import type { Service } from '../../store/tables/services.ts'
import type { SlotData } from '../../store/tables/slot-volumes.ts'
import { isTerminal, lacksData, type Task } from '../../store/tables/tasks.ts'
import { hasStopped, isLost, isUp } from '../model/node-condition.ts'
import { isJob } from '../model/service-mode.ts'
import { pairHome } from './pair-home.ts'
import type { Plan } from '../plan/plan.ts'
import { isPending, isUnassigned } from '../model/task-state.ts'
import { startsAfresh } from '../volumes/claims.ts'
import { completeCopies } from '../volumes/copy-records.ts'
import { STILL_STOPPING, homeAt, waitingFor, type Home } from './home.ts'
import { ageText, copyText, hostnameOf, moveText } from '../volumes/move-text.ts'
import { allowsNode, partnersOf, sharersOf, type Partner } from '../volumes/partners.ts'
import { requiredHome } from './required-volumes.ts'
import { ownersOf } from '../model/shared-volumes.ts'
import { formatVolumes, hasStarted } from '../model/task-volumes.ts'
import { canGather, policyOf } from '../volumes/volume-policy.ts'
import { findSlotData, hasLocalData, locationOf } from '../volumes/volume-records.ts'
import { returnWait } from '../volumes/returning-nodes.ts'

/** A task whose slot has data. */
interface Claimant {
  readonly plan: Plan
  readonly service: Service
  readonly task: Task
  readonly data: SlotData
  readonly policy: DataPolicy
  /** The node that has the data. */
  readonly home: Home
}

function claimant(plan: Plan, task: Task, data = findSlotData(plan, task)): Claimant | undefined {
  const service = plan.get('services', task.serviceId)
  return service && data && claimantOf(plan, service, task, data)
}

function claimantOf(plan: Plan, service: Service, task: Task, data: SlotData): Claimant {
  const home = homeAt(plan, service, task, data.current)
  return { plan, service, task, data, home, policy: policyOf(plan, service, data) }
}

/** Returns the task's home, or undefined if the task may be assigned to any node. */
export function findHome(plan: Plan, service: Service, task: Task): Home | undefined {
  const paired = pairHome(plan, service, task)
  if (paired !== undefined || !hasLocalData(plan, task)) return paired
  const data = findSlotData(plan, task)
  if (data === undefined) return firstHome(plan, service, task) ?? requiredHome(plan, service, task)
  const slot = claimantOf(plan, service, task, data)
  return movingHome(slot) ?? (mayLeave(slot) ? nextHome(slot) : stayingHome(slot))
}

function movingHome({ plan, data, home }: Claimant): Home | undefined {
  const { phase, toNodeId = '' } = data.move ?? {}
  if (phase !== 'blocked' && phase !== 'first-copy' && phase !== 'final-copy') return undefined
  const reason = moveText(plan.store, data)
  return { ...home, obstacle: reason, reason, ...(toNodeId !== '' && { nextNodeId: toNodeId }) }
}

/** Returns where a task continues that cannot use its home, or undefined to start it empty. */
function nextHome(slot: Claimant): Home | undefined {
  const { plan, service, task, home, policy } = slot
  const other = followPartner(slot) ?? startingHome(plan, service, task) ?? copyHome(slot)
  if (other === undefined && home.obstacle === undefined) return home
  if (other === undefined && policy.onLoss !== 'copy-or-empty') return awaitedHome(slot)
  const next = delayedHome(slot) ?? other
  return startsAfresh(slot.data) ? next : (next ?? requiredHome(plan, service, task))
}

function mayLeave({ plan, service, task, data, home, policy }: Claimant): boolean {
  if (pairHome(plan, service, task) !== undefined) return false
  if (policy.onDrain === 'wait' || home.isTemporary === true) return false
  if (home.obstacle === undefined) return data.isMissing === true
  // Without its volumes, a partner that leaves a full node would work on other files.
  const isTied = policy.onDrain !== 'move' && sharersOf(plan, service.spec, data).length > 0
  return !(isTied && home.lacksCapacity === true)
}

function stayingHome({ home, policy }: Claimant): Home {
  if (home.obstacle === undefined || home.isTemporary === true || policy.onDrain !== 'wait')
    return home
  return { ...home, reason: `${waitingFor(home)} (${policy.waitsBecause}): ${home.obstacle}` }
}

/** Returns the home of a task that can neither run there nor start without its data. */
function awaitedHome(slot: Claimant): Home {
  const { plan, data, home, policy } = slot
  if (policy.onDrain === 'move' && isUp(plan, home.nodeId))
    return { ...home, reason: moveText(plan.store, data) }
  const isTooOld = newestUsableCopy({ ...slot, policy: { ...policy, maxCopyAgeMs: Infinity } })
  const limit = `${COPY_AGE_LABEL}=${ageText(policy.maxCopyAgeMs)}`
  const note = isTooOld ? `, and ${copyText(plan, data, isTooOld.nodeId)} exceeds ${limit}` : ''
  return {
    ...home,
    reason: `${waitingFor(home)} (${policy.waitsBecause}): ${home.obstacle}${note}`,
  }
}

/** Returns the home while its node is down, until the task has waited for the failover delay. */
function delayedHome({ plan, task, home, policy }: Claimant): Home | undefined {
  const { failoverDelayMs: delayMs } = policy
  if (delayMs === 0 || plan.get('nodes', home.nodeId)?.status.state !== 'down') return undefined
  const { nowMs, at, observations } = plan.context
  const waitedMs = observations
    ? nowMs - observations.firstSeenMs(task.id)
    : Date.parse(at) - Date.parse(task.meta.createdAt)
  // The leader has not observed a task that this plan has created.
  const leftMs = plan.store.get('tasks', task.id) ? delayMs - waitedMs : delayMs
  if (leftMs <= 0) return undefined
  const label = `${FAILOVER_DELAY_LABEL}=${ageText(delayMs)}`
  const reason = `${waitingFor(home)} (${label}): ${home.obstacle}`
  return { ...home, reason, retryAtMs: nowMs + leftMs }
}

/** If a drain must lose no write, an evicted first task is awaited, because it may have written. */
function firstHome(plan: Plan, service: Service, task: Task): Home | undefined {
  const isStrict = policyOf(plan, service, undefined).onDrain !== 'leave'
  const [evicted] = isStrict ? startingHomes(plan, service, task) : []
  return (
    startingHome(plan, service, task) ??
    (evicted && { ...evicted, reason: STILL_STOPPING }) ??
    partnerHome(plan, service, task)
  )
}

function startingHome(plan: Plan, service: Service, task: Task): Home | undefined {
  return startingHomes(plan, service, task).find(({ obstacle }) => obstacle === undefined)
}

/** Returns the nodes of the slot's other tasks that are starting, and may already be writing. */
function startingHomes(plan: Plan, service: Service, task: Task): Home[] {
  return plan
    .tasksOfSlot(task)
    .filter((other) => !hasStarted(other) && !hasStopped(plan, other) && hasLocalData(plan, other))
    .filter((other) => !lacksData(other))
    .map((other) => homeAt(plan, service, task, locationOf(plan, other)))
}

/** Returns the node on which a partner is about to create the volume. */
function partnerHome(plan: Plan, service: Service, task: Task): Home | undefined {
  const partners = partnersOf(plan, service.spec, locationOf(plan, task).volumes, task.site)
  const homes = partners
    .flatMap((partner) => placedTasks(plan, partner))
    .map(({ nodeId }) => homeAt(plan, service, task, locationOf(plan, { ...task, nodeId })))
  const home = homes.find(({ obstacle, lacksCapacity }) => !obstacle || lacksCapacity === true)
  const [first] = homes
  if (home !== undefined || first === undefined) return home
  // Once the partner has a record, its volumes can move to a node that suits both.
  const specs = [service, ...partners.map((partner) => partner.service)].map(({ spec }) => spec)
  if (allowsNode(plan, service, first.nodeId) || !canGather(plan.store, specs, task.site))
    return undefined
  const volumes = formatVolumes(first.volumes)
  return {
    ...first,
    reason: `waiting for another service to create ${volumes} on ${first.hostname}`,
  }
}

function placedTasks(plan: Plan, { service, slot }: Partner): Task[] {
  const live = plan.slots.get(service.id, slot)?.live ?? []
  return live.filter((task) => !isUnassigned(task) && !isLost(plan, task))
}

/**
 * Makes the task wait while a partner is finding their next node. Once that partner has started,
 * the slot's record follows it (`services/record-starts.ts`).
 */
function followPartner(slot: Claimant): Home | undefined {
  const { plan, service, data, home } = slot
  const hasCopy = newestUsableCopy(slot) !== undefined
  for (const sharer of sharersOf(plan, service.spec, data)) {
    const placed = placedTasks(plan, sharer).find(({ nodeId }) => nodeId !== home.nodeId)
    const pending = plan.slots.get(sharer.service.id, sharer.slot)?.live.findLast(isPending)
    const copy =
      hasCopy || !sharer.record.copies ? undefined : pending && findFailover(plan, pending)
    const nextNodeId = placed?.nodeId ?? copy?.nodeId
    if (nextNodeId === undefined || !allowsNode(plan, service, nextNodeId)) continue
    const reason =
      `waiting for service ${sharer.service.spec.Name}, which shares ` +
      `${formatVolumes(data.current.volumes)}, to start on node ${hostnameOf(plan, nextNodeId)}`
    return { ...home, obstacle: reason, reason, nextNodeId }
  }
  return undefined
}

/** The task waits until the node has confirmed that its copy is still there, and unchanged. */
function copyHome(slot: Claimant): Home | undefined {
  const { plan, data } = slot
  const home = newestUsableCopy(slot)
  if (home === undefined) return undefined
  const wait = returnWait(plan, slot.task, home.nodeId)
  if (wait !== undefined) return { ...slot.home, reason: wait }
  const { phase, error } = data.move?.toNodeId === home.nodeId ? data.move : {}
  if (phase === 'checked') return home
  const copy = copyText(plan, data, home.nodeId)
  const reason = `checking ${copy}${error === undefined ? '' : `: ${error}`}`
  return { ...home, obstacle: reason, reason, nextNodeId: home.nodeId }
}

/** Prefers the copy that has been checked, and then those on nodes that suit the partners too. */
function newestUsableCopy({ plan, service, task, data, policy }: Claimant): Home | undefined {
  const { nodeId: fromNodeId, volumes } = data.current
  // A drain promises that no write is lost, even if the node goes down before it has finished.
  const isDrained = plan.get('nodes', fromNodeId)?.spec.Availability === 'drain'
  const canMove = data.isMissing !== true && (isDrained || isUp(plan, fromNodeId))
  if (policy.onDrain === 'move' && canMove) return undefined
  if (policy.onLoss === 'wait' || startsAfresh(data)) return undefined
  const checkedId = data.move?.phase === 'checked' ? data.move.toNodeId : undefined
  const oldestMs = Date.parse(plan.context.at) - policy.maxCopyAgeMs
  const sharers = sharersOf(plan, service.spec, data)
  const rank = ({ nodeId }: { readonly nodeId: string }): number => {
    if (nodeId === checkedId) return 0
    return sharers.every((sharer) => allowsNode(plan, sharer.service, nodeId)) ? 1 : 2
  }
  return completeCopies(data)
    .filter(({ nodeId, takenMs, isLeftover }) => {
      if (isLeftover === true && !policy.acceptsLeftovers) return false
      if (nodeId === checkedId) return true
      return takenMs >= oldestMs && ownersOf(plan.store, nodeId, volumes).length === 0
    })
    .toSorted((a, b) => rank(a) - rank(b))
    .map(({ nodeId }) => homeAt(plan, service, task, locationOf(plan, { ...task, nodeId })))
    .find(({ obstacle }) => obstacle === undefined)
}

/** Returns the node with the copy that the task should continue with, if it needs one. */
export function findFailover(plan: Plan, task: Task, data?: SlotData): Home | undefined {
  const slot = claimant(plan, task, data)
  return slot && mayLeave(slot) ? newestUsableCopy(slot) : undefined
}

/** Whether the task cannot run on the node with its volumes, and takes them along from there. */
export function mustMove(plan: Plan, task: Task): boolean {
  const [service, data] = [plan.get('services', task.serviceId), findSlotData(plan, task)]
  if (service === undefined || data === undefined || data.isMissing === true) return false
  if (policyOf(plan, service, data).onDrain !== 'move' || !isUp(plan, data.current.nodeId))
    return false
  return mayLeave(claimantOf(plan, service, task, data))
}

/**
 * Whether the task keeps running while the first copy of its volumes is made for its successor. A
 * job's task does not, because its successor starts the work again anyway.
 */
export function runsDuringMove(plan: Plan, service: Service, task: Task): boolean {
  if (isJob(service.spec) || task.desiredState !== 'running' || isTerminal(task.status.state))
    return false
  const data = findSlotData(plan, task)
  if (data?.current.nodeId !== task.nodeId || data.move?.phase === 'final-copy') return false
  const { specVersion, spec } = service
  const next = { ...task, specVersion, spec: spec.TaskTemplate }
  return findSlotData(plan, next)?.current.nodeId === task.nodeId && mustMove(plan, next)
}

/**
 * Whether `next` is waiting to be assigned to the node on which `previous` uses the slot's data.
 */
export function awaitsVolumeOf(plan: Plan, next: Task, previous: Task): boolean {
  if (!isUnassigned(next) || mustMove(plan, next)) return false
  return findSlotData(plan, next)?.current.nodeId === previous.nodeId
}
