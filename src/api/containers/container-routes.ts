/** Lists and inspects the containers on this node (`docker ps`, `docker inspect`). */
import { ignoreCode } from '../../base/errors.ts'
import type { ImageDetails } from '../../image/interfaces.ts'
import { isUp } from '../../containers/container-state.ts'
import { containerInspectJson } from './container-json.ts'
import {
  containerListJson,
  type ListedContainer,
  type ContainerJson,
} from './container-list-json.ts'
import { CONTAINER_FILTERS, containerPredicate } from './list-filters.ts'
import { Filters } from '../../http/filters.ts'
import type { NodeContainer } from '../../containers/interfaces.ts'
import type { ApiComponents } from '../components.ts'
import { json, type Reply } from '../../http/reply.ts'
import { flag, parameter, type ApiRequest } from '../../http/request.ts'
import { route, type Route } from '../../http/router.ts'
import { withTimeLimit } from '../../base/time-limit.ts'

export function containerRoutes(components: ApiComponents): readonly Route[] {
  return [
    route('GET', '/containers/json', 'read', (request) => list(components, request)),
    route('GET', '/containers/{name}/json', 'read', (request) => inspect(components, request)),
  ]
}

async function list(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const filters = Filters.parse(request.query, CONTAINER_FILTERS)
  const limit = Number(request.query.get('limit') ?? '') || 0
  const all =
    flag(request, 'all') || limit > 0 || ['status', 'exited'].some((key) => filters.has(key))
  const ancestors = await Promise.all(
    filters.values('ancestor').map((reference) => inspectImage(components, reference)),
  )
  const isSelected = containerPredicate(components, filters, ancestors)
  const listed = await listContainers(components, (container) => all || isUp(container))
  const select = () => listed.filter(isSelected)
  // A name filter is a regular expression.
  const matching =
    filters.values('name').length > 0 ? withTimeLimit('name filter', select) : select()
  const selected = matching.slice(0, limit > 0 ? limit : undefined)
  return json(
    flag(request, 'size')
      ? await withSizesJson(components, selected, request.signal)
      : selected.map((container) => containerListJson(components, container)),
  )
}

async function inspect(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const { apiVersion } = request
  const container = components.containers.find(parameter(request, 'name'))
  const [image, details, isPaused] = await Promise.all([
    inspectImage(components, imageReference(container)),
    components.inspector.details(container),
    components.operations.isFrozen(container),
  ])
  return json({
    ...containerInspectJson(components, container, { image, details, isPaused, apiVersion }),
    ...(flag(request, 'size') &&
      (await sizesJson(components, { ...container, image }, request.signal))),
  })
}

/** Lists the containers on this node, newest first. By default, exited ones are included. */
export function listContainers(
  components: ApiComponents,
  isSelected: (container: NodeContainer) => boolean = () => true,
): Promise<readonly ListedContainer[]> {
  const lookups = new Map<string, Promise<ImageDetails | undefined>>()
  const lookUp = (reference: string): Promise<ImageDetails | undefined> => {
    const lookup = lookups.get(reference) ?? inspectImage(components, reference)
    lookups.set(reference, lookup)
    return lookup
  }
  const newestFirst = components.containers
    .list()
    .filter(isSelected)
    .toSorted((a, b) => b.task.meta.createdAt.localeCompare(a.task.meta.createdAt))
  return Promise.all(
    newestFirst.map(async (container) => {
      const { Image: requested } = container.task.spec.ContainerSpec
      const image = await lookUp(imageReference(container))
      const hasMoved = image !== undefined && (await lookUp(requested))?.id !== image.id
      const isPaused = await components.operations.isFrozen(container)
      return { ...container, image, imageName: hasMoved ? image.id : requested, isPaused }
    }),
  )
}

/** Builds list entries with sizes. Containers are measured one at a time, to spare the disk. */
export async function withSizesJson(
  components: ApiComponents,
  containers: readonly ListedContainer[],
  signal: AbortSignal,
): Promise<readonly ContainerJson[]> {
  const entries: ContainerJson[] = []
  for (const container of containers) {
    const sizes = await sizesJson(components, container, signal)
    entries.push({ ...containerListJson(components, container), ...sizes })
  }
  return entries
}

async function sizesJson(
  { inspector }: ApiComponents,
  container: NodeContainer & Pick<ListedContainer, 'image'>,
  signal: AbortSignal,
): Promise<Pick<ContainerJson, 'SizeRw' | 'SizeRootFs'>> {
  const { sizeBytes, includesImage } = await inspector.size(container, signal)
  const imageBytes = includesImage ? 0 : (container.image?.sizeBytes ?? 0)
  return { SizeRw: sizeBytes, SizeRootFs: sizeBytes + imageBytes }
}

function imageReference({ task, local }: NodeContainer): string {
  return local?.imageId ?? task.spec.ContainerSpec.Image
}

async function inspectImage(
  { imageCommands }: ApiComponents,
  reference: string,
): Promise<ImageDetails | undefined> {
  // The short ID has become ambiguous, or the image is being removed.
  return await imageCommands.inspect(reference).catch(ignoreCode('INVALID_ARGUMENT', 'NOT_FOUND'))
}
