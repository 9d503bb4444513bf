/** Lists and inspects the containers on this node (`docker ps`, `docker inspect`). */
import { join } from 'node:path'
import { isSwarmError } from '../../base/errors.ts'
import type { ImageDetails } from '../../image/ports.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import {
  CONTAINER_FILTERS,
  containerPredicate,
  containerLabels,
  containerState,
  isUp,
} from './container-filters.ts'
import { elapsedText } from '../system/elapsed.ts'
import { containerInspectJson } from './container-json.ts'
import {
  isStandalone,
  standaloneInspectJson,
  standaloneListJson,
  mountJson,
} from './standalone-json.ts'
import { commandOf, portsOf } from './task-container-json.ts'
import { containerNetworks } from '../services/task-json.ts'
import { Filters } from '../http/filters.ts'
import type { NodeContainer } from './container-ports.ts'
import type { ApiComponents } from '../ports.ts'
import { json } from '../http/reply.ts'
import type { Reply } from '../http/reply.ts'
import { flag, parameter } from '../http/request.ts'
import type { ApiRequest } from '../http/request.ts'
import { route } from '../http/router.ts'
import type { Route } from '../http/router.ts'

export function containerRoutes(components: ApiComponents): readonly Route[] {
  return [
    route('GET', '/containers/json', 'read', (request) => list(components, request)),
    route('GET', '/containers/{name}/json', 'read', (request) => inspect(components, request)),
  ]
}

async function list(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const filters = Filters.parse(request.query, CONTAINER_FILTERS)
  filters.requireOneOf('health', ['starting', 'healthy', 'unhealthy', 'none'])
  const limit = Number(request.query.get('limit') ?? '') || 0
  const all =
    flag(request, 'all') || limit > 0 || ['status', 'exited'].some((key) => filters.has(key))
  const isSelected = containerPredicate(components.containers, filters, components.context()?.store)
  const listed = await listContainers(components, (container) => {
    return (all || isUp(container)) && isSelected(container)
  })
  // The status filter is applied last, because the paused state is known only once the list entries
  // have been built.
  const matching = listed.filter((entry) =>
    filters.some('status', (state) => state === entry['State']),
  )
  return json(limit > 0 ? matching.slice(0, limit) : matching)
}

async function inspect(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const container = components.containers.find(parameter(request, 'name'))
  const store = components.context()?.store
  const volumesDirectory = join(components.dataDirectory, 'volumes')
  const isPaused = await components.operations?.isFrozen(container)
  const body = isStandalone(container)
    ? standaloneInspectJson(container, volumesDirectory)
    : containerInspectJson(container, {
        store,
        image: await inspectImage(components, container.task.spec.ContainerSpec.Image),
        volumesDirectory,
      })
  return json(isPaused === true ? pausedInspectJson(body) : body)
}

async function inspectImage(
  { imageCommands }: ApiComponents,
  reference: string,
): Promise<ImageDetails | undefined> {
  try {
    return await imageCommands?.inspect(reference)
  } catch (error) {
    // The short ID has become ambiguous, or the image is being removed.
    if (isSwarmError(error, 'INVALID_ARGUMENT') || isSwarmError(error, 'NOT_FOUND'))
      return undefined
    throw error
  }
}

function pausedListJson(body: ContainerJson): ContainerJson {
  return { ...body, State: 'paused', Status: `${String(body['Status'])} (Paused)` }
}

function pausedInspectJson(body: object): object {
  const state = 'State' in body ? body.State : {}
  return { ...body, State: { ...Object(state), Status: 'paused', Paused: true } }
}

/** One entry of the container list. */
interface ContainerJson {
  /** The image reference as the service specifies it. */
  readonly Image: string
  readonly [field: string]: unknown
}

/** Lists the containers on this node. By default, exited ones are included. */
export async function listContainers(
  components: ApiComponents,
  isSelected: (container: NodeContainer) => boolean = () => true,
): Promise<readonly ContainerJson[]> {
  const store = components.context()?.store
  const nowMs = components.clock.wallMs()
  const newestFirst = components.containers
    .list()
    .toSorted((a, b) => b.task.meta.createdAt.localeCompare(a.task.meta.createdAt))
  const images = new Map<string, Promise<ImageDetails | undefined>>()
  const toJson = async (container: NodeContainer): Promise<ContainerJson> => {
    if (isStandalone(container)) return standaloneListJson(container, nowMs)
    const { Image: reference } = container.task.spec.ContainerSpec
    if (!images.has(reference)) images.set(reference, inspectImage(components, reference))
    const Networks = networksOf(container.task, store)
    const body = containerJson(container, await images.get(reference), nowMs)
    return { ...body, NetworkSettings: { Networks } }
  }
  return await Promise.all(
    newestFirst.filter(isSelected).map(async (container) => {
      const isPaused = await components.operations?.isFrozen(container)
      const body = await toJson(container)
      return isPaused === true ? pausedListJson(body) : body
    }),
  )
}

function containerJson(
  { id, name, task }: NodeContainer,
  image: ImageDetails | undefined,
  nowMs: number,
): ContainerJson {
  return {
    Id: id,
    Names: [`/${name}`],
    Image: task.spec.ContainerSpec.Image,
    ImageID: image?.id ?? '',
    Command: commandOf(task, image).join(' '),
    Created: Math.floor(Date.parse(task.meta.createdAt) / 1000) || 0,
    Ports: isTerminal(task.status.state) ? [] : portsOf(task, image),
    Labels: containerLabels(task),
    State: containerState(task),
    Status: formatStatus(task, nowMs),
    HostConfig: { NetworkMode: 'default' },
    Mounts: (task.spec.ContainerSpec.Mounts ?? []).map(mountJson),
  }
}

/** Returns the networks of a task's container. An exited container is not on any network. */
function networksOf(task: Task, store: StoreView | undefined): object {
  return store === undefined || isTerminal(task.status.state) ? {} : containerNetworks(task, store)
}

/** Formats the status that clients print: `Up 3 minutes (healthy)`, `Exited (0) 5 seconds ago`. */
function formatStatus(task: Task, nowMs: number): string {
  const { container, message, timestamp } = task.status
  const state = containerState(task)
  const elapsed = elapsedText(nowMs - Date.parse(timestamp))
  if (state === 'running') return `Up ${elapsed}${formatHealthSuffix(task)}`
  const exitCode = container?.exitCode
  return state !== 'exited' || exitCode === undefined
    ? message
    : `Exited (${exitCode}) ${elapsed} ago`
}

function formatHealthSuffix({ status: { health } }: Task): string {
  if (health === undefined) return ''
  return health === 'starting' ? ' (health: starting)' : ` (${health})`
}
