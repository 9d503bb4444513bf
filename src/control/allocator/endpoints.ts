/**
 * Allocates a service's endpoint: its published ports, the networks of its tasks, and its virtual
 * address on each overlay network. Allocation runs once per spec version and preserves existing
 * allocations where possible. The behaviour follows SwarmKit's `manager/allocator/network.go`.
 */
import type { NetworkAttachment, VirtualAddress } from '../../store/tables/networks.ts'
import type { Service } from '../../store/tables/services.ts'
import { resolveAttachments, freeAddressOn, isOverlay } from './networks.ts'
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
  const networks = resolveAttachments(plan, service.spec)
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
