/** Which containers `docker ps` and `prune` mean: the filters of `GET /containers/json`. */
import type { Task } from '../../store/tables/tasks.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import type { NodeContainer, NodeContainers } from './container-ports.ts'
import type { Filters } from '../http/filters.ts'
import { taskName } from '../lookup.ts'

/** Their names. */
export const CONTAINER_FILTERS =
  'id name label status ancestor health exited before since volume network publish expose is-task'.split(
    ' ',
  )

/** Whether a container runs, or waits to run again. */
export function isUp({ local, task }: NodeContainer): boolean {
  if (local === undefined) return !isTerminal(task.status.state)
  return local.status === 'running' || local.status === 'restarting'
}

/** Whether all filters but `status` hold for a container. @throws NOT_FOUND, INVALID_ARGUMENT */
export function containerChoice(
  containers: NodeContainers,
  filters: Filters,
  store?: StoreView,
): (container: NodeContainer) => boolean {
  const [before] = filters.values('before').map((name) => createdAt(containers.find(name)))
  const [since] = filters.values('since').map((name) => createdAt(containers.find(name)))
  return (container) =>
    matches(container, filters) &&
    filters.some('network', (network) => isOn(container, network, store)) &&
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
  const isKnown =
    filters.prefix('id', id) &&
    filters.some('name', (part) => isNamed(name, part)) &&
    filters.labels('label', containerLabels(task))
  return (
    isKnown &&
    filters.some('health', (health) => health === (task.status.health ?? 'none')) &&
    filters.some('exited', (code) => !isUp(container) && Number(code) === exitCode) &&
    filters.some('ancestor', (ancestor) => isFrom(ancestor, image, local?.imageId)) &&
    filters.some('volume', (volume) =>
      mounts.some(({ Source, Target }) => Source === volume || Target === volume),
    ) &&
    filters.some('publish', (port) => hasPort(container, port, 'hostPort')) &&
    filters.some('expose', (port) => hasPort(container, port, 'containerPort')) &&
    filters.some('is-task', (value) => (value === 'true') === (local === undefined))
  )
}

/** Undefined: it has not ended, or nobody knows how. */
export function exitCodeOf({ local, task }: NodeContainer): number | undefined {
  return local?.exitCode ?? task.status.container?.exitCode
}

/** As a regular expression, with the slash that Docker has before names. */
function isNamed(name: string, pattern: string): boolean {
  try {
    const expression = new RegExp(pattern)
    return expression.test(name) || expression.test(`/${name}`)
  } catch {
    // No regular expression: the text itself is meant.
    return name.includes(pattern)
  }
}

function isFrom(ancestor: string, image: string, imageId = ''): boolean {
  return image.startsWith(ancestor) || imageId.replace(/^sha256:/, '').startsWith(ancestor)
}

function isOn({ local, task }: NodeContainer, network: string, store?: StoreView): boolean {
  if (local === undefined) {
    return (task.networks ?? []).some(
      ({ networkId: id }) => id === network || store?.get('networks', id)?.spec.Name === network,
    )
  }
  if (local.network.type !== 'networks') return local.network.type === network
  return Object.entries(local.networkNames).flat().includes(network)
}

/** `80`, `80/udp`, `8000-8010`. */
function hasPort(
  { local }: NodeContainer,
  asked: string,
  member: 'hostPort' | 'containerPort',
): boolean {
  const [, first, last, protocol = 'tcp'] = /^(\d+)(?:-(\d+))?(?:\/(\w+))?$/.exec(asked) ?? []
  const ports = local?.place?.ports ?? []
  return ports.some((port) => {
    const isInside = port[member] >= Number(first) && port[member] <= Number(last ?? first)
    return isInside && port.protocol === protocol
  })
}

/** In Docker's words, of a task's container. */
export function containerState(task: Task): string {
  const { state, container } = task.status
  // A container runs before its task counts as running: it may have to become healthy first.
  if (state === 'running' || (state === 'starting' && container !== undefined)) return 'running'
  return isTerminal(task.status.state) ? 'exited' : 'created'
}

/** Of a task's container with what says which task it is. */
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
