/**
 * Lifecycle routes for standalone containers (`docker run`): create, start, stop, restart, rename,
 * update, remove and prune. A task's container is managed by its service, which replaces it if a
 * user stops it.
 */
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { JOURNALD } from '../../store/specs/log-driver.ts'
import { limitationsOf } from '../../store/tables/node-limitations.ts'
import { logWarnings } from '../../control/commands/task-warnings.ts'
import { assertSignal } from '../../formats/signals.ts'
import type {
  ContainerCreateRequest,
  ContainerLifecycle,
  StopOptions,
} from '../../runtime/standalone-container.ts'
import { NO_SOCKETS, usesWasm } from '../../store/specs/wasm-tasks.ts'
import { localAdmission } from '../admission/gates.ts'
import { isUp } from '../../containers/container-state.ts'
import type { NodeContainer } from '../../containers/interfaces.ts'
import { untilExited } from './operation-routes.ts'
import { Filters } from '../../http/filters.ts'
import { ensureLocalCopy } from '../networks/unscoped-networks.ts'
import type { ApiComponents } from '../components.ts'
import { PRUNE_FILTERS, prunePredicate } from '../../http/prune-filters.ts'
import { empty, json, errorJson, type JsonReply, type Reply } from '../../http/reply.ts'
import { flag, jsonBody, parameter, type ApiRequest } from '../../http/request.ts'
import { route, type Route } from '../../http/router.ts'
import { decodeContainerChanges, decodeContainerCreate } from './schemas/container-create.ts'
import { pruneEvent } from '../../containers/local-events.ts'
import { limitWarnings } from './schemas/container-limits.ts'
import { assertBindSourcesExist } from './schemas/container-mounts.ts'
import { withNetworkOwner } from './network-owner.ts'

/** The routes that do not name an existing container. */
export function containerCollectionRoutes(components: ApiComponents): readonly Route[] {
  return [
    route('POST', '/containers/create', 'change', (request) => create(components, request)),
    route('POST', '/containers/prune', 'change', (request) => pruneContainers(components, request)),
  ]
}

export function containerLifecycleRoutes(components: ApiComponents): readonly Route[] {
  const { lifecycle } = components
  const idOf = (request: ApiRequest): string => requireStandaloneId(components, request)
  return [
    route('POST', '/containers/{name}/start', 'change', (request) => start(components, request)),
    route('POST', '/containers/{name}/stop', 'change', async (request) => {
      const wasTaskRunning = await stopTask(components, request)
      if (wasTaskRunning !== undefined) return empty(wasTaskRunning ? 204 : 304)
      return empty((await lifecycle.stop(idOf(request), parseStopOptions(request))) ? 204 : 304)
    }),
    route('POST', '/containers/{name}/restart', 'change', async (request) => {
      if ((await stopTask(components, request)) === true) return empty(204)
      const gate = await localAdmission(components, request)
      await lifecycle.restart(idOf(request), parseStopOptions(request), gate)
      return empty(204)
    }),
    route('POST', '/containers/{name}/rename', 'change', async (request) => {
      await lifecycle.rename(idOf(request), request.query.get('name') ?? '')
      return empty(204)
    }),
    route('POST', '/containers/{name}/update', 'change', (request) => update(components, request)),
    route('DELETE', '/containers/{name}', 'change', (request) =>
      remove(lifecycle, idOf(request), request),
    ),
  ]
}

async function create(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const { lifecycle } = components
  const decoded = decodeContainerCreate(await jsonBody(request), request.query.get('name') ?? '')
  const createRequest = withNetworkOwner(components, decoded)
  const gate = await localAdmission(components, request)
  gate?.checkRequest(createRequest)
  assertBindSourcesExist(createRequest.spec.ContainerSpec.Mounts)
  const endpoints = createRequest.network.type === 'networks' ? createRequest.network.endpoints : []
  for (const { network } of endpoints) await ensureLocalCopy(components, network)
  const platform = request.query.get('platform') || undefined
  const Id = await lifecycle.create(createRequest, { signal: request.signal, platform, gate })
  const Warnings = [
    ...(gate?.warnings ?? []),
    ...logWarnings(createRequest.spec.LogDriver),
    ...journalWarnings(components, createRequest),
    ...limitWarnings(createRequest.asked.hostConfig, lifecycle.enforcedLimits),
    ...socketWarnings(createRequest),
  ]
  return json({ Id, Warnings }, 201)
}

function journalWarnings(components: ApiComponents, { spec }: ContainerCreateRequest): string[] {
  if (spec.LogDriver?.Name !== JOURNALD) return []
  return limitationsOf(components.describe())
    .filter(({ affects }) => affects.includes(JOURNALD))
    .map(({ message, advice }) => `${message}; ${advice}`)
}

function socketWarnings({ spec, network }: ContainerCreateRequest): string[] {
  const publishes =
    network.type === 'networks' && (network.publishesAll || network.ports.length > 0)
  return publishes && usesWasm(spec) ? [`${NO_SOCKETS}, so nothing answers on published ports`] : []
}

async function start(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const id = requireStandaloneId(components, request)
  const container = components.containers.find(id)
  if (request.query.get('checkpoint')) {
    throw new SwarmError('INVALID_ARGUMENT', 'checkpoints are not supported')
  }
  if (Object.keys((await jsonBody(request)) ?? {}).length > 0) {
    const advice = 'pass the settings when you create the container'
    throw new SwarmError('INVALID_ARGUMENT', `a start request cannot have a body: ${advice}`)
  }
  if (container.local?.status === 'removing') {
    return errorJson(409, 'container is marked for removal and cannot be started')
  }
  if (await components.operations.isFrozen(container)) {
    return errorJson(409, 'cannot start a paused container, try unpause instead')
  }
  const gate = await localAdmission(components, request)
  return empty((await components.lifecycle.start(id, gate)) ? 204 : 304)
}

async function update(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const id = requireStandaloneId(components, request)
  const changes = decodeContainerChanges(await jsonBody(request))
  const gate = await localAdmission(components, request)
  try {
    await components.lifecycle.update(id, changes, gate)
  } catch (error) {
    if (!isSwarmError(error, 'FAILED_PRECONDITION')) throw error
    return errorJson(409, `Cannot update container ${id}: ${error.message}`)
  }
  const { asked = {}, ignored = [] } = changes
  const Warnings = [
    ...(gate?.warnings ?? []),
    ...limitWarnings(asked, components.lifecycle.enforcedLimits),
    ...ignored.map((field) => `${field} was not changed; create the container again to change it`),
  ]
  return json({ Warnings })
}

/**
 * Returns the ID of the standalone container that the request names.
 * @throws NOT_FOUND, or FAILED_PRECONDITION if the container belongs to a task
 */
function requireStandaloneId({ containers }: ApiComponents, request: ApiRequest): string {
  const { id, name, local, task } = containers.find(parameter(request, 'name'))
  if (local !== undefined) return id
  const message =
    `container ${name} is managed by the service ${task.serviceName}: ` +
    'use `service update --force`, `service scale` or `service rm`'
  throw new SwarmError('FAILED_PRECONDITION', message)
}

/**
 * Stops a task's container and reports whether it was running. Returns undefined if the container
 * does not belong to a task.
 */
async function stopTask(
  { containers, operations, stopTask: stop }: ApiComponents,
  request: ApiRequest,
): Promise<boolean | undefined> {
  const container = containers.find(parameter(request, 'name'))
  if (container.local !== undefined) return undefined
  const options = parseStopOptions(request)
  if (!isUp(container)) return false
  await untilExited(operations, container, () => stop(container.task.id, options))
  return true
}

/** @throws INVALID_ARGUMENT */
function parseStopOptions({ query }: ApiRequest): StopOptions {
  const text = query.get('t') ?? ''
  const seconds = Number(text)
  if (Number.isNaN(seconds)) {
    throw new SwarmError('INVALID_ARGUMENT', `invalid number of seconds: ${JSON.stringify(text)}`)
  }
  const graceMs = seconds < 0 ? Infinity : seconds * 1000
  const signalName = query.get('signal') || undefined
  if (signalName !== undefined) assertSignal(signalName)
  return { signalName, graceMs: text === '' ? undefined : graceMs }
}

async function remove(
  lifecycle: ContainerLifecycle,
  id: string,
  request: ApiRequest,
): Promise<Reply> {
  if (flag(request, 'link')) {
    throw new SwarmError('UNIMPLEMENTED', 'a link cannot be removed; recreate the container')
  }
  try {
    await lifecycle.remove(id, {
      isForced: flag(request, 'force'),
      withVolumes: flag(request, 'v'),
    })
  } catch (error) {
    if (isSwarmError(error, 'FAILED_PRECONDITION')) return errorJson(409, error.message)
    throw error
  }
  return empty(204)
}

export async function pruneContainers(
  { containers, clock, events, inspector, lifecycle }: ApiComponents,
  request: ApiRequest,
): Promise<JsonReply<{ ContainersDeleted: string[]; SpaceReclaimed: number }>> {
  const filters = Filters.parse(request.query, PRUNE_FILTERS)
  const isSelected = prunePredicate(filters, clock.wallMs())
  const isPrunable = (container: NodeContainer): boolean => {
    const { local, task } = container
    if (local === undefined || isUp(container)) return false
    const { Labels: labels = {} } = task.spec.ContainerSpec
    return isSelected({ labels, createdAt: task.meta.createdAt })
  }
  const removed: string[] = []
  let freedBytes = 0
  for (const container of containers.list().filter(isPrunable)) {
    const { id } = container
    const size = await inspector.size(container, request.signal)
    try {
      await lifecycle.remove(id, { isForced: false, withVolumes: false })
      removed.push(id)
      freedBytes += size.sizeBytes
    } catch (error) {
      // The container was started or removed in the meantime.
      const isExpected = isSwarmError(error, 'FAILED_PRECONDITION', 'NOT_FOUND')
      if (!isExpected) throw error
    }
  }
  events.emit(pruneEvent('container', freedBytes))
  return json({ ContainersDeleted: removed, SpaceReclaimed: freedBytes })
}
