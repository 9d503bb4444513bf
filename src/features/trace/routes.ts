/** Streams a trace as JSON lines. It requires full access, because arguments can hold secrets. */
import { SwarmError, catching, ignoreCode, isSwarmError } from '../../base/errors.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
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

export interface TraceComponents {
  tracer(): Promise<MemberTracer>
}

export function traceRoutes(components: ApiComponents & TraceComponents): readonly Route[] {
  return [
    skeinRoute('GET /skein/trace/{target}', 'change', async (request) => {
      const { store } = requireManager(components)
      const view = components.observed?.() ?? store
      const target = findTraceTarget(components, view, parameter(request, 'target'))
      const tracer = await components.tracer()
      const chunks = encode(tracer.trace(target, request.signal, view))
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
function findTraceTarget(
  components: ApiComponents,
  store: StoreView,
  reference: string,
): TraceTarget {
  const service =
    catching(() => findService(store, reference), ignoreCode('NOT_FOUND')) ??
    serviceOfContainer(store, reference)
  if (service !== undefined) return { serviceId: service.id }
  const id = components.remoteContainers?.find(reference)?.id ?? reference
  const task = catching(() => findTask(store, id), ignoreCode('NOT_FOUND'))
  if (task === undefined) {
    throw new SwarmError('NOT_FOUND', `no such task or service: ${reference}`)
  }
  if (!isTerminal(task.status.state)) return { taskId: task.id }
  throw new SwarmError(
    'FAILED_PRECONDITION',
    `task ${reference} has ended; to see its replacements, run: skein trace ${task.serviceName}`,
  )
}
