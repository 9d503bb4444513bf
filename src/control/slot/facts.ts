/**
 * The facts about one slot, which are all that the rules (`rules.ts`) may read. They describe one
 * state of the plan, never change it, and are computed when a rule first asks for them.
 */
import { NS_PER_MS } from '../../base/numbers.ts'
import { features } from '../../store/features.ts'
import { buildSuccessor, restartDelayNs } from '../../store/specs/restart-policy.ts'
import { stopsBeforeDownload } from '../../store/specs/service-labels.ts'
import { isPerSite } from '../../store/specs/site-replicas.ts'
import { OLD_TASK_WAIT_MS, awaitsHandover } from '../../store/specs/task-handover.ts'
import { acceptsNewTasks } from '../../store/tables/nodes.ts'
import { isBetweenRuns } from '../../store/tables/schedule-status.ts'
import type { Service } from '../../store/tables/services.ts'
import { isTerminal, compareTaskStates, type Task } from '../../store/tables/tasks.ts'
import { isAllocated } from '../allocator/endpoints.ts'
import { isCanaryNode, promotedService } from '../model/canaries.ts'
import { isEligible } from '../model/eligible-nodes.ts'
import { hasStopped, isLost } from '../model/node-condition.ts'
import { isJob, isOnHold, iterationOf } from '../model/service-mode.ts'
import { isAtSite, siteOfSlot, slotsAt } from '../model/site-slots.ts'
import { buildSlot, emptySlot, type Slot, type SlotKey } from '../model/slot-index.ts'
import { isUnplaced } from '../model/task-state.ts'
import { updateSettings } from '../model/update-settings.ts'
import type { ServiceContext } from '../plan/service-work.ts'
import { runsDuringMove } from '../scheduler/volume-placement.ts'
import { canReload } from '../state/config-reload.ts'
import { isDirty } from '../state/outdated-tasks.ts'
import { canTakeOver, isHeldByPair, pairedSlot } from '../state/pair-state.ts'
import { awaitsDependency } from '../state/site-dependencies.ts'
import { siteState } from '../state/site-state.ts'
import { awaitsPromotion, replacementSource } from '../state/slot-spec.ts'
import { isServing, maySurviveOutage } from '../state/slots.ts'
import { isUnneededSuccessor } from '../volumes/returning-nodes.ts'
import { hasLocalData } from '../volumes/volume-records.ts'
import { SlotDataFacts } from './data-facts.ts'
import type { Choice } from './decision.ts'
import { deviceWait } from './device-waits.ts'
import { findLateness, type Lateness } from './late-facts.ts'
import { findRebalance, type Rebalance } from './rebalance-facts.ts'
import { findUpdate, type SlotUpdate } from './update-facts.ts'

/** How long a healthy node may take to restart its own task, on top of the policy's delay. */
export const LEADER_RESTART_GRACE_MS = 15_000

/** Each task that should run has the first of these roles that describes it. */
type Role =
  /** It is being prepared, and has not been told to start. */
  | 'preparing'
  /** The task's node is drained, and it runs while its volumes are first copied. */
  | 'moving'
  /** The task's node is drained, and it runs until its successor has been prepared. */
  | 'draining'
  /** The task's node is down, but may still be running it. */
  | 'unreachable'
  /** The task's node is drained, down or removed. */
  | 'lost'
  | 'ended'
  /** It is pending, starting or running. */
  | 'active'

const NONE: readonly Task[] = []

export class SlotFacts implements Slot {
  readonly key: SlotKey
  readonly number: number
  readonly nodeId: string
  readonly all: readonly Task[]
  /** `tasks` and `live` leave out the tasks of a job's earlier runs. */
  readonly tasks: readonly Task[]
  readonly live: readonly Task[]
  readonly standbys: readonly Task[]
  /** The tasks of a job's earlier runs that are not marked for removal. */
  readonly earlierRuns: readonly Task[]
  readonly choice: Choice | undefined
  readonly isJob: boolean
  /** Whether the service has canaries, and this slot is not one of them. */
  readonly awaitsPromotion: boolean
  /** The service as it applies to this slot. It has the promoted spec if the slot awaits one. */
  readonly service: Service
  readonly #context: ServiceContext
  #roles: readonly Role[] | undefined
  #outdated: Map<Task, boolean> | undefined

  constructor(context: ServiceContext, key: SlotKey, choice?: Choice) {
    const { plan, service } = context
    const slot = plan.slots.get(service.id, key) ?? emptySlot(key)
    this.#context = context
    this.key = key
    this.choice = choice
    this.number = slot.number
    this.nodeId = slot.nodeId
    this.all = slot.all
    this.standbys = slot.standbys
    this.isJob = isJob(service.spec)
    const isCurrent = (task: Task): boolean => task.jobIteration === iterationOf(service)
    const run = this.isJob ? (buildSlot(key, slot.tasks.filter(isCurrent)) ?? emptySlot(key)) : slot
    this.tasks = run.tasks
    this.live = run.live
    this.earlierRuns = this.isJob ? slot.tasks.filter((task) => !isCurrent(task)) : NONE
    this.awaitsPromotion = slot.all.length > 0 && awaitsPromotion(this.#context, slot)
    this.service = this.awaitsPromotion ? promotedService(service) : service
  }

  get nowMs(): number {
    return this.#context.plan.context.nowMs
  }

  /** The service as it is stored. */
  get storedService(): Service {
    return this.#context.service
  }

  get isOnHold(): boolean {
    return isOnHold(this.service)
  }

  get isBetweenRuns(): boolean {
    return this.isJob && isBetweenRuns(this.service)
  }

  /** False if the slot's node has been removed, or if its site no longer runs this slot. */
  get hasPlace(): boolean {
    const { plan, service } = this.#context
    if (this.nodeId !== '') return plan.get('nodes', this.nodeId) !== undefined
    if (!isPerSite(plan.store, service.spec)) return true
    const { site } = this
    if (site === undefined || !slotsAt(plan, service, site).includes(this.number)) return false
    return siteState(plan, service, site) !== 'absent'
  }

  get site(): string | undefined {
    return siteOfSlot(this.#context.plan, this.storedService, this.number)
  }

  /** What the node of a global slot allows. Undefined for a replica. */
  get ownNode(): { isEligible: boolean; isOpen: boolean; isCanary: boolean } | undefined {
    const { plan, service } = this.#context
    const node = this.nodeId === '' ? undefined : plan.get('nodes', this.nodeId)
    if (node === undefined) return undefined
    return {
      isEligible: isEligible(plan.store, service, node),
      isOpen: acceptsNewTasks(node),
      isCanary: isCanaryNode(service, node),
    }
  }

  get isHeldByPair(): boolean {
    return isHeldByPair(this.#context.plan, { serviceId: this.service.id, slot: this.number })
  }

  get hasReadyStandby(): boolean {
    const { plan } = this.#context
    const paired = pairedSlot(plan, { serviceId: this.service.id, slot: this.number })
    return paired !== undefined && canTakeOver(plan, paired)
  }

  /** Whether a successor can be prepared while the old task runs. */
  get hasHandovers(): boolean {
    return features(this.#context.plan.store).handovers
  }

  get downloadsFirst(): boolean {
    return this.hasHandovers && !stopsBeforeDownload(this.service.spec.Labels)
  }

  get updateOrder(): 'stop-first' | 'start-first' {
    return updateSettings(this.service).order
  }

  /** Undefined if the slot cannot take part in an update at the moment. */
  get update(): SlotUpdate | undefined {
    if (this.isJob || this.awaitsPromotion || !isAllocated(this.service)) return undefined
    return findUpdate(this.#context, this)
  }

  get lateness(): Lateness | undefined {
    return findLateness(this.#context, this)
  }

  get rebalance(): Rebalance | undefined {
    return findRebalance(this.#context, this)
  }

  get data(): SlotDataFacts {
    return new SlotDataFacts({ ...this.#context, service: this.service }, this.number)
  }

  /** Returns the tasks that should run and have the role, oldest first. */
  withRole(role: Role): readonly Task[] {
    const roles = (this.#roles ??= this.live.map((task) => this.#roleOf(task)))
    return roles.includes(role) ? this.live.filter((_, index) => roles[index] === role) : NONE
  }

  /** Returns the newest task that should run, if it has the role. Only it can need a successor. */
  newest(role: Role): Task | undefined {
    const task = this.live.at(-1)
    return task !== undefined && this.withRole(role).includes(task) ? task : undefined
  }

  #roleOf(task: Task): Role {
    if (awaitsHandover(task)) return 'preparing'
    if (!this.isLost(task)) return isTerminal(task.status.state) ? 'ended' : 'active'
    if (this.runsDuringMove(task)) return 'moving'
    if (this.maySurviveOutage(task)) return 'unreachable'
    return this.#coversDownload(task) ? 'draining' : 'lost'
  }

  /**
   * A job's task is not worth keeping, because its successor starts the work again. Nor is a task
   * that leaves its data behind, because everything that it still writes would be lost.
   */
  #coversDownload(task: Task): boolean {
    if (this.isJob || this.nodeId !== '' || !this.downloadsFirst) return false
    if (this.hasStopped(task) || task.status.state !== 'running') return false
    if (hasLocalData(this.#context.plan, task)) return false
    return this.live.slice(this.live.indexOf(task) + 1).every((next) => {
      if (awaitsHandover(next)) return true
      const isEarly = compareTaskStates(next.status.state, 'ready') < 0
      return isEarly && !this.isLost(next) && !isUnplaced(next)
    })
  }

  isLost(task: Task): boolean {
    return isLost(this.#context.plan, task)
  }

  isServing(task: Task): boolean {
    return isServing(this.#context.plan, task)
  }

  hasStopped(task: Task): boolean {
    return hasStopped(this.#context.plan, task)
  }

  maySurviveOutage(task: Task): boolean {
    return maySurviveOutage(this.#context.plan, task)
  }

  runsDuringMove(task: Task): boolean {
    return runsDuringMove(this.#context.plan, this.service, task)
  }

  isUnneededSuccessor(task: Task): boolean {
    return isUnneededSuccessor(this.#context.plan, task)
  }

  isAtSite(task: Task): boolean {
    return isAtSite(this.#context.plan.get('nodes', task.nodeId), this.site)
  }

  isOutdated(task: Task): boolean {
    if (task.specVersion === this.service.specVersion) return false
    const known = (this.#outdated ??= new Map<Task, boolean>())
    const answer = known.get(task) ?? isDirty(this.#context.plan, this.service, task)
    known.set(task, answer)
    return answer
  }

  canReload(task: Task): boolean {
    return canReload(this.#context.plan, this.service, task)
  }

  /**
   * Returns the service with the spec for a successor of `old` outside an update. It is undefined
   * if the old spec can no longer run, and the slot's site must not run the current one yet.
   */
  successorSource(old: Task): Service | undefined {
    const { store } = this.#context.plan
    const source = replacementSource(store, this.service, old)
    const mustWait = source === this.service && awaitsDependency(store, this.service, this.number)
    return mustWait ? undefined : source
  }

  /** Whether the task has the spec that a successor of `old` would get now. */
  isSuccessorOf(task: Task, old: Task): boolean {
    const source = this.successorSource(old)
    return source !== undefined && !isDirty(this.#context.plan, promotedService(source), task)
  }

  /** Returns the task with which its node restarts `task`, or undefined if that exists already. */
  restartOf(task: Task): Task | undefined {
    const { plan } = this.#context
    const status = plan.status('assigned', 'restarted by the leader')
    const successor = buildSuccessor(task, status, features(plan.store))
    return plan.get('tasks', successor.id) ? undefined : { ...successor, meta: plan.newMeta() }
  }

  /** Returns the task as the leader rejects it. */
  rejected(task: Task, reason: string): Task {
    return { ...task, status: this.#context.plan.finalStatus(task, 'rejected', reason) }
  }

  endedAtMs(task: Task): number {
    return this.#context.observations.endedAtMs(task.id)
  }

  /** When the leader restarts a task that has ended. Nodes do not restart a rejected task. */
  restartAtMs(task: Task): number {
    const delayMs = restartDelayNs(task.spec.RestartPolicy) / NS_PER_MS
    return this.retryAtMs(task, delayMs) + (isRejected(task) ? 0 : LEADER_RESTART_GRACE_MS)
  }

  /** Returns the end of a delay after `task` has ended, which grows if the slot keeps failing. */
  retryAtMs(task: Task, delayMs: number): number {
    const backoffMs = this.#context.observations.slotFailures.backoffMs(task)
    return this.endedAtMs(task) + Math.max(delayMs, backoffMs)
  }

  /** When a task is told to start, even if it is still waiting for a predecessor or a node. */
  startByMs(task: Task): number {
    return this.#context.observations.firstSeenMs(task.id) + OLD_TASK_WAIT_MS
  }

  /** Until when the task may be running under a lease. */
  leaseEndMs(task: Task): number {
    return this.#context.plan.context.leases?.heldUntilMs(task) ?? 0
  }

  /** When to check again whether another node has the task's device. It is now if one does. */
  deviceDueMs(task: Task): number | undefined {
    return deviceWait({ ...this.#context, service: this.service }, task)
  }
}

export function isRejected({ status, nodeId }: Task): boolean {
  return status.state === 'rejected' || nodeId === ''
}
