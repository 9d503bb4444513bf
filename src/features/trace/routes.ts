/** Streams a trace as JSON lines. It requires full access, because arguments can hold secrets. */
import { SwarmError, catching, ignoreCode, isSwarmError } from '../../base/errors.ts'
import { isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { requireManager } from '../../api/access/manager.ts'
import { errorLine, jsonLine } from '../../http/progress-stream.ts'
import { parameter } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import { serviceOfContainer } from '../../store/task-names.ts'
import { findService, findTask } from '../../api/lookup.ts'
import type { ApiComponents } from '../../api/components.ts'
import type { TraceRecord, TraceTarget } from './api-types.ts'
import type { MemberTracer } from './member-tracer.ts'
import { awaitsHandover } from '../../store/specs/task-handover.ts'
import { shownTasks } from '../../store/specs/standby.ts'

export interface TraceComponents {
  tracer(): Promise<MemberTracer>
}

export function traceRoutes(components: ApiComponents & TraceComponents): readonly Route[] {
  return [
    skeinRoute('GET /skein/trace/{target}', 'change', async (request) => {
      const { store } = requireManager(components)
      const target = findTraceTarget(store, parameter(request, 'target'))
      const tracer = await components.tracer()
      const chunks = encode(tracer.trace(target, request.signal))
      return { type: 'stream', status: 200, contentType: 'application/json', chunks }
    }),
  ]
}

async function* encode(records: AsyncIterable<TraceRecord>): AsyncGenerator<string> {
  try {
    for await (const record of records) yield jsonLine(record)
  } catch (error) {
    if (!isSwarmError(error)) throw error
    yield errorLine(error)
  }
}

/** @throws NOT_FOUND, INVALID_ARGUMENT when ambiguous, FAILED_PRECONDITION if the task has ended */
function findTraceTarget(store: StoreView, reference: string): TraceTarget {
  const service =
    catching(() => findService(store, reference), ignoreCode('NOT_FOUND')) ??
    serviceOfContainer(store, reference)
  if (service !== undefined) return { serviceId: service.id }
  const task =
    catching(() => findTask(store, reference), ignoreCode('NOT_FOUND')) ??
    latestInSlot(store, reference)
  if (task === undefined) {
    throw new SwarmError('NOT_FOUND', `no such task or service: ${reference}`)
  }
  if (!isTerminal(task.status.state)) return { taskId: task.id }
  throw new SwarmError(
    'FAILED_PRECONDITION',
    `task ${reference} has ended; to see its replacements, run: skein trace ${task.serviceName}`,
  )
}

/** Resolves `web.1`, or `web.<node id>` for a global service. */
function latestInSlot(store: StoreView, reference: string): Task | undefined {
  const [, name = '', slot] = /^(.+)\.(\w+)$/.exec(reference) ?? []
  const tasks = store
    .find('services', 'name', name)
    .flatMap(({ id }) => shownTasks(store.find('tasks', 'serviceId', id)))
    .filter((task) => (task.slot > 0 ? String(task.slot) : task.nodeId) === slot)
    .toSorted((a, b) => b.meta.createdVersion - a.meta.createdVersion)
  return tasks.find((task) => !isTerminal(task.status.state) && !awaitsHandover(task)) ?? tasks[0]
}
