/**
 * Finds out whether any host on a LAN answers ARP or neighbour discovery, which firewalls do not
 * block. The kernel does the asking: a host's entry is deleted and then resolved again.
 */
import { delay, type Clock } from '../base/clock.ts'
import { blockContains, ipBlock, ipFamily } from '../base/ip-block.ts'
import { decodeLink } from './netlink/rtnetlink/link-reply.ts'
import { getLink } from './netlink/rtnetlink/link.ts'
import { decodeNeighbour, deleteNeighbour, dumpNeighbours } from './netlink/rtnetlink/neighbour.ts'
import { isReachableNeighbour, resolveNeighbour } from './netlink/rtnetlink/neighbour.ts'
import { decodeRoute, dumpRoutes } from './netlink/rtnetlink/route.ts'
import type { NetlinkSocket } from './netlink/socket.ts'

const MAIN_TABLE = 254
const HOSTS_MAX = 8
const POLL_MS = 50
/** The kernel asks three times, a second apart. */
const TIMEOUT_MS = 2_300

export interface Lan {
  readonly link: number
  readonly subnet: string
  readonly gateways: readonly string[]
  /** The hosts on a bridge may be this machine's own guests, which answer without a cable. */
  readonly isBridge: boolean
}

/** Returns the Ethernet network that has the address, if this host is attached to it. */
export async function findLan(socket: NetlinkSocket, address: string): Promise<Lan | undefined> {
  const messages = await socket.dump(dumpRoutes({ family: ipFamily(address) }))
  const routes = messages.map(decodeRoute).filter(({ table }) => table === MAIN_TABLE)
  const [best] = routes
    .map((route) => ({ ...route, block: ipBlock(route.destination) }))
    .filter(({ block }) => block.prefix > 0 && blockContains(block, ipBlock(address)))
    .toSorted((a, b) => b.block.prefix - a.block.prefix || (a.metric ?? 0) - (b.metric ?? 0))
  if (best?.link === undefined || best.gateway !== undefined) return undefined
  const { link, destination: subnet } = best
  const [device] = (await socket.request(getLink(link))).map(decodeLink)
  if (!device?.macAddress) return undefined
  const gateways = routes.flatMap((route) => (route.link === link ? (route.gateway ?? []) : []))
  return { link, subnet, gateways, isBridge: device.kind === 'bridge' }
}

/** Returns the gateways and recent neighbours, without any address of the machine at `except`. */
export async function knownHosts(
  socket: NetlinkSocket,
  { link, subnet, gateways, isBridge }: Lan,
  except: string,
): Promise<readonly string[]> {
  const entries = (await socket.dump(dumpNeighbours(link)))
    .toSorted((a, b) => Number(isReachableNeighbour(b)) - Number(isReachableNeighbour(a)))
    .flatMap((message) => decodeNeighbour(message) ?? [])
    .filter(({ address }) => blockContains(ipBlock(subnet), ipBlock(address)))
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
