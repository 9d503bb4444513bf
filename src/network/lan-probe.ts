/**
 * Finds out whether any host on a LAN answers ARP or neighbour discovery, which firewalls do not
 * block. The kernel does the asking: a host's entry is deleted and then resolved again.
 */
import { delay, type Clock } from '../base/clock.ts'
import { blockContains, ipBlock } from '../base/ip-block.ts'
import { dumpIfSupported } from './netlink/optional-dump.ts'
import { decodeLink } from './netlink/rtnetlink/link-reply.ts'
import { getLink } from './netlink/rtnetlink/link.ts'
import { decodeNeighbour, deleteNeighbour, dumpNeighbours } from './netlink/rtnetlink/neighbour.ts'
import { isReachableNeighbour, resolveNeighbour } from './netlink/rtnetlink/neighbour.ts'
import { decodeRoute, dumpRoutes, type Route } from './netlink/rtnetlink/route.ts'
import type { NetlinkSocket } from './netlink/socket.ts'

const MAIN_TABLE = 254
const HOSTS_MAX = 8
const POLL_MS = 50
/** The kernel asks three times, a second apart. */
const TIMEOUT_MS = 2_300

/** Covers both address families: two nodes may link over IPv6 where only IPv4 has a gateway. */
export interface Lan {
  readonly link: number
  readonly subnets: readonly string[]
  readonly gateways: readonly string[]
  /** The hosts on a bridge may be this machine's own guests, which answer without a cable. */
  readonly isBridge: boolean
}

/** Returns the Ethernet network that has the address, if this host is attached to it. */
export async function findLan(socket: NetlinkSocket, address: string): Promise<Lan | undefined> {
  const routes = await mainRoutes(socket)
  const [best] = routes
    .map((route) => ({ ...route, block: ipBlock(route.destination) }))
    .filter(({ block }) => block.prefix > 0 && blockContains(block, ipBlock(address)))
    .toSorted((a, b) => b.block.prefix - a.block.prefix || (a.metric ?? 0) - (b.metric ?? 0))
  if (best?.link === undefined || best.gateway !== undefined) return undefined
  const { link } = best
  const [device] = (await socket.request(getLink(link))).map(decodeLink)
  if (!device?.macAddress) return undefined
  const own = routes.filter((route) => route.link === link)
  const isBridge = device.kind === 'bridge'
  const gateways = own
    .filter((route) => !isBridge || !isIpv6SubnetRoute(route))
    .flatMap(({ gateway }) => gateway ?? [])
  const subnets = own
    .filter(({ gateway, destination }) => gateway === undefined && ipBlock(destination).prefix > 0)
    .map(({ destination }) => destination)
  return { link, subnets, gateways, isBridge }
}

/** A guest of this machine, such as a Thread border router, may have advertised such a route. */
function isIpv6SubnetRoute({ destination }: Route): boolean {
  const { family, prefix } = ipBlock(destination)
  return family === 'ipv6' && prefix > 0
}

async function mainRoutes(socket: NetlinkSocket): Promise<Route[]> {
  const dumps = (['ipv4', 'ipv6'] as const).map((family) =>
    dumpIfSupported(socket, dumpRoutes({ family, table: MAIN_TABLE })),
  )
  const routes = (await Promise.all(dumps)).flat().map(decodeRoute)
  return routes.filter(({ table }) => table === MAIN_TABLE)
}

export function isOnLan({ subnets }: Lan, address: string): boolean {
  return subnets.some((subnet) => blockContains(ipBlock(subnet), ipBlock(address)))
}

/** Returns the gateways and recent neighbours, without any address of the machine at `except`. */
export async function knownHosts(
  socket: NetlinkSocket,
  lan: Lan,
  except: string,
): Promise<readonly string[]> {
  const { link, gateways, isBridge } = lan
  const entries = (await socket.dump(dumpNeighbours(link)))
    .toSorted((a, b) => Number(isReachableNeighbour(b)) - Number(isReachableNeighbour(a)))
    .flatMap((message) => decodeNeighbour(message) ?? [])
    .filter(({ address }) => isOnLan(lan, address))
    .toSorted((a, b) => b.macAddress.length - a.macAddress.length)
  const hosts = new Set([...gateways, ...(isBridge ? [] : entries.map(({ address }) => address))])
  const exceptMac = entries.find(({ address }) => address === except)?.macAddress
  hosts.delete(except)
  for (const { address, macAddress } of entries)
    if (macAddress !== '' && macAddress === exceptMac) hosts.delete(address)
  return [...hosts].slice(0, HOSTS_MAX)
}

/** Static entries are left alone, and do not count. @throws NetlinkError; the signal's reason */
export async function anyHostAnswers(
  { socket, clock }: { readonly socket: NetlinkSocket; readonly clock: Clock },
  { link, hosts }: { readonly link: number; readonly hosts: readonly string[] },
  signal: AbortSignal,
): Promise<boolean> {
  const asked = new Set(hosts)
  for (const entry of (await socket.dump(dumpNeighbours(link))).map(decodeNeighbour))
    if (entry?.isPermanent === true) asked.delete(entry.address)
  if (asked.size === 0) return false
  const targets = [...asked].map((address) => ({ link, address }))
  const requests = targets.flatMap((target) => [deleteNeighbour(target), resolveNeighbour(target)])
  for (const { error } of await socket.batch(requests)) if (error.errno !== 'ENOENT') throw error
  for (let waitedMs = 0; waitedMs < TIMEOUT_MS; waitedMs += POLL_MS) {
    await delay(clock, POLL_MS, signal)
    const answers = (await socket.dump(dumpNeighbours(link))).filter(isReachableNeighbour)
    if (answers.some((message) => asked.has(decodeNeighbour(message)?.address ?? ''))) return true
  }
  return false
}
