/** Converts tasks to Docker's API format. Source: `npm run compare`, 256. */
import type { SlotWait } from '../../control/slot/reason.ts'
import type { Task, TaskState } from '../../store/tables/tasks.ts'
import { INGRESS_NETWORK, customIngress } from '../../control/allocator/ingress.ts'
import { driverOf } from '../../control/allocator/networks.ts'
import { withHostnames } from '../../control/volumes/move-text.ts'
import { startNotice } from '../../control/volumes/volume-notices.ts'
import { hasIpv6, isIpv6Network } from '../../store/ipv6.ts'
import type { Network } from '../../store/tables/networks.ts'
import { addressesOnNode } from '../../store/port-addresses.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { AllocatedPort } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import { genericJson } from '../nodes/node-json.ts'
import { templateJson } from './service-spec-json.ts'
import { fetchNotice, type FetchJson } from './task-fetches.ts'
import { ipv6WithPrefix, iterationJson, portJson, withPrefix } from './service-json.ts'
import type { ObjectJson } from '../object-json.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'

export interface TaskJson extends ObjectJson, ReturnType<typeof genericJson> {
  readonly Spec: TaskSpec
  readonly ServiceID: string
  readonly Slot?: number
  readonly NodeID?: string
  readonly DesiredState: string
  readonly JobIteration?: { readonly Index?: number }
  /**
   * Present if an earlier task in this slot left volume data behind. `NodeID` is the node that has
   * the data.
   */
  readonly SkeinVolumeMove?: { readonly Message: string; readonly NodeID: string }
  /** Present while one of the leader's rules makes the task wait, or keeps it on a lost node. */
  readonly SkeinWait?: { readonly Rule: string; readonly Reason: string }
  /** Present while the task's node is fetching its image. */
  readonly SkeinImageFetch?: FetchJson
  /** Set if there is no leader and the task's node is unreachable. `Status` is its last report. */
  readonly SkeinUnknown?: true
  readonly Status: ReturnType<typeof statusJson>
  readonly Labels: Readonly<Record<string, string>>
  readonly NetworksAttachments?: readonly ReturnType<typeof attachmentJson>[]
}

/** Options for presenting a task to one client. */
interface TaskView {
  /** The slot number that the client expects (`withDockerSlot`). Defaults to the stored one. */
  readonly slot?: number
  /** The progress of the task's image. */
  readonly fetch?: FetchJson | undefined
  readonly isUnknown?: boolean
  /** Whether to repeat those two in `Err`, for a client that can show them nowhere else. */
  readonly isNotice?: boolean
  readonly wait?: SlotWait | undefined
}

/** Builds one entry of `GET /tasks`. */
export function taskJson(task: Task, store: StoreView, view: TaskView = {}): TaskJson {
  const { fetch, isUnknown, wait, slot = task.slot } = view
  const networks = taskNetworks(task, store)
  const move = startNotice(store, task)
  return {
    ID: task.id,
    Version: { Index: task.meta.version },
    CreatedAt: task.meta.createdAt,
    UpdatedAt: task.meta.updatedAt,
    Labels: {},
    Spec: templateJson(task.spec),
    ServiceID: task.serviceId,
    ...(slot > 0 ? { Slot: slot } : {}),
    ...(task.nodeId === '' ? {} : { NodeID: task.nodeId }),
    Status: statusJson(task, store, [notice(view), task.status.err, move?.message]),
    ...(isUnknown && { SkeinUnknown: true }),
    ...(wait && { SkeinWait: { Rule: wait.rule, Reason: wait.reason } }),
    ...(fetch && { SkeinImageFetch: fetch }),
    ...(move === undefined
      ? {}
      : { SkeinVolumeMove: { Message: move.message, NodeID: move.nodeId } }),
    DesiredState: reportedDesiredState(task),
    ...genericJson(task.genericResources),
    ...(task.jobIteration === undefined ? {} : { JobIteration: iterationJson(task.jobIteration) }),
    ...(networks.length === 0
      ? {}
      : { NetworksAttachments: networks.map((taskNetwork) => attachmentJson(taskNetwork, store)) }),
  }
}

function notice({ isNotice, isUnknown, fetch }: TaskView): string | undefined {
  if (isNotice !== true) return undefined
  return isUnknown === true ? 'unknown: node is unreachable' : fetch && fetchNotice(fetch)
}

/** Returns the desired state as clients expect it: `complete` instead of `running` for a job. */
export function reportedDesiredState({ desiredState, jobIteration }: Task): TaskState {
  return jobIteration !== undefined && desiredState === 'running' ? 'complete' : desiredState
}

/**
 * Formats a task's status. Notices go in `Err`, because it is the only text that the docker CLI
 * shows for a running task.
 */
function statusJson(task: Task, store: StoreView, messages: readonly (string | undefined)[]) {
  const { status } = task
  const errors = messages.filter((text) => text !== undefined)
  const hostPorts = task.ports
    .filter((port) => port.publishMode === 'host')
    .map((port) => withNodeAddresses(port, store.get('nodes', task.nodeId)))
  return {
    Timestamp: status.timestamp,
    State: status.state,
    Message: status.message,
    Err: errors.length === 0 ? undefined : withHostnames(store, errors.join('; ')),
    ...(status.container === undefined
      ? {}
      : {
          ContainerStatus: {
            ContainerID: status.container.id,
            PID: status.container.pid,
            ExitCode: status.container.exitCode ?? 0,
          },
        }),
    PortStatus: { ...(hostPorts.length > 0 && { Ports: hostPorts.map(portJson) }) },
  }
}

/** Replaces the addresses and subnets that a port asks for with the node's matching addresses. */
function withNodeAddresses(port: AllocatedPort, node: Node | undefined): AllocatedPort {
  if (port.addresses === undefined || node === undefined) return port
  return { ...port, addresses: addressesOnNode(port, node) }
}

/** A network to which a task is attached. */
interface TaskNetwork {
  readonly id: string
  readonly isIngress?: boolean
  readonly name: string
  readonly labels: Readonly<Record<string, string>>
  readonly driver: string
  /** The IPv4 address (`10.0.1.5/24`), followed by the IPv6 address, if any. */
  readonly addresses: readonly string[]
}

/**
 * Returns the task's networks and its addresses on them. The task has the same address on every
 * network unless the attachment has its own, plus an IPv6 address on dual-stack networks.
 */
export function taskNetworks(task: Task, store: StoreView): TaskNetwork[] {
  const { address } = task
  if (address === undefined) return []
  const ipv6 = hasIpv6(store, task) ? ipv6WithPrefix(address, undefined, store) : []
  const attached = (task.networks ?? []).flatMap((attachment): TaskNetwork[] => {
    const network = store.get('networks', attachment.networkId)
    if (network === undefined) return []
    const attachmentAddress = attachment.address
    const cidr =
      attachmentAddress === undefined ? `${address}/32` : withPrefix(attachmentAddress, network)
    const { Name: name, Labels: labels = {} } = network.spec
    const addresses = isIpv6Network(network) ? [cidr, ...ipv6] : [cidr]
    return [{ id: network.id, name, labels, driver: driverOf(network), addresses }]
  })
  const published = task.ports.some((port) => port.publishMode === 'ingress')
  if (attached.length > 0 && !published) return attached
  return [...attached, { ...ingressNetwork(store), addresses: [`${address}/32`, ...ipv6] }]
}

function ingressNetwork(store: StoreView): Omit<TaskNetwork, 'addresses'> {
  const ingress = customIngress(store)
  const { Name: name, Labels: labels = {} } = ingress?.spec ?? { Name: INGRESS_NETWORK }
  const id = ingress?.id ?? store.cluster()?.id ?? ''
  return { id, name, labels, driver: 'overlay', isIngress: true }
}

/** Formats a network's settings. Like Go's JSON encoding, it omits false values. */
function settingsJson(network: Network) {
  const { Internal: internal, Attachable: attachable } = network.spec
  return {
    DriverConfiguration: { Name: driverOf(network) },
    Internal: internal || undefined,
    Attachable: attachable || undefined,
  }
}

function ipamOptionsJson(network: Network | undefined) {
  const Driver = { Name: 'default' }
  if (network?.subnet === undefined) return { Driver }
  return { Driver, Configs: [{ Subnet: network.subnet, Gateway: network.gateway }] }
}

/** Formats an attachment, including the network object, as SwarmKit does. */
function attachmentJson(taskNetwork: TaskNetwork, store: StoreView) {
  const { id, name, labels, driver, isIngress, addresses } = taskNetwork
  const network = store.get('networks', id)
  const meta = network?.meta ?? store.cluster()?.meta
  const IPAMOptions = ipamOptionsJson(network)
  const settings = network === undefined ? { DriverConfiguration: {} } : settingsJson(network)
  const Spec = {
    Name: name,
    Labels: labels,
    ...settings,
    Ingress: isIngress,
    IPAMOptions,
    Scope: 'swarm',
  }
  const Network = {
    ID: id,
    Version: { Index: meta?.createdVersion },
    CreatedAt: meta?.createdAt,
    UpdatedAt: meta?.updatedAt,
    Spec,
    DriverState: { Name: driver },
    IPAMOptions,
  }
  return { Network, Addresses: addresses }
}
