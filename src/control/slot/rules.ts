/**
 * Everything that the leader does to a slot. A rule is a pure function of the slot's facts
 * (`facts.ts`). It returns undefined if it does not apply, and otherwise a step (`decision.ts`).
 *
 * The first rule that changes something or holds the slot wins, and the slot is then decided again.
 * A rule that waits lets the later rules act first, unless it uses `holdUntil`. The first reason
 * for a wait is the one that users see (`reason.ts`).
 *
 * A task is *lost* if its node is drained, down or removed. It then has the role `moving` while its
 * volumes are first copied, `draining` while its successor is prepared, `unreachable` if it may
 * still be running on a node that is down, and otherwise `lost`.
 */
import { isInterrupted, isUnenforceable, shouldRestart } from '../../store/specs/restart-policy.ts'
import { primaryIn } from '../../store/specs/standby.ts'
import { awaitsHandover, isTakingOver } from '../../store/specs/task-handover.ts'
import { isTerminal, type Task, type TaskStandby } from '../../store/tables/tasks.ts'
import { isOnTrial } from '../model/canaries.ts'
import { isSingle, isStandby, isUnassigned, shouldRun, isUnplaced } from '../model/task-state.ts'
import { hasStarted } from '../model/task-volumes.ts'
import { isRollingBack, settingsOf } from '../model/update-settings.ts'
import { mayBackOff } from '../plan/slot-failures.ts'
import { reloaded } from '../state/config-reload.ts'
import { finishedTask, isOccupied } from '../state/slots.ts'
import type { Relocation } from './data-facts.ts'
import type { Choice, ChoiceOf, Step } from './decision.ts'
import { isRejected, type SlotFacts } from './facts.ts'
import { markOf, type PairFacts } from './pair-facts.ts'
import {
  handOver,
  prepareUpdate,
  replaceElsewhere,
  replace,
  taskToKeep,
  findPreparation,
  whenReady,
  isPartOfUpdate,
} from './replacement.ts'
import type { TakeoverFacts } from './takeover-facts.ts'

export type Rules<Facts> = Readonly<Record<string, (facts: Facts) => Step | undefined>>

type ChosenRules = {
  readonly [T in Choice['type']]: (slot: SlotFacts, choice: ChoiceOf<T>) => Step | undefined
}

/** The restart policy does not apply to a successor that was never told to start. */
const RETRY_DELAY_MS = 5_000

/** Leaves the slot as it is, and skips the later rules. */
const HOLD: Step = {}

/** The rules that come before all others, so that those can trust a pair's recorded primary. */
export const TAKEOVER_RULES: Rules<TakeoverFacts> = {
  /** Once a successor runs or has data on a third node, both of the pair's tasks stop. */
  'end-overtaken-pair': (facts) => (facts.isOvertaken ? dissolve(facts, facts.members) : undefined),

  /**
   * A takeover is adopted: the two tasks swap their roles, the data's location follows, and the
   * jobs that were running on the old data start again.
   */
  'adopt-takeover'(facts) {
    const { pair, slot, turn } = facts
    if (primaryIn(pair, turn) === pair.primaryNodeId) return undefined
    const { standby: _mark, ...primary } = facts.standby
    const mark = markOf({ ...pair, turn, primaryNodeId: primary.nodeId })
    // The old primary's task is not stopped, because it may already have taken over again.
    const own = slot.live.filter(({ nodeId }) => nodeId === pair.primaryNodeId)
    const deposed =
      own.findLast(hasStarted) ?? own.findLast((t) => t.desiredState === 'running') ?? own.at(-1)
    const standby = deposed ? asStandby(deposed, mark) : facts.standbyFor(primary, mark)
    const { records, strays, reruns } = facts.dataAfter(primary)
    const others = [...slot.live.filter((task) => task !== deposed), ...strays]
    return {
      tasks: [primary, standby ?? [], reruns].flat(),
      records,
      stop: others,
      isGuarded: true,
    }
  },

  /** If the nodes have swapped an even number of times, only the new turn is recorded. */
  'record-turn': ({ pair, standby, turn }) =>
    turn > pair.turn ? write([{ ...standby, standby: markOf({ ...pair, turn }) }]) : undefined,

  /** A successor on a third node that has not run yet is dropped if a node of the pair returns. */
  'drop-displaced'(facts) {
    const displaced = facts.rivals.filter((task) => facts.isDisplaced(task))
    return displaced.length > 0 ? { stop: displaced, isGuarded: true } : undefined
  },
}

/**
 * Scaling, updates, rebalancing and the check of a node compare slots with each other. They only
 * choose a slot, and one of these rules then decides it.
 */
export const CHOSEN_RULES: ChosenRules = {
  /** The service lacks replicas, so an empty slot gets a task. */
  fill: ({ storedService: source, number }, { others }) => ({
    create: { source, number, nodeId: '', desiredState: 'running', alsoIn: others },
  }),

  /** The service has too many replicas, so the slot is removed with its standby and its history. */
  'scale-down': removeAll,

  /**
   * The task's node no longer meets the constraints or has too few resources, so the task stops and
   * its slot is filled again. While an update is paused, the successor keeps the task's spec.
   */
  evict: (slot, { task, reason }) => evict(slot, task, reason),

  /**
   * A rolling update has reached the slot. If only configs have changed and the service reloads
   * them, no task is replaced. With `start-first`, or if the data has to move, the old task keeps
   * running. With `stop-first`, it runs while its successor is prepared, unless it is not running
   * anyway or the service has `skein.download-first=off`.
   */
  update(slot) {
    const { outdated = [] } = slot.update ?? {}
    const old = outdated.at(-1)
    if (old === undefined) return undefined
    if (outdated.every((task) => slot.canReload(task)))
      return { tasks: outdated.map((task) => reloaded(slot.service, task)) }
    const isPlaced = outdated.some((task) => !isUnassigned(task) && !slot.isLost(task))
    const mayBeCanary = true
    if (outdated.some((task) => slot.runsDuringMove(task))) {
      const step = replace(slot, old, 'start-first', { mayBeCanary })
      return { ...step, stop: outdated.filter(isUnassigned) }
    }
    if (isPlaced && slot.updateOrder === 'start-first')
      return replace(slot, old, 'start-first', { mayBeCanary })
    const kept = taskToKeep(slot, outdated)
    if (kept !== undefined) return prepareUpdate(slot, kept)
    return replace(slot, old, isPlaced ? 'stop-first' : 'at-once', { mayBeCanary, stop: outdated })
  },

  /** The new task needs the old task's resources, so the update continues as `stop-first`. */
  'free-resources': freeResources,

  /**
   * An update's successor is ready, and fewer slots than the parallelism are down. Or it cannot be
   * prepared while the old task has its address or host port. The old task stops, and it starts.
   */
  'hand-over-update'(slot) {
    const preparation = findPreparation(slot)
    const isBlocked = preparation === undefined || preparation.isPointless || slot.isHeldByPair
    return isBlocked ? undefined : handOver(slot, preparation)
  },

  /** A successor is created on the node that rebalancing has chosen, in the update order. */
  rebalance(slot, { entry: { oldTaskId, newTaskId: id, toNodeId: nodeId } }) {
    const old = slot.live.find((task) => task.id === oldTaskId)
    const { order } = settingsOf(slot.service.spec.UpdateConfig)
    const first = order === 'start-first' ? order : 'prepare-first'
    return old && replace(slot, old, first, { id, nodeId })
  },
}

/** The rules that are tried, in this order, whenever something about a slot has changed. */
export const RULES: Rules<SlotFacts> = {
  /** A service that was restored from a backup runs nothing until a user resumes it. */
  'await-resume': (slot) => (slot.isOnHold ? HOLD : undefined),

  /** A slot is removed with the node of a global service, or when its site no longer runs it. */
  'remove-slot': (slot) => (slot.hasPlace ? undefined : removeAll(slot)),

  /** Adding or removing `skein.replicas-per-site` relabels the tasks, and restarts none of them. */
  'mark-site'(slot) {
    if (slot.service.siteSlots === undefined) return undefined
    const { site } = slot
    const tasks = slot.all.filter((task) => shouldRun(task) && task.site !== site)
    return write(tasks.map(({ site: _site, ...task }) => (site ? { ...task, site } : task)))
  },

  /** A task whose node is no longer at the slot's site is evicted. */
  'leave-site'(slot) {
    if (slot.site === undefined) return undefined
    const task = slot.live.find(
      (each) => !isUnassigned(each) && !slot.isLost(each) && !slot.isAtSite(each),
    )
    return task && evict(slot, task, `assigned node is no longer at site ${slot.site}`)
  },

  /** When a job is run again, the tasks of its earlier runs stop. */
  'end-earlier-run'({ earlierRuns, isBetweenRuns }) {
    const live = earlierRuns.filter(shouldRun)
    if (isBetweenRuns) return stop(live)
    const remove = earlierRuns.filter((task) => !hasEnded(task))
    return remove.length > 0 ? { remove } : stop(live)
  },

  /** A job's slot runs nothing more once a task has completed, or between two scheduled runs. */
  'end-run'({ isJob, isBetweenRuns, tasks, live }) {
    const isCompleted = isJob && tasks.some(({ status }) => status.state === 'complete')
    return isCompleted || isBetweenRuns ? { stop: live } : undefined
  },

  /**
   * A slot that misses an update, because its node is down or paused or its site waits for a
   * dependency, keeps its last task as a fallback.
   */
  'mark-fallback'({ lateness }) {
    return lateness?.missed && { tasks: [{ ...lateness.missed, lateSince: lateness.index }] }
  },

  /** The fallback is given up once a newer task has passed its monitoring period. */
  'forget-fallback'({ lateness }) {
    const { obsolete = [], provenAtMs } = lateness ?? {}
    return write(obsolete.map(({ lateSince: _lateSince, ...task }) => task)) ?? waitFor(provenAtMs)
  },

  /**
   * If a late update fails, the update is paused for the other late slots, and this one returns to
   * the spec of its fallback. The failure action `continue` turns this off.
   */
  'undo-late-update'(slot) {
    const { failure, index: lateSince = 0 } = slot.lateness ?? {}
    if (failure === undefined) return undefined
    const { fallback, source, paused: service } = failure
    const others = slot.live.filter((task) => task !== fallback)
    if (shouldRun(fallback)) return { service, tasks: [{ ...fallback, lateSince }], stop: others }
    if (source === undefined) return service && { service }
    return {
      service,
      ...replace(slot, fallback, 'stop-first', { source, lateSince, stop: others }),
    }
  },

  /**
   * Outside the canaries, a pending task with a spec that has not been promoted is dropped. So is
   * any such task if another task of the slot runs the promoted spec. A rollback drops a pending
   * task with the failed spec, if another task of the slot runs.
   */
  'drop-unpromoted'(slot) {
    if (isRollingBack(slot.service) && slot.live.some((task) => slot.isServing(task))) {
      const failed = slot.live.filter((task) => isUnassigned(task) && slot.isOutdated(task))
      if (failed.length > 0) return { stop: failed }
    }
    if (!slot.awaitsPromotion) return undefined
    const isServed = slot.live.some((task) => slot.isServing(task) && !slot.isOutdated(task))
    const isUnwanted = (task: Task): boolean =>
      isUnassigned(task)
        ? slot.isOutdated(task) || isOnTrial(slot.storedService, task)
        : isServed && slot.isOutdated(task)
    return stop(slot.live.filter(isUnwanted))
  },

  /**
   * A global task stops if its node is drained or no longer meets the constraints. If the node is
   * down, the task stays. No later rule applies in either case, so it is never replaced elsewhere.
   */
  'leave-node'(slot) {
    if (slot.ownNode?.isEligible !== false) return undefined
    const step = stop(slot.live.filter((task) => !slot.maySurviveOutage(task)))
    return step ?? hold(slot.live.at(-1), 'its node is down, and keeps the task if it returns')
  },

  /** An eligible node that is ready and not paused gets a task of a global service or job. */
  'fill-node'(slot) {
    const { nodeId, storedService: source } = slot
    if (nodeId === '' || (slot.isJob ? slot.tasks.length > 0 : isOccupied(slot))) return undefined
    const { isOpen, isCanary: mayBeCanary = false } = slot.ownNode ?? {}
    const create = { source, number: 0, nodeId, desiredState: 'running', mayBeCanary } as const
    return isOpen ? { create } : undefined
  },

  /** Once the first copy of a move has finished, the tasks stop so that the rest can be copied. */
  'stop-for-final-copy'(slot) {
    const users = slot.live.filter((task) => task.spec.ContainerSpec.Mounts && !isUnassigned(task))
    if (users.length === 0 || !slot.data.awaitsFinalCopy) return undefined
    return stop(users.filter((task) => !slot.maySurviveOutage(task)))
  },

  /**
   * If a node returns with its task before a successor has been placed, the successor is dropped.
   */
  'drop-unneeded'(slot) {
    return stop(slot.live.filter((task) => slot.isUnneededSuccessor(task)))
  },

  /**
   * The slot is left to its pair while the standby may take over from a lost or drained primary.
   */
  'await-pair'(slot) {
    if (!slot.isHeldByPair) return undefined
    const primary = slot.live.findLast((task) => !isUnassigned(task) && slot.isLost(task))
    // A requested takeover goes ahead even if the drain has been cancelled.
    const held = primary ?? slot.live.findLast((task) => task.desiredState === 'ready')
    return hold(held, 'waiting for the standby to take over, or for the pair to end')
  },

  /**
   * A successor that is still being prepared is dropped if its node is lost, its spec is outdated,
   * or the cause of the replacement has ended. In a rebalancing, that also happens if it fails, or
   * cannot be placed within the monitoring period. The old task keeps running.
   */
  'drop-successor'(slot) {
    const preparation = findPreparation(slot)
    if (preparation?.isPointless === true) return { stop: [preparation.successor] }
    const { old, successor, placeByMs } = slot.rebalance ?? {}
    if (successor === undefined || !isUnassigned(successor)) return undefined
    // An empty slot must not be left waiting for one particular node.
    return old === undefined ? { stop: [successor] } : waitFor(placeByMs)
  },

  /**
   * The old task stops and the successor starts once the successor is ready. If that brings a new
   * spec, the update must choose the slot first, unless the old task is not running anyway. Any
   * other drain also goes ahead if the successor fits on no node, after a minute if it is not the
   * first or if the service has standbys.
   */
  'hand-over'(slot) {
    const preparation = findPreparation(slot)
    if (preparation === undefined) return undefined
    const { old, successor, cause } = preparation
    if (old === undefined) return handOver(slot, preparation)
    if (hasEnded(successor)) return undefined
    const readyAtMs = whenReady(slot, preparation)
    if (readyAtMs > slot.nowMs) {
      if (cause === 'rebalance') return undefined
      const work = isUnassigned(successor)
        ? 'waiting for a node'
        : 'waiting for its node to prepare it'
      return wait(successor, `${work}, while the previous task still runs`, readyAtMs)
    }
    if (!isPartOfUpdate(slot, preparation)) return handOver(slot, preparation)
    return wait(successor, 'prepared, and waiting for the update to reach it')
  },

  /**
   * A successor that could not be prepared is replaced after 5 seconds, while the old task runs
   * on. That delay grows if it keeps failing. In a drain, `replace-drained` creates the next one.
   */
  'retry-successor'(slot) {
    const { cause, successor, old } = findPreparation(slot) ?? {}
    if (successor === undefined || old === undefined || !hasEnded(successor)) return undefined
    const dueMs = slot.retryAtMs(successor, RETRY_DELAY_MS)
    const reason = 'could not be prepared, and is retried while the previous task runs'
    if (dueMs > slot.nowMs) return wait(successor, reason, dueMs)
    return cause === 'drain' ? { stop: [successor] } : prepareUpdate(slot, old)
  },

  /** The two tasks of a rebalancing are not duplicates, and are left alone until the handover. */
  'await-rebalance'(slot) {
    const { cause, successor } = findPreparation(slot) ?? {}
    const reason = 'preparing for a rebalancing, while the previous task still runs'
    return cause === 'rebalance' ? hold(successor, reason) : undefined
  },

  /**
   * A replica that fails within the monitoring period after a rebalancing returns to its old node,
   * if that has capacity. If the old node then refuses it, any node will do.
   */
  'undo-rebalance'(slot) {
    const { rebalance } = slot
    const last = slot.live.at(-1) ?? slot.tasks.at(-1)
    if (rebalance?.hasFailed !== true || rebalance.old || last === undefined) return undefined
    const { fromNodeId: nodeId } = rebalance
    if (last.nodeId === nodeId)
      return isUnplaced(last) ? write([{ ...last, nodeId: '' }]) : undefined
    if (last.nodeId === '' || !rebalance.fitsOnOldNode(last)) return undefined
    return replace(slot, last, 'stop-first', { nodeId, stop: slot.live })
  },

  /**
   * If a paused `start-first` update has left a failing task alongside the old one, and the old one
   * has to leave its node, the failing task stops, so that the slot gets a successor that works.
   */
  'drop-failed-update'(slot) {
    const { live } = slot
    const old = live.length > 1 ? live.findLast((task) => slot.isOutdated(task)) : undefined
    if (old === undefined || !slot.isLost(old) || slot.nodeId !== '') return undefined
    if ((slot.successorSource(old) ?? slot.service) === slot.service) return undefined
    // While the old task stays, a new one may be on trial because the earlier spec was rejected.
    const canWait = slot.maySurviveOutage(old) || slot.runsDuringMove(old)
    const isPromising = (task: Task): boolean =>
      canWait && !hasEnded(task) && task.restartDelay === undefined && !slot.isLost(task)
    return stop(later(slot, old).filter((task) => !isPromising(task) && !slot.isServing(task)))
  },

  /**
   * On a drained node, a task that takes its volumes along keeps running during their first copy.
   * Its successor is pending until they have moved.
   */
  'replace-with-data'(slot) {
    const old = slot.withRole('moving').at(-1)
    if (old === undefined) return undefined
    if (old === slot.live.at(-1) && slot.live.every(({ nodeId }) => nodeId === old.nodeId))
      return replaceElsewhere(slot, old, 'start-first')
    return wait(old, 'runs on until the first copy of its volumes has finished')
  },

  /**
   * Any other running replica on a drained node runs on while its successor is prepared, unless it
   * is a job, leaves local data behind, or has `skein.download-first=off`.
   */
  'replace-drained'(slot) {
    const old = slot.withRole('draining').at(-1)
    if (old === undefined) return undefined
    if (old === slot.live.at(-1)) return replaceElsewhere(slot, old, 'prepare-first')
    return wait(old, 'runs on until its successor has been prepared')
  },

  /** A task on a node that is down gets a successor, but is kept, because the node may return. */
  'replace-unreachable'(slot) {
    const old = slot.newest('unreachable')
    return old && replaceElsewhere(slot, old, 'start-first')
  },

  /** It is given up once a successor runs, or when the lease of a `single` task has run out. */
  'stop-unreachable'(slot) {
    const replaced = slot.withRole('unreachable').filter((task) => task !== slot.live.at(-1))
    const dueMs = (task: Task): number => {
      if (later(slot, task).some((other) => slot.isServing(other))) return -Infinity
      return isSingle(task) ? slot.leaseEndMs(task) : Infinity
    }
    const [first] = replaced.toSorted((a, b) => dueMs(a) - dueMs(b))
    if (first === undefined) return undefined
    if (dueMs(first) <= slot.nowMs) return { stop: [first] }
    const end = isSingle(first) ? 'its lease runs out' : 'a successor runs'
    return wait(first, `its node is down, and keeps the task until ${end}`, dueMs(first))
  },

  /**
   * Any other task on a drained, down or removed node stops now. It is replaced unless the slot has
   * a newer task, or it has ended and the restart policy allows no successor.
   */
  'replace-lost'(slot) {
    const [old] = slot.withRole('lost')
    if (old === undefined) return undefined
    if (old !== slot.newest('lost') || (hasEnded(old) && !shouldRestart(old)))
      return { stop: [old] }
    return replaceElsewhere(slot, old, 'at-once', Number(hasEnded(old) && !isInterrupted(old)))
  },

  /** A task that has ended is not replaced if its restart policy allows no further attempt. */
  finish: (slot) => stop(slot.withRole('ended').filter((task) => !shouldRestart(task))),

  /**
   * Nodes restart their own tasks. If one has not done so 15 seconds after the restart delay, the
   * leader restarts the task there. A rejected task is replaced on any node after the delay.
   * The default delay grows while the slot keeps failing.
   */
  restart(slot) {
    const dueMs = (task: Task): number => slot.restartAtMs(task)
    const [old] = slot.withRole('ended').toSorted((a, b) => dueMs(a) - dueMs(b))
    if (old === undefined) return undefined
    const limit = isRejected(old) && mayBackOff(old) ? ' after a backoff of up to two minutes' : ''
    const reason = `ended in the state ${old.status.state}, and will be restarted${limit}`
    if (dueMs(old) > slot.nowMs) return wait(old, reason, dueMs(old))
    if (old !== slot.newest('ended')) return { stop: [old] }
    if (isRejected(old))
      return replaceElsewhere(slot, old, 'at-once', Number(!isUnenforceable(old)))
    return { tasks: [slot.restartOf(old) ?? []].flat(), stop: [old] }
  },

  /**
   * A task whose node has lost its volumes is replaced if another node has a usable copy, after a
   * minute or the failover delay, whichever is longer. A ready standby takes over instead.
   */
  'replace-without-data'(slot) {
    const old = slot.newest('active')
    const missing = old?.spec.ContainerSpec.Mounts && slot.data.missingFor(old)
    if (old === undefined || missing === undefined || slot.hasReadyStandby) return undefined
    if (missing.type === 'wait')
      return wait(old, 'waiting for its data, or for a usable copy elsewhere', missing.untilMs)
    const step = replaceElsewhere(slot, old, 'at-once')
    return step.create ? { ...step, records: missing.records } : step
  },

  /**
   * After `stop-first`, a successor starts when the older tasks have stopped, or after a minute.
   * After a handover, its node does that waiting.
   */
  start(slot) {
    const active = slot.withRole('active')
    const unstarted = active.find(({ desiredState }) => desiredState === 'ready')
    const task = unstarted ?? active.find(isTakingOverNow)
    if (task === undefined) return undefined
    const older = slot.tasks.slice(0, slot.tasks.indexOf(task))
    const startByMs = unstarted ? slot.startByMs(task) : Infinity
    if (startByMs > slot.nowMs && !older.every((other) => slot.hasStopped(other)))
      return wait(task, 'waiting for the previous task to stop', startByMs)
    return unstarted && { start: task }
  },

  /**
   * A replica without local data that has waited 15 seconds for a device is replaced if another
   * node could run it. Otherwise it stays, so that it can start without a leader.
   */
  'replace-without-device'(slot) {
    const old = slot.newest('active')
    const dueMs = old?.desiredState === 'running' ? slot.deviceDueMs(old) : undefined
    if (old === undefined || dueMs === undefined || slot.hasReadyStandby) return undefined
    if (dueMs <= slot.nowMs) return replaceElsewhere(slot, old, 'at-once')
    return wait(old, 'waiting for a device, here or on another node', dueMs)
  },

  /**
   * Outdated tasks stop once their successor is running or is only waiting for them. Their node may
   * have restarted them just before the handover, or may have returned.
   */
  'stop-outdated'(slot) {
    if (slot.live.length < 2 || slot.live.some(awaitsHandover)) return undefined
    const { outdated = [], upToDate = [] } = slot.update ?? {}
    if (upToDate.some((task) => task.status.state === 'running' || task.desiredState === 'ready'))
      return stop(outdated)
    const isWaiting = (task: Task): boolean => isTakingOverNow(task) && !slot.isOutdated(task)
    const present = slot.live.filter((task) => !slot.isLost(task))
    if (present.some(isWaiting)) return stop(present.filter((task) => slot.isOutdated(task)))
    const holdsVolume = (old: Task): boolean =>
      !slot.isLost(old) && upToDate.some((task) => slot.data.needsVolumeOf(task, old))
    return slot.updateOrder === 'stop-first' && outdated.some(holdsVolume)
      ? freeResources(slot)
      : undefined
  },

  /**
   * Of several tasks that compete for a `single` lease, one is kept, even if it is outdated. A task
   * whose volumes are being moved does not compete with its successor.
   */
  'stop-lease-rivals'(slot) {
    if (slot.live.length < 2) return undefined
    const rivals = slot.live.filter((task) => isSingle(task) && task.desiredState === 'running')
    return stop(
      allButOne(rivals.filter((task) => !slot.isLost(task) && !slot.runsDuringMove(task))),
    )
  },

  /**
   * Of several tasks with the current spec, the newest that is running is kept, or else the newest.
   * While an update is paused, that goes for each earlier spec too.
   */
  'stop-duplicates'(slot) {
    if (slot.live.length < 2) return undefined
    const isPaused = slot.awaitsPromotion || slot.service.updateStatus?.state === 'paused'
    const versionOf = (task: Task): number | string => {
      if (slot.isJob || !slot.isOutdated(task)) return 'current'
      return isPaused ? task.specVersion : task.id
    }
    const present = slot.live.filter((task) => !slot.isLost(task))
    return stop([...Map.groupBy(present, versionOf).values()].flatMap(allButOne))
  },
}

/** The rules for a slot's standby, which are tried after all other tasks have been placed. */
export const STANDBY_RULES: Rules<PairFacts> = {
  /** The standby of a lost primary gets its delay, and the time to report, to take over. */
  'await-takeover': ({ takeoverDueMs }) => waitFor(takeoverDueMs),

  /**
   * The standby's node is recorded with the slot's data, and no longer counts as a scheduled copy.
   */
  'record-standby': ({ correctedRecord }) => correctedRecord && { records: [correctedRecord] },

  /** The pair ends immediately if the standby's node has left the swarm, or the slot is empty. */
  'end-pair': (facts) =>
    facts.isStandbyGone || !isOccupied(facts.slot) ? dissolve(facts) : undefined,

  /**
   * If the primary's node is drained, a standby that is ready is asked to take over with a final
   * copy, once the jobs on the same data have stopped. The pair is then left alone until it
   * answers.
   */
  'request-takeover'(facts) {
    const { pair, standby } = facts
    if (facts.isTakeoverPending) return HOLD
    if (!facts.canRelieve) return undefined
    if (facts.hasStoppingUsers) return HOLD
    return { tasks: [{ ...standby, standby: { ...markOf(pair), isRequested: true } }] }
  },

  /**
   * The standby is retired if the label is removed, a node is drained or no longer qualifies, or it
   * has declined a takeover. No standby is retired while it may be the slot's only running task.
   */
  'retire-standby'(facts) {
    if (!facts.isObsolete) return undefined
    return (
      holdUntil(facts, facts.retireAtMs) ?? holdUntil(facts, facts.copiedAtMs) ?? dissolve(facts)
    )
  },

  /** A new takeover delay restarts nothing. */
  'change-delay': ({ pair, standby, delayMs }) =>
    delayMs === pair.delayMs
      ? undefined
      : write([{ ...standby, standby: markOf({ ...pair, delayMs }) }]),

  /**
   * A standby whose node has been down for 5 minutes is retired if another node can take its place.
   * After a takeover on an old copy, its node gets a day.
   */
  'retire-unreachable'(facts) {
    if (facts.isStandbyUp) return undefined
    const delay = holdUntil(facts, facts.giveUpAtMs) ?? holdUntil(facts, facts.retireAtMs)
    return delay ?? (facts.hasOtherNode ? dissolve(facts) : HOLD)
  },

  /**
   * A standby that its node has not restarted is replaced 30 seconds after its restart delay. After
   * a second failure, another node is preferred.
   */
  'restart-standby'(facts) {
    if (!hasEnded(facts.standby)) return undefined
    const delay = holdUntil(facts, facts.restartAtMs)
    const mayLeave = !delay && facts.hasFailedRepeatedly && facts.retireAtMs <= facts.nowMs
    return delay ?? (mayLeave && facts.hasOtherNode ? dissolve(facts) : replaceStandby(facts))
  },

  /** The standby keeps the old spec until the new primary has passed its monitoring period. */
  'update-standby'(facts) {
    const { updateAtMs } = facts
    if (updateAtMs === Infinity) return undefined
    return (
      holdUntil(facts, updateAtMs) ?? holdUntil(facts, facts.retireAtMs) ?? replaceStandby(facts)
    )
  },
}

/** The rules whose facts another planner has gathered, often from several slots. */
export const OTHER_RULES = {
  /** A slot whose only task is running gets a standby, if another node of its site suits it. */
  'add-standby': (standby: Task): Step => ({ tasks: [standby] }),

  /** A standby is retired if a pending task fits only in its place. */
  'yield-standby': (facts: PairFacts): Step => dissolve(facts),

  /**
   * If a slot's data turns out to be on another node, or a service that shares it has started
   * there, the tasks elsewhere stop. They would otherwise bring the old data back. A job starts
   * again.
   */
  'follow-data': ({ records, strays, reruns }: Relocation): Step => ({
    records,
    stop: strays,
    tasks: reruns,
  }),

  /** The tasks of a removed service are stopped, and then deleted. */
  'remove-service': (task: Task): Step => ({ remove: [task] }),
}

/** Ends a pair, after which its other task runs whatever the turn was. */
function dissolve(facts: PairFacts | TakeoverFacts, others: readonly Task[] = []): Step {
  return { stop: [facts.standby, ...others], records: facts.finalRecords, isGuarded: true }
}

/** Keeps the pair if the standby's node can have a new one. */
function replaceStandby(facts: PairFacts): Step {
  const { standby, nextStandby } = facts
  if (nextStandby !== undefined) return { tasks: [nextStandby], stop: [standby], isGuarded: true }
  return facts.isPrimaryUp ? (holdUntil(facts, facts.retireAtMs) ?? dissolve(facts)) : HOLD
}

function asStandby(task: Task, standby: TaskStandby): Task {
  const { handover: _handover, lateSince: _lateSince, ...rest } = task
  return { ...rest, desiredState: 'running', standby }
}

/** The tasks that keep the slot occupied go last, so that a later pass resumes the removal. */
function removeAll(slot: SlotFacts): Step {
  const kept = slot.all.filter(({ desiredState }) => desiredState !== 'remove')
  const rank = (task: Task): number =>
    Number(task === finishedTask(slot) || (shouldRun(task) && !isStandby(task)))
  return { remove: kept.toSorted((a, b) => rank(a) - rank(b)) }
}

/**
 * An evicted task counts as rejected, so its slot is free immediately. That would release the lease
 * of a `single` task too early, and the final copy of a move must wait for the task's real end.
 */
function evict(slot: SlotFacts, task: Task, reason: string): Step | undefined {
  const move = slot.data.moveOf(task)
  if (move?.isCopying === true) return undefined
  const keepsStatus = hasEnded(task) || isSingle(task) || move !== undefined
  const tasks = keepsStatus ? [] : [slot.rejected(task, reason)]
  const isOver = hasEnded(task) && !shouldRestart(task)
  const isCurrent = slot.nodeId === '' && slot.live.includes(task) && !slot.isBetweenRuns
  const source = isCurrent && !isOver ? slot.successorSource(task) : undefined
  const isServed = slot.live.some((other) => other !== task && slot.isServing(other))
  // Scaling fills no slot of a job again, and uses the service's spec even if that has failed.
  const isRefilled = source === slot.service && !slot.isJob
  if (source === undefined || isRefilled || isServed) return { tasks, stop: [task] }
  return { tasks, ...replace(slot, task, 'at-once', { source, stop: slot.live }) }
}

function freeResources(slot: SlotFacts): Step | undefined {
  const { outdated = [] } = slot.update ?? {}
  const kept = taskToKeep(slot, outdated)
  return kept === undefined ? stop(outdated) : prepareUpdate(slot, kept)
}

function allButOne(tasks: readonly Task[]): Task[] {
  const kept = tasks.findLast(({ status }) => status.state === 'running') ?? tasks.at(-1)
  return tasks.filter((task) => task !== kept)
}

/** Returns the tasks that should run and are newer than `task`. */
function later({ live }: SlotFacts, task: Task): readonly Task[] {
  return live.slice(live.indexOf(task) + 1)
}

function hasEnded({ status }: Task): boolean {
  return isTerminal(status.state)
}

function isTakingOverNow(task: Task): boolean {
  return isTakingOver(task) && task.status.state === 'ready'
}

function stop(tasks: readonly Task[]): Step | undefined {
  return tasks.length > 0 ? { stop: tasks } : undefined
}

function write(tasks: readonly Task[]): Step | undefined {
  return tasks.length > 0 ? { tasks } : undefined
}

function waitFor(wakeAtMs: number | undefined): Step | undefined {
  return wakeAtMs === undefined ? undefined : { wakeAtMs }
}

/** Lets the later rules act. */
function wait(task: Task, reason: string, wakeAtMs = Infinity): Step {
  return { wait: { task, reason }, wakeAtMs }
}

function hold(task: Task | undefined, reason: string): Step {
  return task === undefined ? HOLD : { wait: { task, reason } }
}

/** Makes the later rules wait too. Returns undefined once the time has come. */
function holdUntil({ nowMs }: PairFacts, wakeAtMs: number): Step | undefined {
  return wakeAtMs > nowMs ? { wakeAtMs, holds: true } : undefined
}
