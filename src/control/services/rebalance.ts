/**
 * Rebalances a replicated service that has the label `skein.rebalance=on` or a pending request.
 * Replicas are relocated in batches of the update parallelism (`replica-chooser.ts`). A batch
 * starts only when the previous one has passed its monitoring period, no update is under way and
 * every replica is running.
 *
 *   (none) ─uneven or requested─► running ─────even─────► completed ─uneven again─► running
 *                                    ├─request withdrawn─► cancelled
 *                                    └─too many failures─► paused ─request or update─► (none)
 *
 * The label alone writes nothing while the service is balanced.
 */
import { isDeepStrictEqual } from 'node:util'
import { at } from '../../base/assert.ts'
import { acceptsNewTasks, type Node } from '../../store/tables/nodes.ts'
import type { RebalanceStatus, RebalanceEntry } from '../../store/tables/rebalance-status.ts'
import type { Service } from '../../store/tables/services.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import { isAllocated } from '../allocator/endpoints.ts'
import { isLost } from '../model/node-condition.ts'
import type { Slot } from '../model/slot-index.ts'
import { FAILURE_WINDOW_MS } from '../plan/observations.ts'
import { isDirty } from '../state/outdated-tasks.ts'
import type { ServiceContext } from '../plan/service-work.ts'
import { isServing, listSlots } from '../state/slots.ts'
import { settingsOf, type UpdateSettings, isInProgress } from '../model/update-settings.ts'
import { wouldFit } from '../scheduler/fit-check.ts'
import { awaitsItsSite, totalCount } from '../state/site-state.ts'
import { reconcileSlot, chooseSlot } from '../slot/apply.ts'
import { SlotFacts } from '../slot/facts.ts'
import { isOpen, isRebalanceWanted } from '../slot/rebalance-facts.ts'
import { isUnassigned, shouldRun, isUnplaced } from '../model/task-state.ts'
import { ineligibleReason } from './rebalance-eligibility.ts'
import { ReplicaChooser, type ChosenReplica } from './replica-chooser.ts'

/**
 * Maximum number of entries in a batch, whatever the parallelism, and in the status. It limits the
 * size of the service's record, which is written with every batch.
 */
const ENTRIES_MAX = 100

/** Maximum number of nodes that a message names. */
const NAMED_NODES_MAX = 3

const AWAITING_UPDATE = 'waiting for the update to complete'
const AWAITING_REPLICAS = 'waiting for all replicas to be running and stable'

/** A service that is being rebalanced, and its update settings. */
interface RunContext extends ServiceContext {
  readonly settings: UpdateSettings
}

/** Advances the rebalancing of a replicated service by one step, after the update's step. */
export function planRebalance({ plan, service: { id }, observations }: ServiceContext): void {
  const service = plan.get('services', id)
  if (service === undefined || service.rebalanceStatus?.state === 'paused') return
  if (!isRebalanceWanted(service) && !isUnderWay(service)) return
  plan.requeueOnNodeChange(id)
  const settings = settingsOf(service.spec.UpdateConfig)
  const context = { plan, service, observations, settings }
  const slots = listSlots(plan, service).filter(
    ({ number }) => !awaitsItsSite(plan, service, number),
  )
  const run = currentRun(context)
  if (run.moves.some(isOpen)) {
    // The next batch is left to the pass that follows this write, which sees its changes.
    write(context, followEntries(context, run))
  } else if (hasTooManyFailures(context, run.failed)) {
    const taskId = run.moves.findLast(({ state }) => state === 'failed')?.newTaskId
    const culprit = taskId === undefined ? 'moved tasks' : `task ${taskId}`
    finish(context, run, 'paused', `paused due to failure or early termination of ${culprit}`)
  } else if (!isRebalanceWanted(service)) finish(context, run, 'cancelled', 'cancelled by the user')
  else if (mustAwaitUpdate(context, slots)) wait(context, run, AWAITING_UPDATE)
  else planBatch(context, run, slots)
}

/** Returns the status of the run in progress, or that of a run that would start now. */
function currentRun({ plan, service: { rebalanceStatus: last } }: RunContext): RebalanceStatus {
  if (last?.state === 'running') return last
  const failedNodeIds = last?.failedNodeIds ?? []
  const startedAt = plan.context.at
  return { state: 'running', startedAt, message: '', moves: [], moved: 0, failed: 0, failedNodeIds }
}

function followEntries(context: RunContext, run: RebalanceStatus): RebalanceStatus {
  const failedNodeIds = new Set(run.failedNodeIds)
  let { moved, failed } = run
  const moves = run.moves.flatMap((entry) => {
    if (!isOpen(entry)) return entry
    const state = stateOf(context, entry)
    if (state === 'moved') moved += 1
    if (entry.state === 'moving' && (state === 'returning' || state === 'failed')) {
      failed += 1
      failedNodeIds.add(entry.toNodeId)
    }
    return state === undefined ? [] : { ...entry, state }
  })
  return { ...run, moves, moved, failed, failedNodeIds: [...failedNodeIds] }
}

/**
 * Returns the state to which the slot's rules have brought an entry, or undefined if it is dropped.
 */
function stateOf(context: RunContext, entry: RebalanceEntry): RebalanceEntry['state'] | undefined {
  // A node may have been lost in this pass, which has not marked the slot yet.
  if (!context.plan.fitsAll(() => reconcileSlot(context, entry.slot))) return entry.state
  const { rebalance, live } = new SlotFacts(context, entry.slot)
  const { old, successor, hasFailed } = rebalance ?? {}
  const isReturning = live.some((task) => isUnassigned(task) && task.nodeId === entry.fromNodeId)
  if (hasFailed === true) return isReturning ? 'returning' : 'failed'
  if (successor === undefined) return undefined
  if (old !== undefined) return shouldRun(successor) ? 'moving' : undefined
  return monitor(context, successor)
}

function monitor(context: RunContext, task: Task): RebalanceEntry['state'] | undefined {
  const { plan, service, observations, settings } = context
  if (isLost(plan, task) || task.desiredState === 'remove') return undefined
  const runningMs = observations.runningSinceMs(task.id)
  const isLive = shouldRun(task) && !isTerminal(task.status.state)
  if (runningMs === undefined) return isLive ? 'moving' : undefined
  const doneMs = runningMs + Math.max(settings.monitorMs, settings.delayMs)
  if (doneMs <= plan.context.nowMs) return 'moved'
  plan.requeueAt(service.id, doneMs)
  return 'moving'
}

/** The failure action `rollback` also pauses, because each failure has already been undone. */
function hasTooManyFailures({ plan, service, settings }: RunContext, failed: number): boolean {
  if (settings.failureAction === 'continue') return false
  return failed / totalCount(plan.store, service) > settings.maxFailureRatio
}

/** An update never completes while a replica fits on no node, so that is not waited for. */
function mustAwaitUpdate({ plan, service }: RunContext, slots: readonly Slot[]): boolean {
  const tasks = slots.flatMap(({ live }) => live)
  if (!isAllocated(service) || tasks.some((task) => isDirty(plan, service, task))) return true
  return isInProgress(service.updateStatus?.state) && !tasks.some(isUnplaced)
}

/** Starts the next batch, or ends the run if there is none. */
function planBatch(context: RunContext, run: RebalanceStatus, slots: readonly Slot[]): void {
  const { plan, service } = context
  const replicas = slots.flatMap(({ live }) => live.at(-1) ?? [])
  const replacement = replicas[0] && replacementOf(context, replicas[0])
  if (replacement === undefined) return finish(context, run, 'completed', 'balanced')
  const reason = ineligibleReason({
    ...service.spec,
    TaskTemplate: plan.decrypted(replacement).spec,
  })
  if (reason !== undefined) return finish(context, run, 'cancelled', reason)
  const isStable = areStable(context, slots)
  // A request need not wait for the replicas if none of them would be relocated.
  if (!isStable && !isUnderWay(service)) return
  const objection = (node: Node) => objectionTo(context, run, { node, replacement })
  // Replicas that are bound to sites are balanced within each site.
  const choosers = [...Map.groupBy(replicas, ({ site }) => site).values()].map((atSite) => {
    const model = replacementOf(context, at(atSite, 0))
    return new ReplicaChooser(context, { replicas: atSite, replacement: model, objection })
  })
  const choices = choosers.values().flatMap((chooser) => chooser.choices())
  const { value: first } = choices.next()
  if (first === undefined) return finish(context, run, 'completed', resultMessage(choosers))
  if (!isStable) return wait(context, run, AWAITING_REPLICAS)
  if (!wouldFit(plan, service, { ...replacementOf(context, first.task), nodeId: first.nodeId }))
    return finish(context, run, 'cancelled', 'one of its networks has no address for another task')
  const size = Math.min(context.settings.parallelism || ENTRIES_MAX, ENTRIES_MAX)
  startBatch(context, run, [first, ...choices.take(size - 1)])
}

/** Records the entries before it creates their tasks, so that no task is left without its entry. */
function startBatch(context: RunContext, run: RebalanceStatus, chosen: readonly ChosenReplica[]) {
  const batch = chosen.map(({ task, nodeId: toNodeId }): RebalanceEntry => {
    const tasks = { oldTaskId: task.id, newTaskId: context.plan.newId() }
    return { slot: task.slot, fromNodeId: task.nodeId, toNodeId, ...tasks, state: 'moving' }
  })
  const moves = [...run.moves, ...batch].slice(-ENTRIES_MAX)
  if (!write(context, { ...run, message: 'moving replicas', moves })) return
  // An entry whose task does not fit in the plan is dropped by the next pass.
  for (const entry of batch)
    if (!chooseSlot(context, entry.slot, { type: 'rebalance', entry })) return
}

/** Returns a task like the ones that the service creates at present. */
function replacementOf({ plan, service }: RunContext, task: Task): Task {
  const { address: _address, ...rest } = task
  return {
    ...rest,
    spec: service.spec.TaskTemplate,
    specVersion: service.specVersion,
    desiredState: 'running',
    status: plan.status('pending', ''),
  }
}

/**
 * Whether each slot's only live task has been running for the monitoring period. If that is only a
 * matter of time, the service is planned again then.
 */
function areStable(context: RunContext, slots: readonly Slot[]): boolean {
  const { plan, service, observations, settings } = context
  let stableAtMs = 0
  for (const { live } of slots) {
    const [task] = live
    if (task === undefined) continue
    if (live.length > 1 || !isServing(plan, task) || task.status.health === 'unhealthy')
      return false
    stableAtMs = Math.max(stableAtMs, observations.monitoredSinceMs(task.id) + settings.monitorMs)
  }
  if (stableAtMs > plan.context.nowMs) plan.requeueAt(service.id, stableAtMs)
  return stableAtMs <= plan.context.nowMs
}

/**
 * Returns why a node that the scheduler accepts must not receive replicas. Someone who requests a
 * rebalance has decided that the nodes are ready for it, so only the label waits for them.
 */
function objectionTo(
  { plan, service, observations }: RunContext,
  run: RebalanceStatus,
  { node, replacement }: { readonly node: Node; readonly replacement: Task },
): string | undefined {
  const hasFailedLater = run.moves.some(({ toNodeId, newTaskId }) => {
    return toNodeId === node.id && plan.get('tasks', newTaskId)?.status.state === 'failed'
  })
  if (hasFailedLater || run.failedNodeIds.includes(node.id)) return 'a moved replica failed there'
  if (service.rebalanceRequest !== undefined) return undefined
  const { nowMs } = plan.context
  if (observations.recentFailures(node.id, replacement, nowMs) > 0) {
    plan.requeueAt(service.id, nowMs + FAILURE_WINDOW_MS)
    return 'tasks failed there recently'
  }
  // A node that becomes ready in this plan has not been observed yet.
  const isNew = !acceptsNewTasks(plan.store.get('nodes', node.id))
  const stableAtMs = observations.nodeStability.stableAtMs(node.id)
  if (stableAtMs > nowMs) plan.requeueAt(service.id, stableAtMs)
  return isNew || stableAtMs > nowMs ? 'not yet stable' : undefined
}

function resultMessage(choosers: readonly ReplicaChooser[]): string {
  const obstacles = new Map(choosers.flatMap((chooser) => [...chooser.obstacles]))
  if (obstacles.size === 0) return 'balanced'
  const reasons = [...obstacles]
    .slice(0, NAMED_NODES_MAX)
    .map(([node, reason]) => `${node.description.hostname}: ${reason.replace(' on 1 node', '')}`)
  const others = obstacles.size - reasons.length
  if (others > 0) reasons.push(`and ${others} more`)
  return `as balanced as the nodes allow (${reasons.join('; ')})`
}

/** Whether a run has started or been requested, and so has a status to keep up to date. */
function isUnderWay({ rebalanceRequest, rebalanceStatus }: Service): boolean {
  return rebalanceRequest !== undefined || rebalanceStatus?.state === 'running'
}

function wait(context: RunContext, run: RebalanceStatus, message: string): void {
  if (isUnderWay(context.service)) write(context, { ...run, message })
}

/** Ends the run, which also answers the request. */
function finish(
  { plan, service }: RunContext,
  run: RebalanceStatus,
  state: Exclude<RebalanceStatus['state'], 'running'>,
  message: string,
): void {
  if (!isUnderWay(service)) return
  const { rebalanceRequest: _request, ...rest } = service
  const rebalanceStatus = { ...run, state, message, completedAt: plan.context.at }
  plan.maybePut('services', { ...rest, rebalanceStatus })
}

/** Stores the status if it has changed. Returns false if it does not fit in the plan. */
function write({ plan, service }: RunContext, rebalanceStatus: RebalanceStatus): boolean {
  if (isDeepStrictEqual(rebalanceStatus, service.rebalanceStatus)) return true
  return plan.maybePut('services', { ...service, rebalanceStatus })
}
