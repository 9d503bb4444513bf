/**
 * Pure functions that map a virtual server to kernel state: an IPVS firewall-mark service in its
 * address family, and the packets that get the mark. See decision 0006.
 *
 * - The mark of a virtual address is the address as a number. Marks of published ports lie in
 *   254.0.0.0/8, which no network uses. IPv6 has separate marks: a virtual address uses the
 *   corresponding IPv4 address with its top bit flipped, and published ports use 252.0.0.0/8.
 * - A port that is published on several addresses of one family has one mark and one service.
 * - A firewall-mark service accepts every port of an address, and destinations with port 0 preserve
 *   the original destination port.
 * - A published port with no backend that accepts new connections gets no mark. Its packets go to
 *   the userspace balancer or to a closed port, and are refused with a reset. IPVS would instead
 *   send `port unreachable`. A client on this host misses that error while it still holds its
 *   socket, and retries after a second. Existing connections need no mark. A virtual address always
 *   keeps its mark, because otherwise the node's own sockets would answer on that address. If it
 *   has no backend, an nft rule resets its TCP clients. The kernel limits ICMP errors to one a
 *   second, and an open connection ignores them.
 * - A destination with weight 0 keeps its connections and gets no new ones. UDP flows never end, so
 *   on a published UDP port a draining backend is omitted, which moves its flows to another
 *   backend. It is kept if there is no other backend.
 */
import { isIPv4, isIPv6 } from 'node:net'
import { SwarmError } from '../../base/errors.ts'
import { AF_INET6, addressBytes, familyOf } from '../netlink/rtnetlink/address.ts'
import { WEIGHT_MAX } from '../netlink/generic/ipvs.ts'
import type { DestinationOptions, ServiceOptions } from '../netlink/generic/ipvs.ts'
import { PROTOCOL_NUMBER } from '../netlink/generic/ipvs-layout.ts'
import { ANY_ADDRESS, type Backend, type Scheduler, type VirtualServer } from '../interfaces.ts'
import { schedulerFor } from './schedulers.ts'
import { tableService, type TableDestination, type TableService } from './table.ts'

/** The first mark for published ports in each family. */
const PUBLISHED_MARK_BASE = { ipv4: 0xfe00_0000, ipv6: 0xfc00_0000 } as const
const PUBLISHED_MARK_COUNT = 0x100_0000
/** The bit that distinguishes an IPv6 address's mark from that of its IPv4 counterpart. */
const IPV6_MARK_BIT = 0x8000_0000
const PORT_MAX = 65_535
const IPV4_BYTES = 4
const DEFAULT_SCHEDULER: Scheduler = 'wrr'

/** A mark and the packets that get it. */
export interface PacketMark {
  readonly mark: number
  readonly packets:
    | {
        readonly type: 'address'
        readonly address: string
        /** Set if the address has no backend, not even a draining one. */
        readonly isClosed?: true
      }
    | {
        readonly type: 'port'
        readonly family: ServerFamily
        readonly protocol: keyof typeof PROTOCOL_NUMBER
        readonly port: number
        /** Absent for all of this node's addresses. */
        readonly addresses?: readonly string[]
      }
}

/** The kernel state for one virtual server. */
export interface IpvsConfig {
  readonly server: VirtualServer
  readonly mark: number
  readonly service: TableService
  readonly marks: readonly PacketMark[]
}

/** The family that a server listens in. Its backends must be in the same family. */
type ServerFamily = 'ipv4' | 'ipv6'

/**
 * Builds the kernel state for a server. `missing` lists the schedulers that the kernel lacks.
 * @throws INVALID_ARGUMENT
 */
export function buildPlacement(
  server: VirtualServer,
  missing: readonly Scheduler[] = [],
): IpvsConfig {
  for (const backend of server.backends) checkBackend(server, backend)
  const mark = computeMark(server)
  const key = { type: 'mark', mark, family: serverFamily(server) } as const
  const scheduler = server.scheduler ?? DEFAULT_SCHEDULER
  const balancing = serviceOptions(schedulerFor(scheduler, missing) ?? scheduler)
  const backends = kernelBackends(server)
  const service = tableService(key, balancing, buildDestinations(backends))
  const isServing = server.protocol === 'any' || backends.some(({ weight }) => weight > 0)
  return {
    server,
    mark,
    service,
    marks: isServing ? [{ mark, packets: markedPackets(server) }] : [],
  }
}

/** Returns the firewall mark of a server. */
export function computeMark(server: VirtualServer): number {
  const { protocol, address, port } = server
  const family = serverFamily(server)
  if (protocol !== 'any') {
    return PUBLISHED_MARK_BASE[family] + PROTOCOL_NUMBER[protocol] * 0x1_0000 + port
  }
  return family === 'ipv4' ? addressNumber(address) : flipMarkFamily(addressNumber(address))
}

/** Whether a mark belongs to a published port. */
export function isPublishedMark(mark: number): boolean {
  return Object.values(PUBLISHED_MARK_BASE).some(
    (base) => mark >= base && mark < base + PUBLISHED_MARK_COUNT,
  )
}

/** Converts an IPv4 address, or the one embedded in an IPv6 address, to a number. */
function addressNumber(address: string): number {
  const last = addressBytes(address).slice(-IPV4_BYTES)
  return last.reduce((number, byte) => number * 256 + byte, 0)
}

/** Converts between the marks of an IPv4 address and its IPv6 counterpart, in either direction. */
export function flipMarkFamily(mark: number): number {
  return (mark ^ IPV6_MARK_BIT) >>> 0
}

/** Whether two servers result in the same kernel state. */
export function samePlacement(a: VirtualServer, b: VirtualServer): boolean {
  return (
    a.protocol === b.protocol &&
    a.address === b.address &&
    a.port === b.port &&
    a.scheduler === b.scheduler &&
    a.backends.length === b.backends.length &&
    a.backends.every((backend, index) => sameBackend(backend, b.backends[index]))
  )
}

/**
 * Returns a placement that also serves the address of `other`, or undefined unless the two servers
 * differ only in their address.
 */
export function withAddressOf(placement: IpvsConfig, other: VirtualServer): IpvsConfig | undefined {
  const { server } = placement
  if (!isBound(server) || !isBound(other) || server.address === other.address) return undefined
  if (!samePlacement(server, { ...other, address: server.address })) return undefined
  const marks = placement.marks.map(({ mark, packets }) => {
    if (packets.type !== 'port') return { mark, packets }
    return {
      mark,
      packets: { ...packets, addresses: [...(packets.addresses ?? []), other.address] },
    }
  })
  return { ...placement, marks }
}

function checkBackend(server: VirtualServer, backend: Backend): void {
  const { id, protocol } = server
  const { taskId, address, port, weight } = backend
  const reject = (detail: string): never => {
    throw new SwarmError('INVALID_ARGUMENT', `virtual server ${id}: task ${taskId}: ${detail}`)
  }
  const family = serverFamily(server)
  const matchesFamily = family === 'ipv6' ? isIPv6(address) : isIPv4(address)
  if (!matchesFamily) reject(`address "${address}" is not ${family}`)
  const portMin = protocol === 'any' ? 0 : 1
  if (!Number.isInteger(port) || port < portMin || port > PORT_MAX) reject(`invalid port ${port}`)
  if (!Number.isInteger(weight) || weight < 0) reject(`invalid weight ${weight}`)
}

function sameBackend(a: Backend, b: Backend | undefined): boolean {
  return a.address === b?.address && a.port === b.port && a.weight === b.weight && a.lost === b.lost
}

/** `mh` hashes only the client address, so a client gets the same backend on every node. */
function serviceOptions(scheduler: Scheduler): ServiceOptions {
  return {
    scheduler,
    onePacket: false,
    schedulerFallback: scheduler === 'mh' || scheduler === 'sh',
    schedulerPort: false,
  }
}

function kernelBackends({ protocol, backends }: VirtualServer): readonly Backend[] {
  if (protocol !== 'udp' || !backends.some((backend) => backend.weight > 0)) return backends
  return backends.filter((backend) => backend.weight > 0)
}

function buildDestinations(backends: readonly Backend[]): TableDestination[] {
  // Two tasks can share an address when it is reused. The one that is serving wins.
  const byWeight = backends.toSorted((a, b) => a.weight - b.weight)
  let options = masqueradeOptions(0)
  return byWeight.map((backend) => {
    // Most weights are equal, so sharing the options object saves memory in a large table.
    if (options.weight !== Math.min(backend.weight, WEIGHT_MAX))
      options = masqueradeOptions(backend.weight)
    return { key: { address: backend.address, port: backend.port }, options }
  })
}

function masqueradeOptions(weight: number): DestinationOptions {
  return {
    forwarding: 'masquerade',
    weight: Math.min(weight, WEIGHT_MAX),
    upperThreshold: 0,
    lowerThreshold: 0,
  }
}

function markedPackets(server: VirtualServer): PacketMark['packets'] {
  const { protocol, address, port, backends } = server
  if (protocol === 'any')
    return { type: 'address', address, ...(backends.length === 0 && { isClosed: true }) }
  const packets = { type: 'port', family: serverFamily(server), protocol, port } as const
  return isBound(server) ? { ...packets, addresses: [address] } : packets
}

/** Whether a server is a published port on one address. */
function isBound(server: VirtualServer): boolean {
  return server.protocol !== 'any' && server.address !== ANY_ADDRESS[serverFamily(server)]
}

function serverFamily({ address }: VirtualServer): ServerFamily {
  return familyOf(address) === AF_INET6 ? 'ipv6' : 'ipv4'
}
