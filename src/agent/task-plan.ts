/** From a task and its image to everything that an executor needs. */
import { hostname } from 'node:os'
import { gatewayOf } from '../base/ipv4.ts'
import { MTU_OPTION } from '../store/specs/network-options.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import type { ReadyImage } from '../image/ports.ts'
import { logDriverOf } from '../store/specs/log-driver.ts'
import { isEncrypted } from '../store/tables/networks.ts'
import type { Network } from '../store/tables/networks.ts'
import type { Node } from '../store/tables/nodes.ts'
import type { Service } from '../store/tables/services.ts'
import { isOnHostNetwork } from '../store/tables/tasks.ts'
import type { Task } from '../store/tables/tasks.ts'
import { readinessCondition } from '../runtime/health/readiness.ts'
import { givenFiles } from './secret-files.ts'
import type { ContentSources } from './secret-files.ts'
import { bridgeName } from '../runtime/bridge-task-networks.ts'
import type { ExtraInterface, InjectedFile, TaskNetworking, TaskPlan } from '../runtime/executor.ts'
import {
  expandMount,
  expandTemplate,
  expandVariable,
  templateValues,
} from '../store/specs/task-templates.ts'

/** Digits of a task id that make the default host name: Docker shows as many of a container's. */
const HOSTNAME_DIGITS = 12

/** What is known around a task; node and service may be missing in a replica that is behind. */
export interface TaskSurroundings {
  readonly task: Task
  readonly node: Node | undefined
  readonly service: Service | undefined
  /** As its service gives it, before templates are expanded. */
  readonly environment: readonly string[]
  /** Absent: it has no secrets and configs. */
  readonly contents?: ContentSources
}

/** What a plan is made from. */
interface PlanInputs extends TaskSurroundings {
  readonly image: ReadyImage
  readonly directory: string
  readonly networking: TaskNetworking | undefined
}

/**
 * Makes the plan.
 * @throws INVALID_ARGUMENT for a bad template; UNAVAILABLE a secret or config is not here
 */
export function makePlan(inputs: PlanInputs): TaskPlan {
  const { task, image, directory, networking } = inputs
  const values = templateValues(inputs)
  const container = task.spec.ContainerSpec
  const mounts = container.Mounts?.map((mount) => expandMount(mount, values))
  const spec = {
    ...task.spec,
    ...withoutUndefined({ LogDriver: logDriverOf(task) }),
    ContainerSpec: mounts === undefined ? container : { ...container, Mounts: mounts },
  }
  const wanted = container.Hostname ?? ''
  const usual = isOnHostNetwork(task) ? hostname() : task.id.slice(0, HOSTNAME_DIGITS)
  return {
    task: { ...task, spec },
    image,
    directory,
    hostname: wanted === '' ? usual : expandTemplate(wanted, values),
    env: inputs.environment.map((one) => expandVariable(one, values)),
    files: filesOf(inputs),
    networking,
    readiness: readinessCondition(task, image.config),
  }
}

/** The files of a task. @throws as {@link makePlan} */
export function filesOf(surroundings: TaskSurroundings): readonly InjectedFile[] {
  const { task, contents, environment } = surroundings
  if (contents === undefined) return []
  const values = templateValues(surroundings)
  const expanded = environment.map((one) => expandVariable(one, values))
  return givenFiles(task, contents, { values, environment: expanded })
}

/**
 * Where a task is on its node's bridge; undefined while it or its node has no address, and on the
 * network `none`.
 */
export function taskNetworking(
  task: Pick<Task, 'address' | 'networks' | 'ports'>,
  node: Node | undefined,
  about: {
    readonly nameservers: readonly string[]
    readonly networkOf: (id: string) => Network | undefined
    /** The network of published ports, if a user made it. */
    readonly ingress?: Network | undefined
  },
): TaskNetworking | undefined {
  if (task.address === undefined || node?.subnet === undefined) return undefined
  const attachments = task.networks ?? []
  if (attachments.some(({ networkId }) => networkId === NO_NETWORK)) return undefined
  const networks = attachments.flatMap(({ networkId, address }) => {
    const network = about.networkOf(networkId)
    return network === undefined ? [] : [{ network, address }]
  })
  const isPublished = task.ports.some(({ publishMode }) => publishMode === 'ingress')
  const mtus = [
    ...networks.flatMap(({ network }) => (isExtra(network) ? [] : mtuOf(network))),
    ...(isPublished && about.ingress !== undefined ? mtuOf(about.ingress) : []),
  ]
  const extras = networks.flatMap(({ network, address }) => extraInterface(network, address))
  const prefix = node.subnet.split('/')[1] ?? '32'
  return {
    cidr: `${task.address}/${prefix}`,
    gateway: gatewayOf(node.subnet),
    bridge: bridgeName(node.id),
    nameservers: about.nameservers,
    ...(mtus.length === 0 ? {} : { mtu: Math.min(...mtus) }),
    ...(networks.some(({ network }) => isIpv6Overlay(network)) ? { hasIpv6: true } : {}),
    ...(networks.some(({ network }) => isEncrypted(network)) ? { isEncrypted: true } : {}),
    ...(extras.length === 0 ? {} : { extras }),
  }
}

const NO_NETWORK = 'none'

/** Least that IPv4 works with (RFC 791). */
const MTU_MIN = 68

function isIpv6Overlay({ spec }: Network): boolean {
  const { Driver: driver = '' } = spec
  return spec.EnableIPv6 === true && (driver === '' || driver === 'overlay')
}

function mtuOf({ spec }: Network): number[] {
  const mtu = Number(spec.Options?.[MTU_OPTION])
  return Number.isInteger(mtu) && mtu >= MTU_MIN ? [mtu] : []
}

function extraInterface(network: Network, address: string | undefined): ExtraInterface[] {
  const { Driver: kind, Options: options } = network.spec
  if (!isExtra(network) || (kind !== 'macvlan' && kind !== 'ipvlan')) return []
  if (address === undefined || network.subnet === undefined) return []
  const mode = options?.[`${kind}_mode`]
  const cidr = `${address}/${network.subnet.split('/')[1] ?? '32'}`
  const [mtu] = mtuOf(network)
  const parent = options?.['parent'] ?? ''
  return [{ kind, parent, cidr, ...withoutUndefined({ mode, mtu }) }]
}

/** Whether the network is a device of its own, with its own MTU. */
function isExtra({ spec }: Network): boolean {
  return spec.Driver === 'macvlan' || spec.Driver === 'ipvlan'
}
