/** The filters of `GET /containers/json`, which select containers for `docker ps` and `prune`. */
import type { Task } from '../../store/tables/tasks.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import type { NodeContainer, NodeContainers } from './container-ports.ts'
import type { Filters } from '../http/filters.ts'
import { taskName } from '../lookup.ts'

export const CONTAINER_FILTERS =
  'id name label status ancestor health exited before since volume network publish expose is-task'.split(
    ' ',
  )

/** Reports whether a container is running or waiting to restart. */
export function isUp({ local, task }: NodeContainer): boolean {
  if (local === undefined) return !isTerminal(task.status.state)
  return local.status === 'running' || local.status === 'restarting'
}

/**
 * Builds a predicate that applies every filter except `status`.
 * @throws NOT_FOUND, INVALID_ARGUMENT
 */
export function containerPredicate(
  containers: NodeContainers,
  filters: Filters,
  store?: StoreView,
): (container: NodeContainer) => boolean {
  const [before] = filters.values('before').map((name) => createdAt(containers.find(name)))
  const [since] = filters.values('since').map((name) => createdAt(containers.find(name)))
  return (container) =>
    matches(container, filters) &&
    filters.some('network', (network) => isOnNetwork(container, network, store)) &&
    (before === undefined || createdAt(container) < before) &&
    (since === undefined || createdAt(container) > since)
}

function createdAt({ task }: NodeContainer): string {
  return task.meta.createdAt
}

function matches(container: NodeContainer, filters: Filters): boolean {
  const { id, name, task, local } = container
  const { Image: image, Mounts: mounts = [] } = task.spec.ContainerSpec
  const exitCode = exitCodeOf(container)
  const matchesIdentity =
    filters.prefix('id', id) &&
    filters.some('name', (part) => matchesName(name, part)) &&
    filters.labels('label', containerLabels(task))
  return (
    matchesIdentity &&
    filters.some('health', (health) => health === (task.status.health ?? 'none')) &&
    filters.some('exited', (code) => !isUp(container) && Number(code) === exitCode) &&
    filters.some('ancestor', (ancestor) => hasAncestor(ancestor, image, local?.imageId)) &&
    filters.some('volume', (volume) =>
      mounts.some(({ Source, Target }) => Source === volume || Target === volume),
    ) &&
    filters.some('publish', (port) => hasPort(container, port, 'hostPort')) &&
    filters.some('expose', (port) => hasPort(container, port, 'containerPort')) &&
    filters.some('is-task', (value) => (value === 'true') === (local === undefined))
  )
}

/** Returns undefined if the container has not exited or its exit code is unknown. */
export function exitCodeOf({ local, task }: NodeContainer): number | undefined {
  return local?.exitCode ?? task.status.container?.exitCode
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

function hasAncestor(ancestor: string, image: string, imageId = ''): boolean {
  return image.startsWith(ancestor) || imageId.replace(/^sha256:/, '').startsWith(ancestor)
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
  { local }: NodeContainer,
  range: string,
  field: 'hostPort' | 'containerPort',
): boolean {
  const [, first, last, protocol = 'tcp'] = /^(\d+)(?:-(\d+))?(?:\/(\w+))?$/.exec(range) ?? []
  const ports = local?.attachment?.ports ?? []
  return ports.some((port) => {
    const isInRange = port[field] >= Number(first) && port[field] <= Number(last ?? first)
    return isInRange && port.protocol === protocol
  })
}

/** Returns Docker's state name for a task's container. */
export function containerState(task: Task): string {
  const { state, container } = task.status
  // A container starts running before its task counts as running, because the task may have to
  // become healthy first.
  if (state === 'running' || (state === 'starting' && container !== undefined)) return 'running'
  return isTerminal(task.status.state) ? 'exited' : 'created'
}

/** Returns a container's labels. For a service task, adds the labels that identify the task. */
export function containerLabels(task: Task): Record<string, string> {
  if (task.serviceId === '') return { ...task.spec.ContainerSpec.Labels }
  return {
    ...task.spec.ContainerSpec.Labels,
    'com.docker.swarm.node.id': task.nodeId,
    'com.docker.swarm.service.id': task.serviceId,
    'com.docker.swarm.service.name': task.serviceName,
    'com.docker.swarm.task': '',
    'com.docker.swarm.task.id': task.id,
    'com.docker.swarm.task.name': taskName(task),
  }
}
