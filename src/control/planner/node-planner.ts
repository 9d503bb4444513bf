/**
 * The leader's decisions about nodes: whether each is ready or down, which container subnet it
 * gets, and what happens to the tasks of a node that is permanently lost. Only state changes are
 * written. Heartbeats never enter the Raft log.
 */
import { formatCidr } from '../../base/ipv4.ts'
import { NS_PER_MS } from '../../base/numbers.ts'
import { features } from '../../store/features.ts'
import { siteOf } from '../../store/specs/node-labels.ts'
import { LEFT_MESSAGE, SILENT_MESSAGE, type Node } from '../../store/tables/nodes.ts'
import { ROLLOUT_ID, attemptLimitMs } from '../../store/tables/release-rollout.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import { usedRanges } from '../allocator/networks.ts'
import { mayReturn } from '../model/node-condition.ts'
import { freeSubnets } from '../model/subnets.ts'
import { orphanTask } from '../services/task-reaper.ts'
import type { Plan } from '../plan/plan.ts'
import { DATA_GRACE_MS, RETURN_GRACE_MS } from '../volumes/returning-nodes.ts'
import { timeOfLoss } from '../model/site-outages.ts'
import { isUnassigned, shouldRun } from '../model/task-state.ts'

/**
 * Default time that a node may be unreachable before its tasks are replaced: two heartbeat periods
 * of 5 s each (`swarm update --dispatcher-heartbeat`).
 */
export const NODE_DOWN_GRACE_MS = 10_000
const HEARTBEATS_MISSED_MAX = 2
/** Minimum grace period, because detecting a lost link takes up to 2 s. */
const NODE_DOWN_GRACE_MIN_MS = 2_000

/**
 * Minimum grace period for a node whose daemon announced that it is stopping. It covers a restart
 * or an upgrade on slow hardware, during which the containers keep running.
 */
export const NODE_RESTART_GRACE_MS = 30_000

/** A swarm that has no leader for longer than this has had an outage, not just an election. */
const ELECTION_MAX_MS = 20_000

/** Contact counts as recent for this long. */
const RECENT_CONTACT_MS = 2_000

/**
 * How long a node that announced that it is leaving must stay reachable before it is ready again.
 * This is needed because it is marked down while its links are still up and its tasks are stopping.
 */
const NODE_RETURN_HOLD_MS = 30_000

/** How long a node may be down before its replaced tasks are orphaned (SwarmKit: 24 h). */
const ORPHAN_AFTER_MS = 24 * 60 * 60 * 1000

/** Minimum interval between liveness checks of all nodes, however often the store changes. */
const SWEEP_INTERVAL_MS = 250

/** Makes the interval longer in a swarm of more than 500 nodes. */
const SWEEP_NODES_PER_MS = 2

type Status = Node['status']

/** Reports when each node was last reachable. */
export interface Reachability {
  /**
   * Returns the monotonic time at which the node was last reachable: the current time if it still
   * is, or undefined if it never was.
   */
  lastReachableMs(nodeId: string): number | undefined
  /**
   * Returns the reason that the node gave for disconnecting, if any. Omitted if reasons are not
   * tracked.
   */
  outageOf?(nodeId: string): string | undefined
  /** Whether the node announced that its daemon is stopping while its containers keep running. */
  isRestarting?(nodeId: string): boolean
  /** Whether the node has been unreachable ever since this daemon started. */
  isUnseen?(nodeId: string): boolean
}

/** Decides the state of each node. One instance exists per leadership term. */
export class NodePlanner {
  readonly #reachability: Reachability
  readonly #selfId: string
  /** Node ID → time at which this leader first saw the node. */
  readonly #firstSeenMs = new Map<string, number>()
  /**
   * Node ID → when the node was marked down, and whether it has also been unreachable (`silent`).
   */
  readonly #downNodes = new Map<string, { readonly sinceMs: number; silent: boolean }>()
  /** The ready nodes that this leader has not reached yet, and when it last reached one of them. */
  readonly #awaited = new Set<string>()
  /**
   * Node ID → when this leader first saw the node in a grace period (`volumes/returning-nodes.ts`).
   */
  readonly #graceStartMs = new Map<string, number>()
  #lastArrivalMs = -Infinity
  #checkIntervalMs = 0
  #nextSweepMs = -Infinity

  constructor(reachability: Reachability, selfId: string) {
    this.#reachability = reachability
    this.#selfId = selfId
  }

  /**
   * Writes state changes and missing subnets into `plan`. The nodes in `changedIds` are checked
   * immediately, and the others every {@link SWEEP_INTERVAL_MS}.
   */
  plan(plan: Plan, changedIds: readonly string[]): void {
    const { nowMs } = plan.context
    const isSweep = nowMs >= this.#nextSweepMs
    const nodes = isSweep
      ? plan.list('nodes')
      : changedIds.flatMap((id) => plan.get('nodes', id) ?? [])
    const doubtful = nodes.filter((node) => !this.#isHealthy(node, nowMs))
    const isComplete = plan.fitsAll(() => {
      for (const node of doubtful) this.#updateState(plan, node)
      for (const node of nodes) this.#expireGrace(plan, node)
      allocateSubnets(plan, nodes)
    })
    const allReachable = doubtful.every(({ id, status }) => {
      return status.state === 'ready' && this.#unreachableMs(id, nowMs) <= 0
    })
    if (isSweep || !allReachable) this.#checkIntervalMs = allReachable ? downGraceMs(plan) / 2 : 0
    if (isSweep)
      this.#nextSweepMs = nowMs + Math.max(SWEEP_INTERVAL_MS, nodes.length / SWEEP_NODES_PER_MS)
    if (!isComplete) this.requestSweep()
  }

  /** Whether the node is reachable now. It is marked as down only after a grace period. */
  hasContact(nodeId: string, nowMs: number): boolean {
    return nodeId === this.#selfId || this.#isReachable(nodeId, nowMs)
  }

  /** Makes the next pass check all nodes. */
  requestSweep(): void {
    this.#nextSweepMs = -Infinity
  }

  /** Whether the next pass must check all nodes, and should not wait. */
  get hasWork(): boolean {
    return this.#nextSweepMs === -Infinity
  }

  forget(nodeId: string): void {
    this.#firstSeenMs.delete(nodeId)
    this.#downNodes.delete(nodeId)
    this.#awaited.delete(nodeId)
    this.#graceStartMs.delete(nodeId)
  }

  /**
   * How long the next node check can be delayed, as of the last plan. The delay is only non-zero
   * while all nodes are reachable, and is short enough that a lost node is noticed well before its
   * grace period ends.
   */
  get checkIntervalMs(): number {
    return this.#checkIntervalMs
  }

  /** Whether the node is ready and reachable, which is all that most checks need to find out. */
  #isHealthy({ id, status }: Node, nowMs: number): boolean {
    const isFirstCheck = !this.#firstSeenMs.has(id)
    if (isFirstCheck) this.#firstSeenMs.set(id, nowMs)
    if (status.state !== 'ready' || this.#downNodes.has(id)) {
      this.#awaited.delete(id)
      return false
    }
    const isReachable = this.#isReachable(id, nowMs)
    if (isFirstCheck && !isReachable) this.#awaited.add(id)
    if (isReachable && this.#awaited.delete(id)) this.#lastArrivalMs = nowMs
    return isReachable
  }

  /**
   * Whether the node may just not have been dialled yet. After a power cut, a leader needs longer
   * than the grace period to connect to hundreds of nodes, so it waits while they keep arriving.
   */
  #isStillExpected(plan: Plan, nodeId: string): boolean {
    const sinceArrivalMs = plan.context.nowMs - this.#lastArrivalMs
    return this.#awaited.has(nodeId) && sinceArrivalMs <= downGraceMs(plan) / 2
  }

  #updateState(plan: Plan, node: Node): void {
    const { nowMs } = plan.context
    const unreachableMs = this.#unreachableMs(node.id, nowMs)
    const hasRecentContact = unreachableMs <= RECENT_CONTACT_MS && this.#wasReachable(node.id)
    const { state, message } = node.status
    const outage = this.#reachability.outageOf?.(node.id)
    const mayBecomeReady = this.#mayBecomeReady(node, hasRecentContact, nowMs)
    if (state !== 'ready' && hasRecentContact && mayBecomeReady) {
      this.#graceStartMs.delete(node.id)
      setState(plan, node, { state: 'ready', message: '' })
    } else if (state !== 'down' && unreachableMs > this.#graceMs(plan, node.id)) {
      if (!this.#isStillExpected(plan, node.id)) this.#markDown(plan, node, outage)
    } else if (state === 'down' && outage !== undefined && outage !== message) {
      setState(plan, node, { state: 'down', message: outage })
    } else if (state === 'down' && unreachableMs > ORPHAN_AFTER_MS) {
      orphanTasks(plan, node.id)
    }
  }

  #markDown(plan: Plan, node: Node, message = SILENT_MESSAGE): void {
    this.#downNodes.set(node.id, { sinceMs: plan.context.nowMs, silent: true })
    this.#graceStartMs.delete(node.id)
    const hasDataGrace = this.#wasLostWithManagers(plan, node.id)
    setState(plan, node, { state: 'down', message, ...(hasDataGrace && { hasDataGrace }) })
  }

  /**
   * Whether the node went missing while no leader was there to notice: before this daemon started,
   * or so long before the election that an earlier leader would have marked it down.
   */
  #wasLostWithManagers(plan: Plan, nodeId: string): boolean {
    if (!features(plan.store).returningNodes || !this.#awaited.has(nodeId)) return false
    if (this.#reachability.isUnseen?.(nodeId) === true) return true
    const electedMs = this.#firstSeenMs.get(nodeId) ?? plan.context.nowMs
    const lostMs = this.#reachability.lastReachableMs(nodeId) ?? electedMs
    return electedMs - lostMs > this.#graceMs(plan, nodeId) + ELECTION_MAX_MS
  }

  #expireGrace(plan: Plan, stored: Node): void {
    if (stored.status.hasDataGrace !== true) return
    const { nowMs } = plan.context
    const startMs = this.#graceStartMs.get(stored.id) ?? nowMs
    this.#graceStartMs.set(stored.id, startMs)
    const node = plan.get('nodes', stored.id) ?? stored
    const { isReturning, hasDataGrace: _hasDataGrace, ...status } = node.status
    if (nowMs - startMs >= DATA_GRACE_MS) plan.maybePut('nodes', { ...node, status })
    else if (isReturning === true && nowMs - startMs >= RETURN_GRACE_MS)
      plan.maybePut('nodes', { ...node, status: { ...status, hasDataGrace: true } })
  }

  /**
   * A node that is marked down may become ready only after it has also been unreachable, or after
   * `NODE_RETURN_HOLD_MS`.
   */
  #mayBecomeReady(node: Node, hasRecentContact: boolean, nowMs: number): boolean {
    if (node.id === this.#selfId) return true
    const existing = this.#downNodes.get(node.id)
    if (node.status.state !== 'down') {
      // This leader may have marked the node down in a plan that is not committed yet.
      if (existing !== undefined && hasRecentContact) this.#downNodes.delete(node.id)
      return true
    }
    // Any other message comes from an earlier leader, which found the node unreachable.
    const down = existing ?? { sinceMs: nowMs, silent: node.status.message !== LEFT_MESSAGE }
    if (!hasRecentContact) down.silent = true
    this.#downNodes.set(node.id, down)
    // A new leader counts from zero, so to it even a dead node seems to have had recent contact.
    if (!this.#isReachable(node.id, nowMs)) return false
    return down.silent || nowMs - down.sinceMs >= NODE_RETURN_HOLD_MS
  }

  #graceMs(plan: Plan, nodeId: string): number {
    const graceMs = downGraceMs(plan)
    const rollout = plan.store.get('releaseRollouts', ROLLOUT_ID)
    if (rollout?.turn?.nodeId === nodeId) return Math.max(attemptLimitMs(rollout), graceMs)
    const isRestarting = this.#reachability.isRestarting?.(nodeId) === true
    return isRestarting ? Math.max(NODE_RESTART_GRACE_MS, graceMs) : graceMs
  }

  #isReachable(nodeId: string, nowMs: number): boolean {
    return (this.#reachability.lastReachableMs(nodeId) ?? -Infinity) >= nowMs
  }

  #wasReachable(nodeId: string): boolean {
    return nodeId === this.#selfId || this.#reachability.lastReachableMs(nodeId) !== undefined
  }

  /** Returns how long the node has been unreachable. A new leader starts counting from zero. */
  #unreachableMs(nodeId: string, nowMs: number): number {
    if (nodeId === this.#selfId) return 0
    const lastSeenMs = this.#reachability.lastReachableMs(nodeId) ?? -Infinity
    return nowMs - Math.max(lastSeenMs, this.#firstSeenMs.get(nodeId) ?? nowMs)
  }
}

function setState(plan: Plan, node: Node, status: Status): void {
  plan.maybePut('nodes', { ...node, status: { ...outageOf(plan, node, status.state), ...status } })
}

function outageOf({ store, context }: Plan, node: Node, state: Status['state']): Partial<Status> {
  if (!features(store).returningNodes || node.status.state === 'unknown') return {}
  if (state === node.status.state) return node.status
  const isReturning =
    state === 'ready' &&
    store.list('nodes').some((other) => other.id !== node.id && mayReturn(other))
  const lostAt = state === 'down' ? timeOfLoss(store, node, context.at) : node.status.lostAt
  return {
    sinceIndex: store.index,
    ...(isReturning && { isReturning, hasDataGrace: true }),
    ...(lostAt !== undefined && siteOf(node) !== '' && { lostAt }),
  }
}

function downGraceMs(plan: Plan): number {
  const periodNs = plan.store.cluster()?.spec.Dispatcher?.HeartbeatPeriod ?? 0
  if (periodNs === 0) return NODE_DOWN_GRACE_MS
  return Math.max((HEARTBEATS_MISSED_MAX * periodNs) / NS_PER_MS, NODE_DOWN_GRACE_MIN_MS)
}

/** Assigns the lowest free subnet to each of the nodes that has none. */
function allocateSubnets(plan: Plan, nodes: readonly Node[]): void {
  const cluster = plan.store.cluster()
  const waiting = nodes.filter(({ subnet }) => subnet === undefined)
  if (cluster === undefined || waiting.length === 0) return
  const subnets = freeSubnets(cluster.addressPools, cluster.subnetSize, usedRanges(plan))
  for (const node of waiting) {
    const { value: subnet } = subnets.next()
    if (subnet === undefined) return
    plan.maybePut('nodes', { ...(plan.get('nodes', node.id) ?? node), subnet: formatCidr(subnet) })
  }
}

/** A task that has not been replaced is spared, because its node would stop it on returning. */
function orphanTasks(plan: Plan, nodeId: string): void {
  for (const task of plan.tasksOfNode(nodeId)) {
    if (isTerminal(task.status.state) || isUnassigned(task) || shouldRun(task)) continue
    orphanTask(plan, task)
  }
}
