/**
 * The facts about a slot that has or wants a standby (docs/internals/slot.md#standbys). The two
 * nodes of a pair decide alone, so the store may describe an earlier turn.
 */
import { defined } from '../../base/assert.ts'
import { NS_PER_MS } from '../../base/numbers.ts'
import { features } from '../../store/features.ts'
import { restartDelayNs } from '../../store/specs/restart-policy.ts'
import { pairReportOf, partnerOf, type Pair } from '../../store/specs/standby.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import type { Task, TaskStandby } from '../../store/tables/tasks.ts'
import { isAllocated } from '../allocator/endpoints.ts'
import { isGone, isDrained, isUp } from '../model/node-condition.ts'
import type { Slot } from '../model/slot-index.ts'
import { isReloading, hasFailedReload } from '../state/config-reload.ts'
import { isDirty } from '../state/outdated-tasks.ts'
import type { ServiceContext } from '../plan/service-work.ts'
import { replacementSource } from '../state/slot-spec.ts'
import { isServing } from '../state/slots.ts'
import { updateSettings } from '../model/update-settings.ts'
import type { Plan } from '../plan/plan.ts'
import { waitsFor } from '../volumes/returning-nodes.ts'
import { measureNode } from '../plan/measure-node.ts'
import { reservationOf } from '../plan/node-usage.ts'
import { isAtSite } from '../model/site-slots.ts'
import {
  isTakeoverPending,
  takeoverDueMs,
  reportsDueMs,
  isTrying,
  canTakeOver,
  rollbackOf,
  lastNodeChangeMs,
  type PairedSlot,
} from '../state/pair-state.ts'
import { dataOfPair, recordWithStandby, recordsAfterPair } from '../volumes/pair-volumes.ts'
import { StandbyPlacement, isSameSite } from '../scheduler/standby-placement.ts'
import { isUnassigned, shouldRun } from '../model/task-state.ts'
import { reportOf } from '../volumes/claims.ts'
import { allowsNode } from '../volumes/partners.ts'
import { onRejoinedNode } from '../volumes/reported-volumes.ts'
import { usersOf } from '../model/shared-volumes.ts'
import { hasLocalData } from '../volumes/volume-records.ts'

/** How long a standby's node may be down before another node takes its place. */
export const RETIRE_AFTER_MS = 5 * 60_000

/** After a takeover on an old copy, the other node has this long to return with its newer data. */
const NEWER_DATA_WAIT_MS = 86_400_000

/** The delay before a standby that has ended is replaced, on top of its restart delay. */
export const REPLACE_AFTER_MS = 30_000

/** How long after a takeover a standby that is no longer wanted may wait for its first copy. */
const COPY_BACK_WAIT_MS = 60_000

export const CONTACT_RETRY_MS = 1_000

export interface StandbyContext extends ServiceContext {
  /** Undefined if the service must not have standbys. */
  readonly delayMs: number | undefined
  /** Returns a node for a new standby. If there is none, the slot is planned again later. */
  readonly findNode: (primary: Task) => string | undefined
}

/** Returns the standby that a slot without one can get now. */
export function newStandby(context: StandbyContext, slot: Slot): Task | undefined {
  const { plan, delayMs } = context
  const primary = steadyPrimary(context, slot)
  if (primary === undefined || delayMs === undefined) return undefined
  const data = dataOfPair(plan, primary)
  if (data && (data.move || data.hasChoice || data.current.nodeId !== primary.nodeId))
    return undefined
  const nodeId = context.findNode(primary)
  if (nodeId === undefined) return undefined
  const mark = { pairId: plan.newId(), partnerNodeId: primary.nodeId, turn: 0, delayMs }
  return new StandbyPlacement(context, primary).standbyOn(nodeId, mark)
}

/** Returns the slot's only task, if it is serving and is not about to be updated. */
function steadyPrimary({ plan, service }: ServiceContext, { live }: Slot): Task | undefined {
  const [task] = live
  if (task === undefined || live.length > 1 || !isServing(plan, task)) return undefined
  if (task.partition !== undefined || !isAllocated(service)) return undefined
  // A canary is ahead of the promoted spec.
  if (task.specVersion > service.specVersion) return task
  return isDirty(plan, replacementSource(plan.store, service, task), task) ? undefined : task
}

export function markOf({ id: pairId, primaryNodeId, turn, delayMs }: Pair): TaskStandby {
  return { pairId, partnerNodeId: primaryNodeId, turn, delayMs }
}

/** A property whose name ends in `AtMs` is a monotonic time, or infinity if none is in sight. */
export class PairFacts implements PairedSlot {
  readonly pair: Pair
  readonly slot: Slot
  readonly standby: Task
  readonly #context: StandbyContext
  readonly #plan: Plan

  constructor(context: StandbyContext, { pair, slot, standby }: PairedSlot) {
    this.#context = context
    this.#plan = context.plan
    this.pair = pair
    this.slot = slot
    this.standby = standby
  }

  get nowMs(): number {
    return this.#plan.context.nowMs
  }

  /** The takeover delay that the service asks for. */
  get delayMs(): number {
    return this.#context.delayMs ?? this.pair.delayMs
  }

  get primary(): Task | undefined {
    return steadyPrimary(this.#context, this.slot)
  }

  get isStandbyUp(): boolean {
    return isUp(this.#plan, this.standby.nodeId)
  }

  get isStandbyGone(): boolean {
    return isGone(this.#plan.store, this.standby.nodeId)
  }

  get isTakeoverPending(): boolean {
    return isTakeoverPending(this.#plan, this)
  }

  /** If the slot of a lost primary is being left to its standby, until when. */
  get takeoverDueMs(): number | undefined {
    return takeoverDueMs(this.#plan, this)
  }

  /** Whether another node than the pair's could have the standby. */
  get hasOtherNode(): boolean {
    const { primary } = this
    return primary !== undefined && this.#context.findNode(primary) !== undefined
  }

  get hasFailedRepeatedly(): boolean {
    const { standby, nowMs } = this
    return this.#context.observations.recentFailures(standby.nodeId, standby, nowMs) > 1
  }

  /** When the standby can stop without the risk that it is the slot's only running task. */
  get retireAtMs(): number {
    const [plan, { pair, standby, nowMs }] = [this.#plan, this]
    if (this.isTakeoverPending) return Infinity
    const reportsMs = reportsDueMs(plan, this)
    if (reportsMs > nowMs) return reportsMs
    if (this.isStandbyUp && isTrying(standby)) return Infinity
    const upIds = [pair.primaryNodeId, pair.standbyNodeId].filter((id) => isUp(plan, id))
    if (upIds.some((id) => plan.context.hasContact?.(id) === false)) return nowMs + CONTACT_RETRY_MS
    if (isUp(plan, pair.primaryNodeId)) return nowMs
    const isSpare = upIds.length > 0 && !this.#isLastResort() && this.takeoverDueMs === undefined
    return isSpare ? nowMs : Infinity
  }

  /** Even a stale copy may be all that is left, unless the primary's disk has rejoined. */
  #isLastResort(): boolean {
    const plan = this.#plan
    const data = dataOfPair(plan, this.standby)
    if (data === undefined) return false
    if (canTakeOver(plan, this)) return true
    const hasRejoined = !partnerOf(
      this.pair,
      onRejoinedNode(plan.store, data.record).current.nodeId,
    )
    return !hasRejoined && plan.indexes.standbyServices.has(data.service.id)
  }

  /**
   * Until when a former primary may wait for a copy. Only its own pair can tell that its volumes
   * have no other writes, so any later copy would set them aside.
   */
  get copiedAtMs(): number {
    const { store } = this.#plan
    const isOwn = (name: string): boolean =>
      reportOf(store, this.standby.nodeId, name)?.state === 'live'
    const primary = this.slot.live.find((task) => isServing(this.#plan, task))
    if (!this.#volumes().some(isOwn) || primary === undefined || !this.isStandbyUp) return -Infinity
    return this.#runningSinceMs(primary) + COPY_BACK_WAIT_MS
  }

  /** When a standby whose node is down has been waited for long enough. */
  get giveUpAtMs(): number {
    const [plan, { pair, standby }] = [this.#plan, this]
    const [home, node] = [pair.primaryNodeId, standby.nodeId].map((id) => plan.get('nodes', id))
    if (this.primary === undefined || home === undefined || node === undefined) return Infinity
    if (waitsFor(home, { node, hasData: hasLocalData(plan, standby) })) return Infinity
    const waitMs = rollbackOf(this)?.isCopyOld === true ? NEWER_DATA_WAIT_MS : RETIRE_AFTER_MS
    return lastNodeChangeMs(plan, pair) + waitMs
  }

  /** When the leader replaces a standby that has ended. */
  get restartAtMs(): number {
    const { id, spec } = this.standby
    const delayMs = REPLACE_AFTER_MS + restartDelayNs(spec.RestartPolicy) / NS_PER_MS
    const { observations } = this.#context
    const waitMs = Math.max(delayMs, observations.slotFailures.backoffMs(this.standby))
    return Math.max(observations.endedAtMs(id) + waitMs, reportsDueMs(this.#plan, this))
  }

  /** When an outdated standby may follow its primary, which must pass its monitoring period. */
  get updateAtMs(): number {
    const [{ plan, service }, { primary }] = [this.#context, this]
    if (primary === undefined || !isDirty(plan, service, this.standby)) return Infinity
    if (isDirty(plan, service, primary) || isReloading(primary) || hasFailedReload(primary))
      return Infinity
    return this.#runningSinceMs(primary) + updateSettings(service).monitorMs
  }

  get isObsolete(): boolean {
    const [plan, { pair, slot }] = [this.#plan, this]
    if (this.#isMisplaced()) return true
    if (!isUp(plan, pair.primaryNodeId)) return false
    const hasLeft = slot.live.every((t) => !isUnassigned(t) && t.nodeId !== pair.primaryNodeId)
    // A request that is no longer pending has failed.
    if (hasLeft || isDrained(plan, pair.primaryNodeId) || pair.isRequested) return true
    return this.primary !== undefined && !this.#suitsNode()
  }

  /** Whether the primary is drained, and the standby could take its place and then stay. */
  get canRelieve(): boolean {
    const [{ plan, service }, { pair, slot, standby }] = [this.#context, this]
    if (!isDrained(plan, pair.primaryNodeId) || !isUp(plan, pair.primaryNodeId)) return false
    if (!features(plan.store).requestedTakeovers || pair.isRequested || this.#isMisplaced())
      return false
    const isActive = plan.get('nodes', standby.nodeId)?.spec.Availability === 'active'
    const isOutdated =
      isDirty(plan, service, standby) &&
      slot.live.some(({ specVersion }) => specVersion !== standby.specVersion)
    const hasPrimary = slot.live.some(({ nodeId }) => nodeId === pair.primaryNodeId)
    return isActive && hasPrimary && !isOutdated && this.#isReady() && this.#suitsNode()
  }

  /** Without a current copy, the final one would keep the service down for long. */
  #isReady(): boolean {
    return canTakeOver(this.#plan, this) && !!pairReportOf(this.standby, this.pair.id)?.isReady
  }

  /** Whether a task that is being stopped, such as a job, may still write to the volumes. */
  get hasStoppingUsers(): boolean {
    return usersOf(this.#plan.store, this.pair.primaryNodeId, this.#volumes()).some(({ id }) => {
      const user = this.#plan.get('tasks', id)
      return user !== undefined && !shouldRun(user)
    })
  }

  get correctedRecord(): SlotVolumes | undefined {
    return recordWithStandby(this.#plan, this.standby)
  }

  get finalRecords(): SlotVolumes[] {
    return recordsAfterPair(this.#plan, this)
  }

  /** A new standby in place of the present one, if its node can have it. */
  get nextStandby(): Task | undefined {
    const { nodeId } = this.standby
    const placement = new StandbyPlacement(this.#context, this.primary ?? this.standby)
    return placement.canStayOn(nodeId) ? placement.standbyOn(nodeId, markOf(this.pair)) : undefined
  }

  get isPrimaryUp(): boolean {
    return isUp(this.#plan, this.pair.primaryNodeId)
  }

  #isMisplaced(): boolean {
    const [{ plan, delayMs }, { primaryNodeId, standbyNodeId }] = [this.#context, this.pair]
    if (delayMs === undefined || isGone(plan.store, primaryNodeId)) return true
    if (isDrained(plan, standbyNodeId) || !isSameSite(plan, primaryNodeId, standbyNodeId))
      return true
    return !isAtSite(plan.get('nodes', standbyNodeId), this.standby.site)
  }

  #suitsNode(): boolean {
    const { plan, service } = this.#context
    return allowsNode(plan, service, this.standby.nodeId) && !isOvercommitted(plan, this.standby)
  }

  #volumes(): readonly string[] {
    return dataOfPair(this.#plan, this.standby)?.current.volumes ?? []
  }

  #runningSinceMs({ id }: Task): number {
    const { observations } = this.#context
    return observations.runningSinceMs(id) ?? observations.startedMs
  }
}

/** The constraint enforcer leaves standbys alone, and does not count them. */
function isOvercommitted(plan: Plan, standby: Task): boolean {
  const node = defined(plan.get('nodes', standby.nodeId), 'a member')
  const others = measureNode(plan, node, (task) => shouldRun(task) && task.id !== standby.id)
  const own = reservationOf(standby)
  const exceeds = (kind: 'nanoCpus' | 'memoryBytes'): boolean =>
    own[kind] > 0 && others[kind] + own[kind] > node.description.resources[kind]
  return (
    exceeds('nanoCpus') || exceeds('memoryBytes') || !others.free.has(own.genericResources ?? [])
  )
}
