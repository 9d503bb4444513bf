/**
 * The elements of the plane's nftables sets and maps, derived from the wanted plane, in both
 * families. Pure.
 */
import { createHash } from 'node:crypto'
import { isIPv6 } from 'node:net'
import type { TouchedElement } from '../nft/mirrored-table.ts'
import type { SetElement, SetType } from '../nft/set-element.ts'
import { ipv6Of } from '../../store/ipv6.ts'
import { ipv4Text, mergedRanges } from '../../base/ipv4.ts'
import { ENCRYPTED, encryptedMark } from './desired-plane.ts'
import type { PlaneNetwork, PlaneTask, WantedPlane } from './desired-plane.ts'

/** A family that the plane speaks. */
export type PlaneFamily = 'ipv4' | 'ipv6'

/** All sets and maps, as the rules name them. */
export const PLANE_SETS = {
  /** Ranges of virtual addresses. */
  virtual: { key: ['address'], isInterval: true },
  /** All ranges that are the cluster's own. */
  inside: { key: ['address'], isInterval: true },
  /** This node's subnet. */
  subnet: { key: ['address'], isInterval: true },
  /** Where this node's resolver answers. */
  gateways: { key: ['address'] },
  /** Who may send on the bridge. */
  sources: { key: ['address', 'ether_addr'] },
  /** Task → profile. */
  profiles: { key: ['address'], data: 'mark' },
  /** Profile and the addresses that it reaches. */
  members: { key: ['mark', 'address'] },
  /** Tasks on encrypted networks, on all nodes. */
  encrypted: { key: ['address'] },
  /** Tasks that reach nothing outside. */
  insiders: { key: ['address'] },
  /** Each task twice: who reaches itself through a balancer must be masqueraded. */
  selves: { key: ['address', 'address'] },
  /** MAC of a peer node → its mark. */
  peers: { key: ['ether_addr'], data: 'mark' },
  /** Marks that lead back to a peer, in clear text or encrypted. */
  returns: { key: ['mark'] },
  /** Addresses of peer nodes: what they ask through this node is masqueraded. */
  nodes: { key: ['address'] },
  /** The UDP port of the tunnel. */
  tunnel_port: { key: ['inet_service'] },
} as const satisfies Readonly<Record<string, SetType>>

/** The name of a set or map. */
export type SetName = keyof typeof PLANE_SETS

/** Sets that grow with the tasks of all nodes. */
type LargeSet = 'members' | 'encrypted'

/** Sets as large as this node's tasks or the nodes. */
type SmallSet = Exclude<SetName, LargeSet>

/** All elements that the small sets of a family should have. */
type PlaneElements = Readonly<Record<SmallSet, readonly SetElement[]>>

/** The elements of the wanted plane, but for its large sets. */
export function planeElements(wanted: WantedPlane, family: PlaneFamily): PlaneElements {
  const { tasks } = wanted
  const address = addressIn(wanted, family)
  const ranges = (texts: readonly string[]): SetElement[] =>
    mergedRanges(texts).map(({ first, last }) => ({
      key: [`${address(ipv4Text(first))}-${address(ipv4Text(last))}`],
    }))
  const profiles = profilesOf(tasks)
  return {
    virtual: ranges(wanted.virtualRanges),
    inside: ranges(wanted.insideRanges),
    subnet: ranges([wanted.subnet]),
    gateways: [{ key: [address(wanted.gateway)] }],
    sources: tasks.map((task) => ({ key: [address(task.address), task.macAddress] })),
    profiles: tasks.flatMap((task) => {
      const profile = profiles.get(profileKey(task))
      return profile === undefined ? [] : [{ key: [address(task.address)], data: String(profile) }]
    }),
    insiders: tasks
      .filter((task) => !task.outside)
      .map((task) => ({ key: [address(task.address)] })),
    selves: tasks.map((task) => ({ key: [address(task.address), address(task.address)] })),
    peers: wanted.peers.map((peer) => ({ key: [peer.macAddress], data: String(peer.mark) })),
    returns: wanted.peers
      .flatMap((peer) => [peer.mark, encryptedMark(peer)])
      .map((mark) => ({ key: [String(mark)] })),
    nodes: peerAddresses(wanted, family).map((one) => ({ key: [one] })),
    tunnel_port: [{ key: [String(wanted.vxlan.port)] }],
  }
}

/** Addresses of other nodes in the family, each once: two hosts may have the same private one. */
function peerAddresses({ peers }: WantedPlane, family: PlaneFamily): readonly string[] {
  const all = peers.flatMap(({ addresses }) => addresses)
  return [...new Set(all)].filter((one) => isIPv6(one) === (family === 'ipv6'))
}

/** Networks of a task as one text; equal ones share a profile. */
function profileKey(task: PlaneTask): string {
  return task.networkIds.join(' ')
}

/**
 * A number for each combination of networks on this node. It derives from the networks, so that a
 * daemon that starts again finds its own; when two meet, the next is free.
 */
function profilesOf(tasks: readonly PlaneTask[]): ReadonlyMap<string, number> {
  const keys = new Set(tasks.filter((task) => task.networkIds.length > 0).map(profileKey))
  const numbers = new Map<string, number>()
  const taken = new Set<number>([0])
  for (const key of [...keys].toSorted()) {
    let number = createHash('sha256').update(key).digest().readUInt32BE(0)
    while (taken.has(number)) number = (number + 1) % 2 ** 32
    taken.add(number)
    numbers.set(key, number)
  }
  return numbers
}

/** The addresses that a profile reaches. */
interface Reach {
  readonly profile: string
  readonly networks: readonly PlaneNetwork[]
}

function reachesOf({ tasks, networks }: WantedPlane, family: PlaneFamily): Reach[] {
  const byId = new Map(networks.map((network) => [network.id, network]))
  const byKey = new Map(tasks.map((task) => [profileKey(task), task.networkIds]))
  return [...profilesOf(tasks)].map(([key, profile]) => ({
    profile: String(profile),
    networks: (byKey.get(key) ?? []).flatMap((id) => {
      const network = byId.get(id)
      return network === undefined || (family === 'ipv6' && !network.hasIpv6) ? [] : [network]
    }),
  }))
}

/** What the set `members` depends on besides the members: equal texts, equal dependence. */
export function reachText(wanted: WantedPlane, family: PlaneFamily): string {
  const reaches = reachesOf(wanted, family)
  return reaches
    .map(({ profile, networks }) => [profile, ...networks.map(({ id }) => id)].join(' '))
    .join('\n')
}

/**
 * The elements of `members`.
 *
 * @yields each once
 */
export function* memberElements(wanted: WantedPlane, family: PlaneFamily): Generator<SetElement> {
  const address = addressIn(wanted, family)
  for (const { profile, networks } of reachesOf(wanted, family)) {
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
 * The elements of `encrypted`.
 *
 * @yields each once
 */
export function* encryptedElements(
  wanted: WantedPlane,
  family: PlaneFamily,
): Generator<SetElement> {
  const address = addressIn(wanted, family)
  for (const member of wanted.encrypted) yield { key: [address(member)] }
}

/** Elements of the large sets that `touched` addresses have, or have no longer. */
export function touchedElements(
  wanted: WantedPlane,
  family: PlaneFamily,
  touched: ReadonlyMap<string, ReadonlySet<string>>,
): TouchedElement<LargeSet>[] {
  const address = addressIn(wanted, family)
  const encrypted = [...(touched.get(ENCRYPTED) ?? [])].map((member) => ({
    set: 'encrypted' as const,
    element: { key: [address(member)] },
    isWanted: wanted.encrypted.has(member),
  }))
  const members = reachesOf(wanted, family).flatMap(({ profile, networks }) => {
    const addresses = new Set(networks.flatMap(({ id }) => [...(touched.get(id) ?? [])]))
    return [...addresses].map((member) => ({
      set: 'members' as const,
      element: { key: [profile, address(member)] },
      isWanted: networks.some(({ members: all }) => all.has(member)),
    }))
  })
  return [...encrypted, ...members]
}

/** How an address of the plane is written in a family. */
function addressIn({ ipv6Prefix }: WantedPlane, family: PlaneFamily): (ipv4: string) => string {
  if (family === 'ipv4' || ipv6Prefix === undefined) return (ipv4) => ipv4
  return (ipv4) => ipv6Of(ipv6Prefix, ipv4)
}
