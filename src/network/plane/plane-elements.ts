/**
 * Derives the elements of the data plane's nftables sets and maps from the desired state, for both
 * address families. This module is pure.
 */
import { createHash } from 'node:crypto'
import { isIPv6 } from 'node:net'
import type { ElementUpdate } from '../nft/mirrored-table.ts'
import type { SetElement, SetType } from '../nft/set-element.ts'
import { toIpv6Address } from '../../store/ipv6.ts'
import { formatIpv4, mergedRanges } from '../../base/ipv4.ts'
import { ENCRYPTED_NETWORK_ID, encryptedMark } from './desired-plane.ts'
import type { DataPlaneNetwork, DataPlaneTask, DesiredDataPlane } from './desired-plane.ts'

export type IpFamily = 'ipv4' | 'ipv6'

/** All sets and maps, under the names that the rules use. */
export const DATA_PLANE_SETS = {
  /** Ranges of virtual addresses. */
  virtual: { key: ['address'], isInterval: true },
  /** All of the cluster's ranges. */
  inside: { key: ['address'], isInterval: true },
  /** This node's subnet. */
  subnet: { key: ['address'], isInterval: true },
  /** The addresses that this node's resolver listens on. */
  gateways: { key: ['address'] },
  /** The IP and MAC address pairs that may send on the bridge. */
  sources: { key: ['address', 'ether_addr'] },
  /** Maps a task's address to its profile, the number that represents its set of networks. */
  profiles: { key: ['address'], data: 'mark' },
  /** Pairs of a profile and an address that it can reach. */
  members: { key: ['mark', 'address'] },
  /** Tasks on encrypted networks, on all nodes. */
  encrypted: { key: ['address'] },
  /** Tasks that have no external access. */
  insiders: { key: ['address'] },
  /** Each task paired with itself. A task that reaches itself through a balancer is masqueraded. */
  selves: { key: ['address', 'address'] },
  /** Maps a peer's MAC address to its mark. */
  peers: { key: ['ether_addr'], data: 'mark' },
  /** Marks that route back to a peer, over the plain or the encrypted path. */
  returns: { key: ['mark'] },
  /** Addresses of peer nodes. Requests that peers send through this node are masqueraded. */
  nodes: { key: ['address'] },
  /** The UDP port of the tunnel. */
  tunnel_port: { key: ['inet_service'] },
} as const satisfies Readonly<Record<string, SetType>>

export type SetName = keyof typeof DATA_PLANE_SETS

/** Sets that grow with the number of tasks in the cluster. */
type LargeSet = 'members' | 'encrypted'

/** Sets that only grow with the number of nodes or local tasks. */
type SmallSet = Exclude<SetName, LargeSet>

/** The desired elements of the small sets in one family. */
type SmallSetElements = Readonly<Record<SmallSet, readonly SetElement[]>>

/** Returns the desired elements of all sets except the large ones. */
export function smallSetElements(desired: DesiredDataPlane, family: IpFamily): SmallSetElements {
  const { tasks } = desired
  const address = addressConverter(desired, family)
  const ranges = (prefixes: readonly string[]): SetElement[] =>
    mergedRanges(prefixes).map(({ first, last }) => ({
      key: [`${address(formatIpv4(first))}-${address(formatIpv4(last))}`],
    }))
  const profiles = assignProfiles(tasks)
  return {
    virtual: ranges(desired.virtualRanges),
    inside: ranges(desired.insideRanges),
    subnet: ranges([desired.subnet]),
    gateways: [{ key: [address(desired.gateway)] }],
    sources: tasks.map((task) => ({ key: [address(task.address), task.macAddress] })),
    profiles: tasks.flatMap((task) => {
      const profile = profiles.get(profileKey(task))
      return profile === undefined ? [] : [{ key: [address(task.address)], data: String(profile) }]
    }),
    insiders: tasks
      .filter((task) => !task.outside)
      .map((task) => ({ key: [address(task.address)] })),
    selves: tasks.map((task) => ({ key: [address(task.address), address(task.address)] })),
    peers: desired.peers.map((peer) => ({ key: [peer.macAddress], data: String(peer.mark) })),
    returns: desired.peers
      .flatMap((peer) => [peer.mark, encryptedMark(peer)])
      .map((mark) => ({ key: [String(mark)] })),
    nodes: peerAddresses(desired, family).map((entry) => ({ key: [entry] })),
    tunnel_port: [{ key: [String(desired.vxlan.port)] }],
  }
}

/**
 * Returns the peers' addresses in one family, deduplicated because two hosts may have the same
 * private address.
 */
function peerAddresses({ peers }: DesiredDataPlane, family: IpFamily): readonly string[] {
  const all = peers.flatMap(({ addresses }) => addresses)
  return [...new Set(all)].filter((entry) => isIPv6(entry) === (family === 'ipv6'))
}

/** Returns a key for a task's set of networks. Tasks with equal keys share a profile. */
function profileKey(task: DataPlaneTask): string {
  return task.networkIds.join(' ')
}

/**
 * Assigns a number to each combination of networks on this node. The number is a hash of the
 * network IDs, so it is stable across daemon restarts. On a collision the next free number is used.
 */
function assignProfiles(tasks: readonly DataPlaneTask[]): ReadonlyMap<string, number> {
  const keys = new Set(tasks.filter((task) => task.networkIds.length > 0).map(profileKey))
  const numbers = new Map<string, number>()
  const used = new Set<number>([0])
  for (const key of [...keys].toSorted()) {
    let number = createHash('sha256').update(key).digest().readUInt32BE(0)
    while (used.has(number)) number = (number + 1) % 2 ** 32
    used.add(number)
    numbers.set(key, number)
  }
  return numbers
}

/** The networks that a profile can reach. */
interface ProfileAccess {
  readonly profile: string
  readonly networks: readonly DataPlaneNetwork[]
}

function listProfileAccess(
  { tasks, networks }: DesiredDataPlane,
  family: IpFamily,
): ProfileAccess[] {
  const byId = new Map(networks.map((network) => [network.id, network]))
  const byKey = new Map(tasks.map((task) => [profileKey(task), task.networkIds]))
  return [...assignProfiles(tasks)].map(([key, profile]) => ({
    profile: String(profile),
    networks: (byKey.get(key) ?? []).flatMap((id) => {
      const network = byId.get(id)
      return network === undefined || (family === 'ipv6' && !network.hasIpv6) ? [] : [network]
    }),
  }))
}

/**
 * Returns a key for everything that the `members` set depends on, other than the members
 * themselves.
 */
export function accessKey(desired: DesiredDataPlane, family: IpFamily): string {
  const profiles = listProfileAccess(desired, family)
  return profiles
    .map(({ profile, networks }) => [profile, ...networks.map(({ id }) => id)].join(' '))
    .join('\n')
}

/**
 * Generates the elements of `members`.
 *
 * @yields each element once
 */
export function* memberElements(
  desired: DesiredDataPlane,
  family: IpFamily,
): Generator<SetElement> {
  const address = addressConverter(desired, family)
  for (const { profile, networks } of listProfileAccess(desired, family)) {
    const [first, ...others] = networks
    const seen = others.length === 0 ? undefined : new Set<string>()
    for (const network of first === undefined ? [] : [first, ...others]) {
      for (const member of network.members) {
        if (seen?.has(member) === true) continue
        seen?.add(member)
        yield { key: [profile, address(member)] }
      }
    }
  }
}

/**
 * Generates the elements of `encrypted`.
 *
 * @yields each element once
 */
export function* encryptedElements(
  desired: DesiredDataPlane,
  family: IpFamily,
): Generator<SetElement> {
  const address = addressConverter(desired, family)
  for (const member of desired.encrypted) yield { key: [address(member)] }
}

/** Returns the elements of the large sets to add or remove for the `changed` addresses. */
export function largeSetUpdates(
  desired: DesiredDataPlane,
  family: IpFamily,
  changed: ReadonlyMap<string, ReadonlySet<string>>,
): ElementUpdate<LargeSet>[] {
  const address = addressConverter(desired, family)
  const encrypted = [...(changed.get(ENCRYPTED_NETWORK_ID) ?? [])].map((member) => ({
    set: 'encrypted' as const,
    element: { key: [address(member)] },
    isDesired: desired.encrypted.has(member),
  }))
  const members = listProfileAccess(desired, family).flatMap(({ profile, networks }) => {
    const addresses = new Set(networks.flatMap(({ id }) => [...(changed.get(id) ?? [])]))
    return [...addresses].map((member) => ({
      set: 'members' as const,
      element: { key: [profile, address(member)] },
      isDesired: networks.some(({ members: all }) => all.has(member)),
    }))
  })
  return [...encrypted, ...members]
}

/** Returns a function that converts the data plane's IPv4 addresses to the given family. */
function addressConverter(
  { ipv6Prefix }: DesiredDataPlane,
  family: IpFamily,
): (ipv4: string) => string {
  if (family === 'ipv4' || ipv6Prefix === undefined) return (ipv4) => ipv4
  return (ipv4) => toIpv6Address(ipv6Prefix, ipv4)
}
