/** Merges the node's events with what has happened to tasks, for which there are no events. */
import type { EventSummary, TaskSummary } from '../../../../../api/changes/change-json.ts'
import type { IconName } from '../../components/icon.tsx'
import { taskName, type Tone } from '../../swarm/states.ts'
import type { SwarmState } from '../../swarm/swarm-state.ts'

export interface Activity {
  readonly key: string
  readonly time: string
  readonly tone: Tone
  readonly icon: IconName
  readonly subject: string
  /** The segments of the subject's path, if it has a page. */
  readonly path: readonly string[] | undefined
  /** Continues the subject, so it begins with a space or a colon. */
  readonly text: string
}

const TYPE_ICONS: readonly IconName[] = [
  'service',
  'node',
  'network',
  'volume',
  'image',
  'secret',
  'config',
]

const VERBS: Readonly<Record<string, string>> = {
  create: 'was created',
  update: 'was updated',
  remove: 'was removed',
  destroy: 'was removed',
  delete: 'was deleted',
  load: 'was loaded',
  pull: 'was pulled',
  tag: 'was tagged',
  push: 'was pushed',
  import: 'was imported',
  start: 'started',
  die: 'exited',
  oom: 'had a process killed',
  pause: 'was paused',
  unpause: 'was resumed',
}

/** Returns the newest entries first. Each service contributes its last start and last failure. */
export function recentActivity(swarm: SwarmState, limit: number): readonly Activity[] {
  const [starts, failures] = [new Map<string, TaskSummary>(), new Map<string, TaskSummary>()]
  for (const task of swarm.tasks.values()) {
    if (task.State !== 'failed' && task.State !== 'rejected' && task.State !== 'running') continue
    const latest = task.State === 'running' ? starts : failures
    const { ServiceID: id } = task
    if ((latest.get(id)?.Timestamp ?? '') < task.Timestamp) latest.set(id, task)
  }
  return [
    ...swarm.events
      .filter(({ Action }) => Action !== 'prune')
      .map((event, index) => fromEvent(event, index, swarm))
      .toReversed(),
    ...[...starts.values(), ...failures.values()].map((task) => fromTask(task, swarm)),
  ]
    .toSorted((a, b) => Date.parse(b.time) - Date.parse(a.time))
    .slice(0, limit)
}

function fromEvent(event: EventSummary, index: number, { services, nodes }: SwarmState): Activity {
  const { Time, Type, Action, ID, Name, Detail } = event
  const service = services.get(ID)
  const verb = Type === 'node' && Action === 'create' ? 'joined' : (VERBS[Action] ?? Action)
  return {
    key: `${index}`,
    time: Time,
    tone: Type === 'node' && Detail.endsWith('→ down') ? 'bad' : 'idle',
    icon: TYPE_ICONS.find((icon) => icon === Type) ?? 'service',
    subject: `${Type} ${Name.replace(/^sha256:(\w{12})\w+$/, '$1')}`,
    path: service ? ['services', service.Name] : nodes.has(ID) ? ['nodes', ID] : undefined,
    text: (Action === 'update' && Detail !== '' ? '' : ` ${verb}`) + (Detail && `: ${Detail}`),
  }
}

function fromTask(task: TaskSummary, swarm: SwarmState): Activity {
  const node = swarm.nodes.get(task.NodeID)?.Name
  const isStart = task.State === 'running'
  const verb = isStart ? 'started' : task.State === 'failed' ? 'failed' : 'was rejected'
  const cause = isStart || task.Err === undefined ? '' : `: ${task.Err}`
  return {
    key: task.ID,
    time: task.Timestamp,
    tone: isStart ? 'good' : 'bad',
    icon: isStart ? 'good' : 'bad',
    subject: `task ${taskName(task, swarm)}`,
    path: ['tasks', task.ID],
    text: ` ${verb}${node === undefined ? '' : ` on ${node}`}${cause}`,
  }
}
