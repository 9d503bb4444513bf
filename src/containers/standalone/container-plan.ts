/**
 * From a container of this node alone to the task and the plan that run it. Unlike a service's,
 * its texts are no templates.
 */
import { hostname } from 'node:os'
import type { AttachedContainer } from '../../network/local/local-network.ts'
import type { ReadyImage } from '../../image/ports.ts'
import type { ContainerNetworkMode } from '../../runtime/standalone-container.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { commandLine } from '../../runtime/shared/command-line.ts'
import { readinessCondition } from '../../runtime/health/readiness.ts'
import type { SharedNamespaces, TaskNetworking, TaskPlan } from '../../runtime/executor.ts'
import type { ContainerDefinition } from './container-record.ts'

/** Digits of an id that make the default host name. */
const HOSTNAME_DIGITS = 12

/** The task of a container before it runs. */
export function containerTask(definition: ContainerDefinition): Task {
  const { id, createdAt, wish } = definition
  const isOnHost = wish.network.type === 'host'
  return {
    id,
    meta: { version: 0, createdVersion: 0, createdAt, updatedAt: createdAt },
    serviceId: '',
    serviceName: '',
    slot: 0,
    nodeId: '',
    spec: wish.spec,
    specVersion: 0,
    desiredState: 'running',
    status: { state: 'new', timestamp: createdAt, message: 'created' },
    ...(isOnHost ? { networks: [{ networkId: 'host', aliases: [] }] } : {}),
    ports: [],
    attempt: 1,
  }
}

/** What was found out for one run. */
interface RunSurroundings {
  readonly image: ReadyImage
  readonly directory: string
  readonly networking: TaskNetworking | undefined
  readonly namespaces: SharedNamespaces
}

/** Everything that an executor needs. @throws INVALID_ARGUMENT it has no command */
export function containerPlan(definition: ContainerDefinition, found: RunSurroundings): TaskPlan {
  const { id, wish } = definition
  const { ContainerSpec: container } = wish.spec
  const { image, directory, networking, namespaces } = found
  commandLine(image.config, container)
  const usual = wish.network.type === 'host' ? hostname() : id.slice(0, HOSTNAME_DIGITS)
  return {
    task: containerTask(definition),
    image,
    directory,
    hostname: container.Hostname || usual,
    env: container.Env ?? [],
    networking,
    namespaces,
    local: wish.local,
    readiness: readinessCondition({ spec: wish.spec, ports: [] }, image.config),
  }
}

/** A container's place on its first network, for its hosts file and resolver. */
export function placeOf(
  { endpoints, nameservers }: AttachedContainer,
  wish: ContainerNetworkMode,
): TaskNetworking | undefined {
  const [first] = endpoints
  if (first === undefined || wish.type !== 'networks') return undefined
  const { address, prefixLength, gateway } = first
  return { cidr: `${address}/${prefixLength}`, gateway, bridge: '', nameservers }
}
