/** Names the state of a task, a node or a service in the same way for every view. */
import type {
  NodeSummary,
  ServiceSummary,
  TaskSummary,
} from '../../../../api/changes/change-json.ts'
import { withIncluded, type Problem } from '../../../../api/problems/problem.ts'
import type { SwarmState } from './swarm-state.ts'

/** Each tone has an icon as well as a colour. */
export type Tone = 'good' | 'busy' | 'warning' | 'bad' | 'idle'

export interface StateLabel {
  readonly tone: Tone
  readonly text: string
}

export const UNKNOWN: StateLabel = { tone: 'warning', text: 'unknown' }

const ENDED: Partial<Record<TaskSummary['State'], StateLabel>> = {
  complete: { tone: 'idle', text: 'complete' },
  shutdown: { tone: 'idle', text: 'stopped' },
  remove: { tone: 'idle', text: 'removed' },
  orphaned: { tone: 'idle', text: 'orphaned' },
  failed: { tone: 'bad', text: 'failed' },
  rejected: { tone: 'bad', text: 'rejected' },
}

export function hasEnded(task: TaskSummary): boolean {
  return task.State in ENDED
}

/** Whether the swarm wants the task to run. The desired state of a job's task is `complete`. */
export function isWanted({ DesiredState }: TaskSummary): boolean {
  return DesiredState === 'complete' || !(DesiredState in ENDED)
}

export function taskLabel(task: TaskSummary, { nodes }: Pick<SwarmState, 'nodes'>): StateLabel {
  const ended = ENDED[task.State]
  if (ended !== undefined) return ended
  // A node that is down or unreachable cannot report what has become of its tasks.
  if ((nodes.get(task.NodeID)?.State ?? 'ready') !== 'ready') return UNKNOWN
  if (!isWanted(task)) return { tone: 'busy', text: 'stopping' }
  if (task.Health === 'unhealthy') return { tone: 'bad', text: 'unhealthy' }
  if (task.State === 'running') return { tone: 'good', text: 'running' }
  if (task.DesiredState === 'ready') return { tone: 'busy', text: 'waiting' }
  const text = task.NodeID === '' ? 'pending' : task.State === 'preparing' ? task.State : 'starting'
  return { tone: task.Err === undefined ? 'busy' : 'warning', text }
}

/** Returns `web.2`, or `agent.node1` for a global service. */
export function taskName(
  task: TaskSummary,
  { services, nodes }: Pick<SwarmState, 'services' | 'nodes'>,
): string {
  const service = services.get(task.ServiceID)?.Name ?? task.ServiceID.slice(0, 12)
  const slot = task.Slot > 0 ? task.Slot : nodes.get(task.NodeID)?.Name
  return slot === undefined ? service : `${service}.${slot}`
}

/** Identifies the slot, which a task shares with the tasks that it replaced. */
export function slotKey({ ServiceID, Slot, NodeID }: TaskSummary): string {
  return `${ServiceID}/${Slot > 0 ? Slot : NodeID}`
}

export function nodeLabel({ State, Availability }: NodeSummary): StateLabel {
  if (State === 'down') return { tone: 'bad', text: 'down' }
  if (State === 'unknown') return UNKNOWN
  if (Availability === 'drain') return { tone: 'idle', text: 'drained' }
  return Availability === 'pause' ? { tone: 'idle', text: 'paused' } : { tone: 'good', text: State }
}

export function roleText({ Role, IsLeader }: NodeSummary): string {
  return IsLeader ? 'leader' : Role
}

export function isRunByUpdates(service: ServiceSummary): boolean {
  return isJob(service) && service.IsScheduled !== true
}

export function isJob({ Mode }: ServiceSummary): boolean {
  return Mode.endsWith('-job')
}

export function serviceLabel(
  service: ServiceSummary,
  { status, tasks }: Pick<SwarmState, 'status' | 'tasks'>,
): StateLabel {
  const { RunningTasks: running, Update: update } = service
  if (service.UnknownTasks !== undefined) return UNKNOWN
  if (update?.Canary === 'waiting') return { tone: 'busy', text: 'canary' }
  if (update?.State === 'updating') return { tone: 'busy', text: 'updating' }
  if (update?.State === 'rollback_started') return { tone: 'busy', text: 'rolling back' }
  const problems = problemsOf(service.ID, status.Problems)
  const kinds = problems.filter(needsAttention).map(({ Kind }) => Kind)
  if (kinds.length > 0) return problemLabel(service, kinds)
  if (problems.some(({ Intended }) => Intended !== true)) return { tone: 'busy', text: 'starting' }
  if (running === 0) return labelWithoutRunningTasks(service, tasks)
  if (isJob(service)) return { tone: 'busy', text: 'running' }
  // The counts arrive before the problem that explains them.
  const isShort = running < expectedTasks(service, tasks)
  return isShort ? { tone: 'busy', text: 'starting' } : { tone: 'good', text: 'healthy' }
}

/** The number of tasks that should be running. Jobs and replicas that have finished lack none. */
export function expectedTasks(service: ServiceSummary, tasks: SwarmState['tasks']): number {
  const { ID, RunningTasks: running, DesiredTasks: desired } = service
  if (isJob(service) || running >= desired) return running
  const own = tasks.values().filter(({ ServiceID }) => ServiceID === ID)
  const finished = [...Map.groupBy(own, ({ Slot, NodeID }) => Slot || NodeID).values()].filter(
    (slot) => slot.every(hasEnded) && slot.some(({ State }) => State === 'complete'),
  )
  return Math.max(running, desired - finished.length)
}

function problemLabel(service: ServiceSummary, kinds: readonly Problem['Kind'][]): StateLabel {
  if (service.RunningTasks > 0) {
    const isIntact = kinds.every((kind) => kind === 'rollout-failed')
    return { tone: 'warning', text: isIntact ? 'update failed' : 'degraded' }
  }
  if (!isJob(service)) return { tone: 'bad', text: 'down' }
  return { tone: 'bad', text: kinds.includes('job-failed') ? 'failed' : 'stuck' }
}

function labelWithoutRunningTasks(service: ServiceSummary, tasks: SwarmState['tasks']): StateLabel {
  const { ID, Mode, DesiredTasks: desired, CompletedTasks: completed = 0 } = service
  const own = [...tasks.values()].filter(({ ServiceID }) => ServiceID === ID)
  if (own.some((task) => isWanted(task) && !hasEnded(task)))
    return { tone: 'busy', text: 'starting' }
  if (service.IsScheduled === true) return { tone: 'idle', text: 'scheduled' }
  if (desired === 0 && completed === 0) {
    return { tone: 'idle', text: Mode.startsWith('global') ? 'no eligible node' : 'stopped' }
  }
  const isDone = isJob(service) ? completed > 0 : own.some(({ State }) => State === 'complete')
  return isDone ? { tone: 'idle', text: 'done' } : { tone: 'busy', text: 'starting' }
}

const listsWithIncluded = new WeakMap<readonly Problem[], readonly Problem[]>()

/** Also finds those that an offline site includes, so that their subject does not look healthy. */
export function problemsOf(id: string, problems: readonly Problem[]): readonly Problem[] {
  const all = listsWithIncluded.get(problems) ?? withIncluded(problems)
  listsWithIncluded.set(problems, all)
  return all.filter(({ SubjectID }) => SubjectID === id)
}

/** Whether the problem needs attention, unlike an intended state or a change in progress. */
export function needsAttention(problem: Problem): boolean {
  return ['bad', 'warning'].includes(problemTone(problem))
}

const SEVERE_KINDS: readonly Problem['Kind'][] = [
  'node-error',
  'quorum-lost',
  'no-leader',
  'site-offline',
  'node-down',
  'node-cloned',
  'crash-loop',
  'job-failed',
]

export function problemTone({ Kind, State, Intended, AwaitedTask, Starting }: Problem): Tone {
  if (Intended === true) return 'idle'
  if (AwaitedTask !== undefined || Starting === true) return 'busy'
  return SEVERE_KINDS.includes(Kind) || State.startsWith('0/') ? 'bad' : 'warning'
}

const URGENCY: readonly Tone[] = ['bad', 'warning', 'busy', 'idle']

function rank(problem: Problem): number {
  return URGENCY.indexOf(problemTone(problem))
}

/** Problems of equal severity stay in the daemon's order, which has causes before their effects. */
export function criticalFirst(problems: readonly Problem[]): readonly Problem[] {
  return problems.toSorted((a, b) => rank(a) - rank(b))
}
