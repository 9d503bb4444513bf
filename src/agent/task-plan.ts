/** Builds an executor's plan from a task and its image. */
import { hostname } from 'node:os'
import { rejectOnAbort } from '../base/deadline.ts'
import { SwarmError } from '../base/errors.ts'
import { gatewayOf } from '../base/ipv4.ts'
import { MTU_OPTION } from '../store/specs/network-options.ts'
import { withTimeLimit } from '../base/time-limit.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import type { ReadyImage } from '../image/interfaces.ts'
import { logDriverOf } from '../store/specs/log-driver.ts'
import type { MountSpec } from '../store/specs/spec.ts'
import { isEncrypted, isSubnetBridge, type Network } from '../store/tables/networks.ts'
import { hostAccessText, needsHostAccess, offersHostAccess } from '../store/tables/node-devices.ts'
import type { Node } from '../store/tables/nodes.ts'
import type { Service } from '../store/tables/services.ts'
import { hostNamespaces } from '../store/specs/kernel-options.ts'
import { isOnHostNetwork, type Task } from '../store/tables/tasks.ts'
import { readinessCondition } from '../runtime/health/readiness.ts'
import { buildInjectedFiles, type ContentSources } from './secret-files.ts'
import { bridgeName } from '../runtime/bridge-task-networks.ts'
import type { Runtimes } from '../runtime/classes/runtimes.ts'
import type {
  Executor,
  ExtraInterface,
  InjectedFile,
  TaskNetworking,
  TaskPlan,
} from '../runtime/executor.ts'
import {
  expandMount,
  expandTemplate,
  expandVariable,
  templateValues,
} from '../store/specs/task-templates.ts'

/** The default host name is this many characters of the task ID, like Docker's short IDs. */
const HOSTNAME_LENGTH = 12

/** A task with its related objects. A stale replica may not have the node or the service yet. */
export interface TaskContext {
  readonly task: Task
  readonly node: Node | undefined
  readonly service: Service | undefined
  /** The environment from the service's spec, before templates are expanded. */
  readonly environment: readonly string[]
  /** May be omitted if the task has no secrets or configs. */
  readonly contents?: ContentSources
}

interface PlanInputs extends TaskContext {
  readonly image: ReadyImage
  readonly directory: string
  readonly networking: TaskNetworking | undefined
}

/**
 * @throws INVALID_ARGUMENT for an invalid template, UNAVAILABLE if a secret or config is missing
 */
export function buildPlan(inputs: PlanInputs): TaskPlan {
  const { task, image, directory, networking } = inputs
  // The manager has timed the templates only with sample values.
  const { mounts, ...settings } = withTimeLimit('templates', () => {
    return { ...resolveSettings(inputs), files: buildTaskFiles(inputs) }
  })
  const container = task.spec.ContainerSpec
  const spec = {
    ...task.spec,
    ...withoutUndefined({ LogDriver: logDriverOf(task) }),
    ContainerSpec: container.Mounts === undefined ? container : { ...container, Mounts: mounts },
  }
  const shared = hostNamespaces(spec.RunOptions).map((kind) => [kind, ''] as const)
  return {
    task: { ...task, spec },
    image,
    directory,
    ...settings,
    ...(shared.length > 0 && { namespaces: Object.fromEntries(shared) }),
    networking,
    readiness: readinessCondition(task, image.config),
  }
}

/** The settings of a task that may contain templates. */
export interface TaskSettings extends Pick<TaskPlan, 'hostname' | 'env'> {
  readonly mounts: readonly MountSpec[]
}

/** Expands a task's templates. @throws INVALID_ARGUMENT for an invalid template */
export function resolveSettings(context: TaskContext): TaskSettings {
  const { task, environment } = context
  const { Hostname: requested = '', Mounts: mounts = [] } = task.spec.ContainerSpec
  const values = templateValues(context)
  const hasHostName = isOnHostNetwork(task) || task.spec.RunOptions?.hasHostName === true
  const defaultHostname = hasHostName ? hostname() : task.id.slice(0, HOSTNAME_LENGTH)
  return {
    hostname: requested === '' ? defaultHostname : expandTemplate(requested, values),
    env: environment.map((entry) => expandVariable(entry, values)),
    mounts: mounts.map((mount) => expandMount(mount, values)),
  }
}

/** Builds a task's secret and config files. Throws the same errors as {@link buildPlan}. */
export function buildTaskFiles(context: TaskContext): readonly InjectedFile[] {
  const { task, contents, environment } = context
  if (contents === undefined) return []
  const values = templateValues(context)
  const expanded = environment.map((entry) => expandVariable(entry, values))
  return buildInjectedFiles(task, contents, { values, environment: expanded })
}

/**
 * Returns a task's attachment to its node's bridge. Returns undefined if the task or its node has
 * no address yet, or if the task is on the `none` network.
 */
export function taskNetworking(
  task: Pick<Task, 'address' | 'networks' | 'ports'>,
  node: Node | undefined,
  context: {
    readonly nameservers: readonly string[]
    readonly networkOf: (id: string) => Network | undefined
    /** The ingress network, if a user has created one. */
    readonly ingress?: Network | undefined
  },
): TaskNetworking | undefined {
  if (task.address === undefined || node?.subnet === undefined) return undefined
  const attachments = task.networks ?? []
  if (attachments.some(({ networkId }) => networkId === NO_NETWORK)) return undefined
  const networks = attachments.flatMap(({ networkId, address, ipv6Address }) => {
    const network = context.networkOf(networkId)
    return network === undefined ? [] : [{ network, address, ipv6Address }]
  })
  const isPublished = task.ports.some(({ publishMode }) => publishMode === 'ingress')
  const mtus = [
    ...networks.flatMap(({ network }) => (hasOwnInterface(network) ? [] : parseMtu(network))),
    ...(isPublished && context.ingress !== undefined ? parseMtu(context.ingress) : []),
  ]
  const extras = networks.flatMap(({ network, address }) => buildExtraInterface(network, address))
  const bridges = networks
    .flatMap(({ address, ...rest }) =>
      address && isSubnetBridge(rest.network) ? { ...rest, address } : [],
    )
    .map((bridge, index) => ({ ...bridge, device: `eth${extras.length + index + 1}` }))
  const prefix = node.subnet.split('/')[1] ?? '32'
  return {
    cidr: `${task.address}/${prefix}`,
    gateway: gatewayOf(node.subnet),
    bridge: bridgeName(node.id),
    nameservers: context.nameservers,
    ...(mtus.length === 0 ? {} : { mtu: Math.min(...mtus) }),
    ...(networks.some(({ network }) => isIpv6Overlay(network)) ? { hasIpv6: true } : {}),
    ...(networks.some(({ network }) => isEncrypted(network)) ? { isEncrypted: true } : {}),
    ...(extras.length === 0 ? {} : { extras }),
    ...(bridges.length === 0 ? {} : { bridges }),
  }
}

const NO_NETWORK = 'none'

/** The minimum MTU for IPv4 (RFC 791). */
const MTU_MIN = 68

function isIpv6Overlay({ spec }: Network): boolean {
  const { Driver: driver = '' } = spec
  return spec.EnableIPv6 === true && (driver === '' || driver === 'overlay')
}

function parseMtu({ spec }: Network): number[] {
  const mtu = Number(spec.Options?.[MTU_OPTION])
  return Number.isInteger(mtu) && mtu >= MTU_MIN ? [mtu] : []
}

function buildExtraInterface(network: Network, address: string | undefined): ExtraInterface[] {
  const { Driver: kind, Options: options } = network.spec
  if (!hasOwnInterface(network) || (kind !== 'macvlan' && kind !== 'ipvlan')) return []
  if (address === undefined || network.subnet === undefined) return []
  const mode = options?.[`${kind}_mode`]
  const cidr = `${address}/${network.subnet.split('/')[1] ?? '32'}`
  const [mtu] = parseMtu(network)
  const parent = options?.['parent'] ?? ''
  return [{ kind, parent, cidr, ...withoutUndefined({ mode, mtu }) }]
}

/** Whether the network gets its own interface, with its own MTU. */
function hasOwnInterface({ spec }: Network): boolean {
  return spec.Driver === 'macvlan' || spec.Driver === 'ipvlan' || isSubnetBridge({ spec })
}

/**
 * Returns the executor of a task. The scheduler has checked that it can provide the task's devices
 * and privileges, but the node's runtimes may have changed since.
 * @throws INVALID_ARGUMENT, UNAVAILABLE
 */
export async function selectExecutor(
  runtimes: Runtimes,
  { spec }: Task,
  signal: AbortSignal,
): Promise<Executor> {
  const executor = await rejectOnAbort(signal, runtimes.select(spec))
  if (!needsHostAccess(spec) || offersHostAccess(executor)) return executor
  const name = spec.RunOptions?.runtime ?? runtimes.defaultName
  throw new SwarmError('INVALID_ARGUMENT', `runtime "${name}" cannot ${hostAccessText(spec)}`)
}
