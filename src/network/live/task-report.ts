/**
 * A node's report of its own tasks, and the rules for combining it with a replica of the store.
 * Either of the two may be the older one.
 *
 * Invariants:
 * - A report affects only tasks that the replica assigns to its sender, and their local successors.
 * - Addresses, networks and specs always come from the replica.
 * - A task's state only moves forward, so an old report cannot undo a commit.
 */
import * as z from 'zod'
import { absentOr, ignored, meshMethod, unboundedList } from '../../base/mesh-method.ts'
import type { RequestOf } from '../../base/mesh-method.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { successorTaskId } from '../../store/specs/restart-policy.ts'
import { hasTakenOver, pairDefinedBy } from '../../store/specs/standby.ts'
import { TASK_STATES, compareTaskStates, isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { hasStarted } from '../dns/service-names.ts'
import { isSameTask } from '../own-tasks.ts'

/** A successor is not recognised if more restarts than this are in neither replica nor report. */
const MISSED_RESTARTS_MAX = 100

export const TASK_STATES_METHOD = meshMethod({
  name: 'network.taskStates',
  callers: 'members',
  request: () => {
    const port = z.int().min(0).max(65_535)
    const task = z.object({
      id: z.string(),
      address: absentOr(z.string()),
      state: z.enum(TASK_STATES),
      health: absentOr(z.enum(['starting', 'healthy', 'unhealthy'])),
      ports: absentOr(unboundedList(z.object({ targetPort: port, hostPort: port }))),
      isStopping: z.boolean(),
    })
    const report = z.object({
      /** The index of the sender's replica. */
      index: z.number(),
      /** Whether the report adds nothing to a replica that has reached `index`. */
      isStored: z.boolean(),
      tasks: unboundedList(task),
    })
    return z.object({
      report: absentOr(report),
      /** Requests the receiver's report, unless it would add nothing to a replica at this index. */
      askSince: absentOr(z.number()),
    })
  },
  response: ignored,
})

export type TaskStatesMessage = RequestOf<typeof TASK_STATES_METHOD>
export type TaskReport = NonNullable<TaskStatesMessage['report']>
type ReportedTask = TaskReport['tasks'][number]

/** Builds the report of a node's own tasks. It omits those whose end is already in the store. */
export function buildReport(store: StoreView, nodeId: string, own: readonly Task[]): TaskReport {
  const tasks = own
    .filter(({ id }) => !isTerminal(store.get('tasks', id)?.status.state ?? 'new'))
    .map(({ id, address, desiredState, status: { state, health, ports } }) => ({
      id,
      state,
      isStopping: isTerminal(desiredState),
      ...withoutUndefined({ address, health, ports }),
    }))
  const contents = { index: store.index, tasks }
  return { ...contents, isStored: correctedTasks(store, nodeId, contents).size === 0 }
}

/** Returns the tasks, by ID, that get different traffic than the replica alone would give them. */
export function correctedTasks(
  store: StoreView,
  nodeId: string,
  report: Pick<TaskReport, 'index' | 'tasks'>,
): ReadonlyMap<string, Task> {
  const reported = new Map(report.tasks.map((task) => [task.id, task]))
  const corrected = new Map<string, Task>()
  for (const row of store.find('tasks', 'nodeId', nodeId)) {
    const stored = asWaitingStandby(row) ?? row
    if (isTerminal(stored.status.state)) continue
    const entry = reported.get(stored.id)
    // A task that the report omits has ended, unless it may be newer than the report.
    if (entry === undefined && stored.meta.version > report.index) continue
    const task = advance(stored, entry ?? { id: stored.id, state: 'shutdown', isStopping: false })
    if ((hasStarted(stored) || hasStarted(task)) && !isSameTask(stored, task))
      corrected.set(task.id, task)
    if (!isTerminal(task.status.state) || isTerminal(stored.desiredState)) continue
    const successor = findSuccessor(store, stored, reported)
    if (successor === undefined || !hasStarted(successor)) continue
    // Commands show the newest task of a slot as the current one.
    const meta = { ...stored.meta, createdVersion: stored.meta.createdVersion + 1 }
    corrected.set(task.id, { ...task, desiredState: 'shutdown' })
    corrected.set(successor.id, { ...successor, meta })
  }
  return corrected
}

/**
 * A primary that became the standby while its node was down is still stored as running. Returns
 * such a task as a waiting one, and undefined for any other task.
 */
export function asWaitingStandby(task: Task): Task | undefined {
  if (pairDefinedBy(task) === undefined || !hasStarted(task) || hasTakenOver(task)) return undefined
  return { ...task, status: { ...task.status, state: 'ready' } }
}

function advance(stored: Task, entry: ReportedTask): Task {
  const order = compareTaskStates(entry.state, stored.status.state)
  const isOutdated = order < 0 || (order === 0 && stored.status.health === 'unhealthy')
  return isOutdated ? stored : withReportedState(stored, entry)
}

/** Returns the task that has replaced `stored` on its node, unless the replica has it already. */
function findSuccessor(
  store: StoreView,
  stored: Task,
  reported: ReadonlyMap<string, ReportedTask>,
): Task | undefined {
  let { id } = stored
  for (let missed = 0; missed <= MISSED_RESTARTS_MAX;) {
    id = successorTaskId(id)
    if (store.get('tasks', id) !== undefined) return undefined
    const entry = reported.get(id)
    if (entry === undefined) missed += 1
    // A task with another address was assigned by an entry that this replica has missed.
    else if (entry.address !== stored.address) return undefined
    else if (!isTerminal(entry.state)) return withReportedState(stored, entry)
  }
  return undefined
}

function withReportedState(stored: Task, entry: ReportedTask): Task {
  const { id, state, health, ports, isStopping } = entry
  const { timestamp, message } = stored.status
  const status = { state, timestamp, message, ...withoutUndefined({ health, ports }) }
  if (isTerminal(stored.desiredState)) return { ...stored, id, status }
  // The replica may have missed the order to start.
  return { ...stored, id, status, desiredState: isStopping ? 'shutdown' : 'running' }
}
