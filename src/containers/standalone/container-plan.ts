/**
 * Builds the task and the plan that run a standalone container. Templates are expanded in a
 * service's settings, but not in those of a standalone container.
 */
import { hostname } from 'node:os'
import { relabellingOfBinds } from '../../store/specs/relabel-options.ts'
import type { AttachedContainer } from '../../network/local/local-network.ts'
import type { ReadyImage } from '../../image/interfaces.ts'
import type { ContainerNetworkMode } from '../../runtime/standalone-container.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { commandLine } from '../../runtime/shared/command-line.ts'
import { readinessCondition } from '../../runtime/health/readiness.ts'
import type { SharedNamespaces, TaskNetworking, TaskPlan } from '../../runtime/executor.ts'
import type { ContainerDefinition } from './container-record.ts'
import type { JoinedNetwork } from '../../runtime/task-plan.ts'

/** Number of leading digits of the ID that form the default hostname. */
const HOSTNAME_DIGITS = 12

/** Returns the container's task in its initial state. */
export function containerTask(definition: ContainerDefinition): Task {
  const { id, createdAt, request } = definition
  const isOnHost = request.network.type === 'host'
  return {
    id,
    meta: { version: 0, createdVersion: 0, createdAt, updatedAt: createdAt },
    serviceId: '',
    serviceName: '',
    slot: 0,
    nodeId: '',
    spec: request.spec,
    specVersion: 0,
    desiredState: 'running',
    status: { state: 'new', timestamp: createdAt, message: 'created' },
    ...(isOnHost ? { networks: [{ networkId: 'host', aliases: [] }] } : {}),
    ports: [],
    attempt: 1,
  }
}

/** The values that are resolved for each run. */
interface RunContext {
  readonly image: ReadyImage
  readonly directory: string
  readonly networking: TaskNetworking | undefined
  readonly namespaces: SharedNamespaces
  readonly joinedNetwork?: JoinedNetwork
  /** Additional lines for the hosts file. */
  readonly hosts?: readonly string[]
  /** Additional environment variables. The container's own take precedence. */
  readonly env?: readonly string[]
}

/** Builds the executor's plan. @throws INVALID_ARGUMENT if the container has no command */
export function containerPlan(definition: ContainerDefinition, context: RunContext): TaskPlan {
  const { request } = definition
  const { ContainerSpec: container } = request.spec
  const { image, directory, networking, namespaces, joinedNetwork, hosts = [], env = [] } = context
  commandLine(image.config, container)
  const Hosts = [...(container.Hosts ?? []), ...hosts]
  const spec = { ...request.spec, ContainerSpec: { ...container, Hosts } }
  return {
    task: { ...containerTask(definition), spec },
    image,
    directory,
    hostname: container.Hostname || joinedNetwork?.hostname || containerHostname(definition),
    joinedNetwork,
    env: [...env, ...(container.Env ?? [])],
    networking,
    namespaces,
    local: { ...request.local, relabel: relabellingOfBinds(request.asked.hostConfig['Binds']) },
    containerName: definition.name,
    readiness: readinessCondition({ spec: request.spec, ports: [] }, image.config),
  }
}

export function containerHostname({ id, request }: ContainerDefinition): string {
  const fallback = request.network.type === 'host' ? hostname() : id.slice(0, HOSTNAME_DIGITS)
  return request.spec.ContainerSpec.Hostname || fallback
}

/** Returns a container's address on its first network, for its hosts file and resolver. */
export function primaryNetworkConfig(
  { endpoints, nameservers }: AttachedContainer,
  mode: ContainerNetworkMode,
): TaskNetworking | undefined {
  const [first] = endpoints
  if (first === undefined || mode.type !== 'networks') return undefined
  const { address, prefixLength, gateway } = first
  return { cidr: `${address}/${prefixLength}`, gateway, bridge: '', nameservers }
}
