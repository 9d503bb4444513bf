/** Derives the elements of the policy's sets, for both address families. This module is pure. */
import { formatIpv4, ipv4Range, mergedRanges } from '../../base/ipv4.ts'
import { decidingRules, enforcedRule } from '../../policy/network/restrictions.ts'
import { isSelected, type Workload } from '../../policy/workload.ts'
import type { AllocatedPort } from '../../store/tables/services.ts'
import type { SetElement } from '../nft/set-element.ts'
import type { DesiredDataPlane } from '../plane/desired-plane.ts'
import type { KernelRule, PolicySet } from './ruleset.ts'

/** The owner of an overlay address: a task, an attached container, or a service's virtual IP. */
export interface Holder {
  readonly address: string
  readonly workload: Workload
  /** Empty for a standalone container. */
  readonly serviceId: string
  readonly isLocal: boolean
  /** Whether this node checks the task's readiness by connecting to it. */
  readonly isProbed: boolean
  readonly ports: readonly Pick<AllocatedPort, 'protocol' | 'targetPort'>[]
}

/** An element without the address that it is about, which differs between the families. */
export type AddressEntry =
  | { readonly set: 'services' | 'replicas'; readonly serviceNumber: number }
  | { readonly set: 'published'; readonly protocol: string; readonly port: number }
  | { readonly set: PolicySet }

/** The part of the data plane that the policy's tables depend on. */
export type Layout = Pick<
  DesiredDataPlane,
  'subnet' | 'gateway' | 'insideRanges' | 'virtualRanges' | 'ipv6Prefix'
>

/** A node keeps the first two addresses of its subnet, for its tunnel and its gateway. */
const NODE_ADDRESSES = 2

/**
 * Returns the entries for an address. While two services hold the address, because a task is slow
 * to stop, it has the permissions of neither.
 */
export function addressEntries(
  rules: readonly KernelRule[],
  holders: readonly Holder[],
  numberOf: (serviceId: string) => number,
): AddressEntry[] {
  const [holder] = holders
  if (holder === undefined) return []
  if (holders.some(({ serviceId }) => serviceId !== holder.serviceId)) {
    const isRestricted = holders.some(({ workload }) => enforcedRule(rules, workload) !== undefined)
    return isRestricted ? [{ set: 'contested' }] : []
  }
  const { workload, isLocal } = holder
  const guarding = decidingRules(rules, workload, 'from')
  const confining = isLocal ? decidingRules(rules, workload, 'to') : []
  const admitting = rules.filter(({ from }) => isSelected(from, workload))
  return [
    ...admitting.map(({ id }) => ({ set: `admitted_${id}` as const })),
    ...guarding.map(({ id }) => ({ set: `guarded_${id}` as const })),
    ...(guarding.length === 0 ? [] : guardedEntries(holder, numberOf(holder.serviceId))),
    ...confining.map(({ id }) => ({ set: `confined_${id}` as const })),
    ...(confining.length === 0 ? [] : [{ set: 'confined' as const }]),
  ]
}

function guardedEntries({ ports, isProbed }: Holder, serviceNumber: number): AddressEntry[] {
  return [
    { set: 'guarded' },
    { set: 'services', serviceNumber },
    { set: 'replicas', serviceNumber },
    ...ports.map(({ protocol, targetPort: port }) => ({
      set: 'published' as const,
      protocol,
      port,
    })),
    ...(isProbed ? [{ set: 'probed' as const }] : []),
  ]
}

export function toElement(entry: AddressEntry, address: string): SetElement {
  if ('port' in entry) return { key: [address, entry.protocol, String(entry.port)] }
  if (!('serviceNumber' in entry)) return { key: [address] }
  const number = String(entry.serviceNumber)
  return entry.set === 'services' ? { key: [address], data: number } : { key: [number, address] }
}

/** `inFamily` converts an IPv4 address to the table's family. */
export function layoutElements(
  { subnet, gateway, insideRanges, virtualRanges }: Layout,
  inFamily: (address: string) => string,
): Readonly<Record<'workloads' | 'subnet' | 'gateway', readonly SetElement[]>> {
  const interval = (first: number, last: number): SetElement => ({
    key: [`${inFamily(formatIpv4(first))}-${inFamily(formatIpv4(last))}`],
  })
  const tail = (cidr: string, skipped: number): SetElement => {
    const { base, size } = ipv4Range(cidr)
    return interval(base + skipped, base + size - 1)
  }
  const virtual = new Set(virtualRanges)
  return {
    workloads: [
      ...insideRanges.flatMap((cidr) => (virtual.has(cidr) ? [] : [tail(cidr, NODE_ADDRESSES)])),
      ...mergedRanges(virtualRanges).map(({ first, last }) => interval(first, last)),
    ],
    subnet: [tail(subnet, 0)],
    gateway: [{ key: [inFamily(gateway)] }],
  }
}
