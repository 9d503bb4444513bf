/** Answers `GET /skein/explain`: finds the service or task, and has it explained. */
import { wallTimeText } from '../../base/clock.ts'
import { invalidArgument, SwarmError } from '../../base/errors.ts'
import { nameList } from '../../base/wording.ts'
import { limitationWarnings } from '../../control/commands/limitations.ts'
import { portAddressWarnings } from '../../control/commands/port-addresses.ts'
import { explain, type Subject } from '../../control/explain/explain.ts'
import { Observations } from '../../control/plan/observations.ts'
import { Plan } from '../../control/plan/plan.ts'
import { byAge, shouldRun } from '../../control/model/task-state.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { requireManager } from '../access/manager.ts'
import { json } from '../../http/reply.ts'
import type { ApiRequest } from '../../http/request.ts'
import {
  slotName,
  hasFullName,
  taskName,
  serviceOfContainer,
  servicesNamed,
  slotNames,
} from '../../store/task-names.ts'
import type { ApiComponents } from '../components.ts'
import { explanationJson, type ExplanationJson } from './explain-json.ts'
import type { ReplyTo } from '../../http/router.ts'
import { standbyView } from '../standbys/standby-view.ts'
import { shownTasks, type TaskFilter } from '../../store/specs/standby.ts'

const NO_LEADER_WARNING =
  'This manager cannot reach a leader. Nothing is scheduled without one, and this explanation ' +
  "may be out of date. Run 'skein status' to see why."

const NO_FAILURES_WARNING =
  'The leader did not report recent task failures, so the ranking does not take them into account.'

export async function explainRequest(
  components: ApiComponents,
  { query, signal }: ApiRequest,
): Promise<ReplyTo<'GET /skein/explain'>> {
  const { clock, random, swarm } = components
  const { store, leaderFailures } = requireManager(components)
  const view = standbyView(components)
  const [failures] = await Promise.all([
    leaderFailures?.fetch(signal),
    view.refresh({ isForced: true }),
  ])
  const subject = findSubject(store, query.get('name') ?? '', view.shown)
  const Standbys = view.report().standbys.filter(({ ServiceID, Name }) => {
    return subject.task ? Name === slotName(subject.task) : ServiceID === subject.service.id
  })
  const nowMs = clock.monotonicMs()
  const observations = new Observations(nowMs)
  observations.adoptFailures(failures ?? [], nowMs)
  const plan = new Plan(store, { nowMs, at: wallTimeText(clock.wallMs()), random })
  const explanation = await explain(plan, subject, observations, view.shown)
  const warning = swarm.leaderId() === undefined ? NO_LEADER_WARNING : NO_FAILURES_WARNING
  const Warnings = [
    ...(failures === undefined ? [warning] : []),
    ...limitationWarnings(store, subject.service.spec),
    ...portAddressWarnings(store, subject.service.spec),
  ]
  const sections: Partial<ExplanationJson> = Standbys.length > 0 ? { Standbys } : {}
  for (const { explainService } of subject.task === undefined ? components.features : [])
    Object.assign(sections, await explainService?.(store, subject.service, signal))
  return json({ ...explanationJson(store, subject, explanation), ...sections, Warnings })
}

/**
 * Tries a service's ID and name, a task's ID and name, and finally a prefix of either ID.
 * @throws NOT_FOUND, INVALID_ARGUMENT
 */
export function findSubject(store: StoreView, name: string, shown: TaskFilter): Subject {
  if (name === '') throw invalidArgument('a service or task name is required')
  const service =
    store.get('services', name) ?? servicesNamed(store, name)[0] ?? serviceOfContainer(store, name)
  if (service !== undefined) return { service }
  const task = store.get('tasks', name) ?? findNamedTask(store, name, shown)
  if (task !== undefined) return taskSubject(store, shown(task) ?? task)
  const services = store.findByIdPrefix('services', name)
  const tasks = store.findByIdPrefix('tasks', name)
  if (services.length + tasks.length > 1) {
    const matches = [
      ...services.map(({ spec }) => `service ${spec.Name}`),
      ...tasks.map((match) => `task ${taskName(match)}`),
    ]
    throw invalidArgument(`${name} is ambiguous: it matches the IDs of ${nameList(matches)}`)
  }
  if (services[0] !== undefined) return { service: services[0] }
  if (tasks[0] !== undefined) return taskSubject(store, tasks[0])
  throw new SwarmError('NOT_FOUND', `no such task or service: ${name}`)
}

/**
 * Finds a task by its full name, or the current task of a slot such as `web.3`. A global service's
 * slots are named after the node's ID or hostname.
 */
function findNamedTask(store: StoreView, name: string, shown: TaskFilter): Task | undefined {
  // Both service names and hostnames may contain dots.
  const owners = [...name.matchAll(/\./g)].flatMap(({ index }) =>
    store.find('services', 'name', name.slice(0, index)),
  )
  for (const service of owners) {
    const tasks = shownTasks(store.find('tasks', 'serviceId', service.id), shown).toSorted(byAge)
    const inSlot = tasks.filter((task) => slotNames(store, task).includes(name))
    const found =
      tasks.find((task) => hasFullName(task, name)) ?? inSlot.findLast(shouldRun) ?? inSlot.at(-1)
    if (found !== undefined) return found
  }
  const owner = owners.at(-1)?.spec.Name
  if (owner === undefined) return undefined
  throw new SwarmError(
    'NOT_FOUND',
    `service ${owner} has no task ${name}; try: skein explain ${owner}`,
  )
}

function taskSubject(store: StoreView, task: Task): Subject {
  const service = store.get('services', task.serviceId)
  if (service !== undefined) return { service, task }
  const problem = `its service, ${task.serviceName}, has been removed`
  throw new SwarmError('NOT_FOUND', `task ${task.id}: ${problem}`)
}
