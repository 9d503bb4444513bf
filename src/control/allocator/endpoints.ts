/**
 * Allocates a service's endpoint: its published ports, the networks of its tasks, and its virtual
 * address on each overlay network. Allocation runs once per spec version and preserves existing
 * allocations where possible. The behaviour follows SwarmKit's `manager/allocator/network.go`.
 */
import { ipv4Range, isInRange, parseIpv4 } from '../../base/ipv4.ts'
import { ADDRESS_OPTIONS, attachmentsOf } from '../../store/specs/single-host.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Network, NetworkAttachment, VirtualAddress } from '../../store/tables/networks.ts'
import { isSubnetBridge } from '../../store/tables/networks.ts'
import type { Service } from '../../store/tables/services.ts'
import { resolveAttachments, freeAddressOn, isOverlay, assignsTaskAddresses } from './networks.ts'
import { isGlobal, isJob, jobSize, replicasOf } from '../model/service-mode.ts'
import { sizeProblem, estimateBytes } from '../model/entry-size.ts'
import type { Plan } from '../plan/plan.ts'
import { allocatePorts } from './published-ports.ts'

/** Whether the endpoint was allocated for the current spec. */
export function isAllocated(service: Service): boolean {
  return service.endpoint?.allocatedFor === service.specVersion
}

/** Allocates the endpoint of `service` if its spec has changed. Returns the reason on failure. */
export function allocateEndpoint(plan: Plan, service: Service): string | undefined {
  if (isAllocated(service)) return undefined
  const ports = allocatePorts(plan, service)
  if (typeof ports === 'string') return ports
  const attachments = resolveAttachments(plan, service.spec)
  if (typeof attachments === 'string') return attachments
  const networks = withLastingAddresses(plan, service, attachments)
  if (typeof networks === 'string') return networks
  const virtualAddresses = allocateAddresses(plan, service, networks)
  if (typeof virtualAddresses === 'string') return virtualAddresses
  const endpoint = {
    ports,
    allocatedFor: service.specVersion,
    ...(virtualAddresses.length === 0 ? {} : { virtualAddresses }),
    ...(networks.length === 0 ? {} : { networks }),
  }
  const allocated = { ...service, endpoint }
  if (plan.maybePut('services', allocated)) return undefined
  return sizeProblem(estimateBytes(allocated)) ?? 'waiting for the allocator'
}

/** Whether the service never runs two tasks at a time, so that all can have the same address. */
export function neverOverlaps(spec: ServiceSpec): boolean {
  const orders = [spec.UpdateConfig?.Order, spec.RollbackConfig?.Order]
  if (isGlobal(spec) || orders.includes('start-first')) return false
  return (isJob(spec) ? jobSize(spec).completions : replicasOf(spec)) <= 1
}

/** Returns the attachments with {@link lastingAddress}, or the reason as a string on failure. */
function withLastingAddresses(
  plan: Plan,
  service: Service,
  attachments: readonly NetworkAttachment[],
): readonly NetworkAttachment[] | string {
  const complete: NetworkAttachment[] = []
  for (const attachment of attachments) {
    const { networkId, address: fixed } = attachment
    const network = plan.get('networks', networkId)
    const subject = `network ${network?.spec.Name ?? networkId}`
    if (fixed !== undefined && !isTaskAddress(network, fixed))
      return `${subject}: ${fixed} is not in a subnet from which it gives tasks addresses`
    if (
      fixed !== undefined ||
      !network ||
      !isSubnetBridge(network) ||
      !neverOverlaps(service.spec)
    ) {
      complete.push(attachment)
      continue
    }
    const address = lastingAddress(plan, service, network)
    if (address === undefined) return `${subject}: no free address`
    complete.push({ ...attachment, address })
  }
  return complete
}

function isTaskAddress(network: Network | undefined, address: string): boolean {
  if (network?.subnet === undefined || !assignsTaskAddresses(network)) return false
  return isInRange(parseIpv4(address), ipv4Range(network.subnet))
}

/**
 * A bridge has no virtual addresses, so a service keeps the address of its tasks instead. It gives
 * up one that was fixed, which another service may be about to get.
 */
function lastingAddress(plan: Plan, service: Service, network: Network): string | undefined {
  const { address } =
    service.endpoint?.networks?.find(({ networkId }) => networkId === network.id) ?? {}
  const wasFixed = attachmentsOf(service.previousSpec ?? service.spec).some(
    ({ DriverOpts }) => DriverOpts?.[ADDRESS_OPTIONS.ipv4] === address,
  )
  return address === undefined || wasFixed ? freeAddressOn(plan, network) : address
}

/** Allocates one virtual address per overlay network. Returns the reason as a string on failure. */
function allocateAddresses(
  plan: Plan,
  service: Service,
  networks: readonly NetworkAttachment[],
): readonly VirtualAddress[] | string {
  if (service.spec.EndpointSpec?.Mode === 'dnsrr') return []
  const addresses: VirtualAddress[] = []
  for (const { networkId } of networks) {
    const network = plan.get('networks', networkId)
    if (network === undefined || !isOverlay(network)) continue
    if (network.subnet === undefined) return `network ${network.spec.Name}: no free address range`
    const held = service.endpoint?.virtualAddresses?.find((entry) => entry.networkId === networkId)
    const address = held?.address ?? freeAddressOn(plan, network)
    if (address === undefined) return `network ${network.spec.Name}: no free address`
    addresses.push({ networkId, address })
  }
  return addresses
}
