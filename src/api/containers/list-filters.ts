/** The filters of `GET /containers/json`, which select containers for `docker ps`. */
import { SwarmError } from '../../base/errors.ts'
import type { ImageDetails } from '../../image/interfaces.ts'
import type { StoreView } from '../../store/view.ts'
import type { Filters } from '../../http/filters.ts'
import { repositoryOf } from '../images/image-json.ts'
import type { ApiComponents } from '../components.ts'
import { containerLabels, exitCodeOf, stateOf } from '../../containers/container-state.ts'
import type { ListedContainer } from './container-list-json.ts'
import type { NodeContainer } from '../../containers/interfaces.ts'
import { portsOf } from './port-json.ts'

export const CONTAINER_FILTERS =
  'id name label status ancestor health exited before since volume network publish expose is-task'.split(
    ' ',
  )

const STATES = ['created', 'restarting', 'running', 'removing', 'paused', 'exited', 'dead']

/**
 * Builds a predicate that applies every filter. `ancestors` has the image for each value of the
 * `ancestor` filter, if this node has it.
 * @throws NOT_FOUND, INVALID_ARGUMENT
 */
export function containerPredicate(
  components: ApiComponents,
  filters: Filters,
  ancestors: readonly (ImageDetails | undefined)[],
): (container: ListedContainer) => boolean {
  filters.requireOneOf('health', ['starting', 'healthy', 'unhealthy', 'none'])
  filters.requireOneOf('status', STATES)
  filters.requireOneOf('is-task', ['true', '1', 'false', '0'])
  const invalidCode = filters.values('exited').find((code) => !/^-?\d+$/.test(code))
  if (invalidCode !== undefined) {
    throw new SwarmError('INVALID_ARGUMENT', `Invalid filter 'exited=${invalidCode}'`)
  }
  const { containers } = components
  const store = components.context()?.store
  const [before] = filters.values('before').map((name) => createdAt(containers.find(name)))
  const [since] = filters.values('since').map((name) => createdAt(containers.find(name)))
  const imageOf = (name: string): ImageDetails | undefined =>
    ancestors[filters.values('ancestor').indexOf(name)]
  return (container) =>
    matches(container, filters) &&
    filters.some('ancestor', (name) => hasAncestor(container, name, imageOf(name))) &&
    filters.some('volume', (volume) =>
      components.inspector
        .mounts(container)
        .some(({ Source, Target }) => Source === volume || Target === volume),
    ) &&
    filters.some('network', (network) => isOnNetwork(container, network, store)) &&
    (before === undefined || createdAt(container) < before) &&
    (since === undefined || createdAt(container) > since)
}

function createdAt({ task }: NodeContainer): string {
  return task.meta.createdAt
}

function matches(container: ListedContainer, filters: Filters): boolean {
  const { id, name, task, local, image, isPaused } = container
  const state = isPaused ? 'paused' : stateOf(container)
  const matchesIdentity =
    filters.prefix('id', id) &&
    filters.some('name', (part) => matchesName(name, part)) &&
    filters.labels('label', containerLabels(task, image))
  return (
    matchesIdentity &&
    filters.some('status', (status) => status === state) &&
    filters.some('health', (health) => health === (task.status.health ?? 'none')) &&
    filters.some(
      'exited',
      (code) => state === 'exited' && Number(code) === exitCodeOf(container),
    ) &&
    filters.some('publish', (port) => hasPort(container, port, 'PublicPort')) &&
    filters.some('expose', (port) => hasPort(container, port, 'PrivatePort')) &&
    filters.some('is-task', (value) => ['true', '1'].includes(value) === (local === undefined))
  )
}

/** Matches `pattern` as a regular expression, with and without Docker's leading slash. */
function matchesName(name: string, pattern: string): boolean {
  try {
    const expression = new RegExp(pattern)
    return expression.test(name) || expression.test(`/${name}`)
  } catch {
    // The pattern is not a valid regular expression, so match it literally.
    return name.includes(pattern)
  }
}

/**
 * Whether the container runs the image or one that adds layers to it. A name that is not a local
 * image is compared with the name that the container was created from.
 */
function hasAncestor(
  { task, image }: ListedContainer,
  name: string,
  ancestor: ImageDetails | undefined,
): boolean {
  const { Image: requested } = task.spec.ContainerSpec
  if (ancestor === undefined || image === undefined) {
    return [requested, requested.replace(/@.*/, ''), repositoryOf(requested)].includes(name)
  }
  const { layers } = ancestor
  const isBase = layers.every(({ diffId }, index) => image.layers[index]?.diffId === diffId)
  return image.id === ancestor.id || (isBase && image.history.length > ancestor.history.length)
}

function isOnNetwork({ local, task }: NodeContainer, network: string, store?: StoreView): boolean {
  if (local === undefined) {
    return (task.networks ?? []).some(
      ({ networkId: id }) => id === network || store?.get('networks', id)?.spec.Name === network,
    )
  }
  if (local.network.type !== 'networks') return local.network.type === network
  return Object.entries(local.networkNames).flat().includes(network)
}

/**
 * Whether the container has a port in `range`, which is written as `80`, `80/udp` or `8000-8010`.
 */
function hasPort(
  container: ListedContainer,
  range: string,
  field: 'PublicPort' | 'PrivatePort',
): boolean {
  const [, first, last, protocol = 'tcp'] = /^(\d+)(?:-(\d+))?(?:\/(\w+))?$/.exec(range) ?? []
  return portsOf(container, container.image).some(({ [field]: port = -1, Type: type }) => {
    return port >= Number(first) && port <= Number(last ?? first) && type === protocol
  })
}
