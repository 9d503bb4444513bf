/** The `/tasks*` routes. The docker CLI's progress display uses the `_up-to-date` filter. */
import { isUpToDate } from '../../control/state/outdated-tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { taskFetches } from './task-fetches.ts'
import { taskWait } from '../../control/slot/reason.ts'
import { reportedDesiredState, taskJson, type TaskJson } from './task-json.ts'
import { withDockerSlot, taskName } from '../../store/task-names.ts'
import { Filters } from '../../http/filters.ts'
import { findNode, findService, findTask } from '../lookup.ts'
import { requireManager } from '../access/manager.ts'
import type { ApiComponents } from '../components.ts'
import { jsonList } from '../../http/json-list.ts'
import { json, type Reply } from '../../http/reply.ts'
import { parameter, type ApiRequest } from '../../http/request.ts'
import { route, type Route } from '../../http/router.ts'
import { isTaskUnknown, listedStore } from '../nodes/lost-contact.ts'
import { currentTaskFilter } from '../standbys/standby-view.ts'
import { shownTasks } from '../../store/specs/standby.ts'

const TASK_FILTERS = [
  'id',
  'label',
  'name',
  'node',
  'service',
  'desired-state',
  'runtime',
  '_up-to-date',
] as const

/** Returns the task routes, except for logs. */
export function taskRoutes(components: ApiComponents): readonly Route[] {
  return [
    route('GET', '/tasks', 'read', (request) => list(components, request)),
    route('GET', '/tasks/{id}', 'read', async (request) => {
      const { store } = requireManager(components)
      const id = parameter(request, 'id')
      // Logs can name a local successor before the loss of the leader has been noticed.
      const view = store.get('tasks', id) ? listedStore(components, store) : components.observed?.()
      const task = findTask(view ?? store, id, await currentTaskFilter(components))
      const toJson = await taskFormatter(components, request, [task])
      return json(toJson(task))
    }),
  ]
}

async function list(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const { store, nodeId } = requireManager(components)
  const filters = Filters.parse(request.query, TASK_FILTERS)
  filters.requireOneOf('desired-state', ['running', 'shutdown', 'accepted'])
  const services = new Set(
    filters.values('service').map((reference) => findService(store, reference).id),
  )
  const nodes = new Set(
    filters
      .values('node')
      .map((reference) => (reference === 'self' ? nodeId : findNode(store, reference).id)),
  )
  const isSelected = (task: Task): boolean =>
    (services.size === 0 || services.has(task.serviceId)) &&
    (nodes.size === 0 || nodes.has(task.nodeId)) &&
    filters.prefix('name', taskName(numberedFor(request, task))) &&
    matches(store, task, filters)
  const shown = await currentTaskFilter(components)
  const candidates = candidateTasks(listedStore(components, store), { services, nodes })
  const tasks = shownTasks(candidates, shown).filter(isSelected)
  // The docker CLI has no column for progress except ERROR. Other clients would take it for a
  // failure there.
  const isNotice = request.userAgent.startsWith('Docker-Client/')
  return await jsonList(tasks, await taskFormatter(components, request, tasks, isNotice))
}

async function taskFormatter(
  components: ApiComponents,
  request: ApiRequest,
  tasks: readonly Task[],
  isNotice = false,
): Promise<(task: Task) => TaskJson> {
  const context = requireManager(components)
  const fetches = await taskFetches(components, context, tasks)
  const wallMs = components.clock.wallMs()
  return (task) =>
    taskJson(task, context.store, {
      slot: numberedFor(request, task).slot,
      fetch: fetches.get(task.id),
      isUnknown: isTaskUnknown(components.swarm, task),
      isNotice,
      wait: taskWait(context.store, task, wallMs),
    })
}

/** Returns the task with the slot number that the client expects. */
function numberedFor({ isSkeinClient }: ApiRequest, task: Task): Task {
  return isSkeinClient ? task : withDockerSlot(task)
}

/** Looks up the tasks of the given services or nodes in an index, or returns all tasks. */
function candidateTasks(
  store: StoreView,
  { services, nodes }: Readonly<Record<'services' | 'nodes', ReadonlySet<string>>>,
): Task[] {
  if (services.size > 0) return [...services].flatMap((id) => store.find('tasks', 'serviceId', id))
  if (nodes.size === 0) return store.list('tasks')
  const tasks = [...nodes].flatMap((id) => store.find('tasks', 'nodeId', id))
  return tasks.toSorted((a, b) => (a.id < b.id ? -1 : 1))
}

function matches(store: StoreView, task: Task, filters: Filters): boolean {
  return (
    filters.prefix('id', task.id) &&
    filters.labels('label', task.spec.ContainerSpec.Labels) &&
    filters.some('desired-state', (state) => reportedDesiredState(task) === state) &&
    filters.some('runtime', (runtime) => runtime === (task.spec.Runtime ?? 'container')) &&
    filters.some('_up-to-date', (value) => {
      const service = store.get('services', task.serviceId)
      return value !== 'true' || (service !== undefined && isUpToDate(store, service, task))
    })
  )
}
