/**
 * Explains where a service or a task runs, why it waits, and what would help. The explanation is
 * computed on request from one manager's replica, with the scheduler's own filters and ranking. It
 * needs no leader and changes nothing.
 */
import { pluralise } from '../../base/wording.ts'
import { isWaitingStandby, shownTasks, type TaskFilter } from '../../store/specs/standby.ts'
import { isBetweenRuns } from '../../store/tables/schedule-status.ts'
import type { Service } from '../../store/tables/services.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import { allocateEndpoint } from '../allocator/endpoints.ts'
import { hasStopped } from '../model/node-condition.ts'
import { isGlobal, isJob, iterationOf, serviceMode, completedCount } from '../model/service-mode.ts'
import { isPending, isUnassigned, shouldRun } from '../model/task-state.ts'
import type { Observations } from '../plan/observations.ts'
import type { Plan } from '../plan/plan.ts'
import { replacedTasks } from '../scheduler/handover-placement.ts'
import { waitingReason } from '../scheduler/home.ts'
import { findHome, mustMove } from '../scheduler/volume-placement.ts'
import { siteCensus, totalCount } from '../state/site-state.ts'
import { finishedTask, isServing, listSlots } from '../state/slots.ts'
import { UNKNOWN_TIME_MS } from '../volumes/lagging-reports.ts'
import { ageText, copyText } from '../volumes/move-text.ts'
import { findAbsence, returnWait, waitsFor } from '../volumes/returning-nodes.ts'
import { dataOfService, dataOfTask } from '../volumes/slot-data.ts'
import { startNotice, volumeNotices } from '../volumes/volume-notices.ts'
import { advise, type Advice } from './advice.ts'
import { countAddresses, groupTasks, nextTask, type TaskGroup } from './demands.ts'
import { readLoads, withoutTasks, type NodeLoad } from './node-load.ts'
import { suggest } from './suggestions.ts'
import { countPlaced, type Situation } from './trial.ts'
import { judgeNodes, type Verdict } from './verdicts.ts'
import { addressWait, allocationWait, assignedWait, serviceWaits, type Wait } from './waits.ts'

type Note = Wait & { readonly tasks: readonly Task[] }

/** The subject of an explanation: a whole service, or one of its tasks. */
export interface Subject {
  readonly service: Service
  readonly task?: Task | undefined
}

/** A reason to wait, and the tasks that it applies to. It has none if it applies to the service. */
export interface TaskWait extends Wait {
  readonly tasks: readonly Task[]
}

export interface Explanation {
  readonly summary: string
  /** The subject's tasks that are running. */
  readonly running: readonly Task[]
  readonly waits: readonly TaskWait[]
  /** Absent if there is nothing to place, as for a task that has ended. */
  readonly placement?: Placement | undefined
}

export interface Placement {
  /**
   * The task that the verdicts are for: the first one that is `pending`, the one that the service
   * would create `next`, or an `assigned` one as if it were placed again.
   */
  readonly kind: 'pending' | 'next' | 'assigned'
  readonly task: Task
  readonly verdicts: readonly Verdict[]
  /** The number of tasks that the advice tries to place. */
  readonly waiting: number
  readonly advice: readonly Advice[]
}

/**
 * Explains the subject. Everything except the search for advice happens before the first `await`,
 * and so sees one state of the store.
 * @param plan an empty plan, which is used as scratch space
 */
export async function explain(
  plan: Plan,
  subject: Subject,
  observations: Observations,
  shown?: TaskFilter,
): Promise<Explanation> {
  const unallocated = allocateEndpoint(plan, subject.service)
  const service = plan.get('services', subject.service.id) ?? subject.service
  const current = shownTasks(currentTasks(plan, service), shown)
  const tasks = subject.task === undefined ? current : [subject.task]
  const pending = tasks.filter(isPending)
  const addresses = countAddresses(plan, service, pending)
  const blocker = unallocated === undefined ? undefined : allocationWait(plan, service, unallocated)
  const shortage = addresses.shortage === undefined ? undefined : addressWait(addresses.shortage)
  const { kind, placing } = chooseTasks(plan, { ...subject, service }, pending)
  const replaced = placing.flatMap((task) => replacedTasks(plan, task))
  const leftOutIds = new Set([...placing, ...replaced].map(({ id }) => id))
  const loads = readLoads(plan, ({ id }) => leftOutIds.has(id))
  const demands = groupTasks(plan, service, placing).map((group) =>
    unbindBlockedMove({ plan, service, demands: [], loads }, group),
  )
  const situation = { plan, service, demands, loads }
  const blocked = blocker ? pending : pending.slice(shortage ? addresses.count : pending.length)
  const waits = mergeWaits([
    ...[blocker ?? shortage ?? []].flat().map((wait) => ({ ...wait, tasks: blocked })),
    ...serviceWaits(plan, service, current).map((wait) => ({ ...wait, tasks: [] })),
    ...volumeNotes(plan, service, tasks),
    ...(blocked.length < pending.length ? pendingWaits(situation, demands) : []),
    ...tasks.flatMap((task) => {
      const wait = isUnassigned(task) ? undefined : assignedWait(plan, service, task)
      return wait === undefined ? [] : { ...wait, tasks: [task] }
    }),
  ])
  const running = tasks.filter((task) => isRunning(plan, task))
  const summary = summarise(plan, { ...subject, service }, current)
  const [first] = demands
  if (first === undefined) return { summary, running, waits }
  const verdicts = judgeNodes(situation, first, observations)
  const canHelp = !blocker && wantsAdvice(service, kind, current) && !isMoving(situation, first)
  const placesMax =
    kind === 'pending' ? addresses.count : countAddresses(plan, service, placing).count
  const advice = canHelp ? await findAdvice(situation, placesMax) : []
  const placement = { kind, task: first.task, verdicts, waiting: placing.length, advice }
  return { summary, running, waits, placement }
}

function isRunning(plan: Plan, task: Task): boolean {
  if (task.status.state !== 'running' || isWaitingStandby(task)) return false
  // A task on a drained node runs on until the leader stops it.
  return isServing(plan, task) || (shouldRun(task) && !hasStopped(plan, task))
}

/** Returns the tasks that occupy the service's slots, in the order of the slots. */
function currentTasks(plan: Plan, service: Service): Task[] {
  const isCurrent = (task: Task): boolean =>
    !isJob(service.spec) || task.jobIteration === iterationOf(service)
  return listSlots(plan, service)
    .flatMap((slot) => finishedTask(slot) ?? [...slot.live, ...slot.standbys.filter(shouldRun)])
    .filter(isCurrent)
}

function chooseTasks(
  plan: Plan,
  { service, task }: Subject,
  pending: readonly Task[],
): { readonly kind: Placement['kind']; readonly placing: readonly Task[] } {
  if (pending.length > 0) return { kind: 'pending', placing: pending }
  if (task === undefined) return { kind: 'next', placing: [nextTask(plan, service) ?? []].flat() }
  const isOver = isTerminal(task.status.state) || !shouldRun(task)
  return { kind: 'assigned', placing: isOver || isWaitingStandby(task) ? [] : [task] }
}

/**
 * If a move is blocked, every node is judged as a destination. This does not apply if the filters
 * accept a node, because the move is then blocked by something that they do not see.
 */
function unbindBlockedMove(situation: Situation, group: TaskGroup): TaskGroup {
  const data = dataOfTask(situation.plan, group.task)
  if (data?.move?.phase !== 'blocked' || !mustMove(situation.plan, group.task, data)) return group
  const unbound = { ...group, nodeId: undefined }
  return countPlaced({ ...situation, demands: [unbound] }, []) === 0 ? unbound : group
}

/** Advice is for tasks that wait, for one more replica, and for a global service without tasks. */
function wantsAdvice(service: Service, kind: Placement['kind'], current: readonly Task[]): boolean {
  if (service.awaitedVolumes !== undefined || kind === 'assigned') return false
  if (kind === 'pending') return true
  if (isBetweenRuns(service)) return false
  return isGlobal(service.spec) ? current.length === 0 : !isJob(service.spec)
}

/** A task whose volumes are being moved already has a destination. */
function isMoving({ plan, service }: Situation, { task }: TaskGroup): boolean {
  return isPending(task) && findHome(plan, service, task)?.nextNodeId !== undefined
}

async function findAdvice(situation: Situation, placesMax: number): Promise<Advice[]> {
  const settled = { ...situation, loads: situation.loads.map(withoutStoppingTasks) }
  const suggestions = await suggest(settled, placesMax)
  return suggestions.map((suggestion) => advise(settled, suggestion))
}

function withoutStoppingTasks(load: NodeLoad): NodeLoad {
  return withoutTasks(load, (task) => !shouldRun(task))
}

function pendingWaits(situation: Situation, groups: readonly TaskGroup[]): TaskWait[] {
  const { plan, service } = situation
  const byNode = Map.groupBy(situation.loads, ({ node }) => node.id)
  const placeableReason = (task: Task): string => {
    const absence = findAbsence(plan, task)
    const load = absence && situation.loads.find(({ node }) => waitsFor(node, absence))
    return (
      (load && returnWait(plan, task, load.node.id)) ?? 'a node has room; waiting for the leader'
    )
  }
  return groups.flatMap((group) => {
    if (group.isHome) {
      return group.tasks.flatMap((task) => {
        const home = findHome(plan, service, task)
        return home === undefined ? [] : { reason: waitingReason(home), tasks: [task] }
      })
    }
    const loads = group.nodeId === undefined ? situation.loads : (byNode.get(group.nodeId) ?? [])
    const count = (among: readonly NodeLoad[]): number =>
      countPlaced({ plan, service, demands: [group], loads: among }, [])
    const [now, soon] = [count(loads), count(loads.map(withoutStoppingTasks))]
    const rejected = group.nodeId === undefined ? 'no suitable node' : 'rejected by its node'
    return [
      ...group.tasks
        .slice(0, now)
        .map((task) => ({ reason: placeableReason(task), tasks: [task] })),
      { reason: 'waiting for a stopping task to make room', tasks: group.tasks.slice(now, soon) },
      { reason: rejected, tasks: group.tasks.slice(soon) },
    ].filter(({ tasks }) => tasks.length > 0)
  })
}

/** Combines the tasks that wait for the same reason. */
function mergeWaits(waits: readonly TaskWait[]): TaskWait[] {
  const groups = Map.groupBy(waits, ({ reason, error }) => JSON.stringify([reason, error]))
  return [...groups.values()].flatMap((group) => {
    return group
      .slice(0, 1)
      .map((wait) => ({ ...wait, tasks: [...new Set(group.flatMap(({ tasks }) => tasks))] }))
  })
}

function summarise(plan: Plan, { service, task }: Subject, current: readonly Task[]): string {
  return task ? taskSummary(plan, task) : serviceSummary(plan, service, current)
}

function serviceSummary(plan: Plan, service: Service, tasks: readonly Task[]): string {
  const { spec } = service
  const serving = tasks.filter((task) => isRunning(plan, task))
  const running = new Set(serving.map(({ slot, nodeId }) => slot || nodeId)).size
  const completed = completedCount(service, tasks)
  if (isBetweenRuns(service)) return 'scheduled job, not running'
  const census = siteCensus(plan.store, service)
  const atSites = census
    ? `, ${census.perSite} per site at ${pluralise(census.sites.length, 'site')}`
    : ''
  const mode = serviceMode(spec)
  switch (mode) {
    case 'replicated':
      return `${running} of ${pluralise(totalCount(plan.store, service), 'replica')} running${atSites}`
    case 'global':
      return `global, running on ${running} of ${pluralise(plan.list('nodes').length, 'node')}`
    case 'replicated-job': {
      const total = pluralise(totalCount(plan.store, service), 'task')
      return `job, ${completed} of ${total} completed, ${running} running${atSites}`
    }
    case 'global-job':
      return `global job, completed on ${pluralise(completed, 'node')}, running on ${running}`
    default:
      return mode satisfies never
  }
}

function taskSummary(plan: Plan, task: Task): string {
  if (isUnassigned(task)) return 'pending'
  const { state } = task.status
  const hostname = plan.get('nodes', task.nodeId)?.description.hostname ?? `node ${task.nodeId}`
  if (isWaitingStandby(task) && !isTerminal(state)) return `standby on ${hostname}`
  const isStale = !isTerminal(state) && hasStopped(plan, task)
  return `${isStale ? 'last seen ' : ''}${state} on ${hostname}`
}

/**
 * Describes the state of the volumes of a service's slots: their copies, moves and origin.
 *
 * Returns the notes for the slots of `tasks`.
 */
function volumeNotes(plan: Plan, service: Service, tasks: readonly Task[]): Note[] {
  const { store } = plan
  const bySlot = Map.groupBy(tasks, ({ slot }) => slot)
  const notices = Map.groupBy(volumeNotices(store, service, 'explain'), ({ slot }) => slot)
  return dataOfService(store, service).flatMap(({ slot, record, copies }) => {
    const [task] = bySlot.get(slot) ?? []
    if (task === undefined) return []
    const origin = record.usedCopy && startNotice(store, task)
    const existing = copies.filter(({ nodeId }) => store.get('nodes', nodeId) !== undefined)
    const ages = existing.map(({ nodeId, takenMs }) => {
      const age = ageText(Date.parse(plan.context.at) - takenMs)
      const state = takenMs === UNKNOWN_TIME_MS ? 'has an unknown age' : `is ${age} old`
      return { reason: `${copyText(store, record, nodeId)} ${state}` }
    })
    // The pending task may wait for the same reason, and the slot must be named only once.
    const waiting = bySlot.get(slot)?.find(isPending) ?? task
    const troubles = (notices.get(slot) ?? []).map(({ reason, advice, lastResort }) => ({
      reason,
      advice: lastResort === undefined ? advice : `${advice}; ${lastResort}`,
      tasks: [waiting],
    }))
    const notes = [...(origin ? [{ reason: origin.message }] : []), ...troubles, ...ages]
    return notes.map((note) => ({ tasks: [task], ...note }))
  })
}
