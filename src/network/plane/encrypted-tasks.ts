/**
 * Tasks on encrypted networks as the kernel's routes know them: one route to each of those on other
 * nodes, and one rule for each on this node, whose packets to any other node go by a table of their
 * own (`routes.ts`). So what such a task sends is encrypted also while this node does not know yet
 * who is at the other end; the firewall drops what would still go another way (`base-ruleset.ts`).
 */
import { rangeText, ipv4Range } from '../../base/ipv4.ts'
import { kernelNames } from '../../host/kernel-names.ts'
import type { NetlinkRequest } from '../netlink/message-writer.ts'
import { deleteRoute, setRoute } from '../netlink/rtnetlink/route.ts'
import type { Route } from '../netlink/rtnetlink/route.ts'
import { TABLE_MAIN } from '../netlink/rtnetlink/route-layout.ts'
import { deleteRule, newRule } from '../netlink/rtnetlink/rule.ts'
import type { Rule } from '../netlink/rtnetlink/rule.ts'
import type { NetlinkSocket } from '../netlink/socket.ts'
import { difference } from './difference.ts'
import { addressOf, encryptedHop, familiesOf } from './families.ts'
import type { TouchedMembers } from './plane-derivation.ts'
import type { PlaneFamily } from './plane-elements.ts'
import {
  ADDRESS_BITS,
  ROUTE_PROTOCOL,
  RULE_PRIORITY,
  encryptedDevice,
  encryptedTable,
  isEncryptedRoute,
  isHostRoute,
  listPlaneRules,
  routeKey,
  listRoutes,
  send,
} from './routes.ts'
import type { RouteChanges, RouteDevices } from './routes.ts'
import { ENCRYPTED } from './desired-plane.ts'
import type { WantedPlane } from './desired-plane.ts'

/** Behind the rules for answers, which lead back the way their clients came. */
const PRIORITY = RULE_PRIORITY + 10

/** What the routes depend on besides the tasks. */
interface Ground {
  readonly wanted: WantedPlane
  readonly devices: RouteDevices
  /** Index of the device that encrypts for each peer, by its subnet. */
  readonly links: ReadonlyMap<string, number | undefined>
}

/** Keeps routes and rules of tasks on encrypted networks. */
export class EncryptedTasks {
  readonly #socket: NetlinkSocket
  /** Tasks of other nodes that have a route; undefined: the kernel must be asked. */
  #routed: Set<string> | undefined
  /** This node's that have a rule, as one text; undefined: the kernel must be asked. */
  #ruled: string | undefined

  constructor(socket: NetlinkSocket) {
    this.#socket = socket
  }

  /** The next `apply` compares with the kernel. */
  forget(): void {
    this.#routed = undefined
    this.#ruled = undefined
  }

  /** Makes it so; with `touched` no other task came or went since the last time. */
  async apply(
    wanted: WantedPlane,
    devices: RouteDevices,
    touched?: TouchedMembers,
  ): Promise<RouteChanges> {
    const routed = this.#routed
    const ruled = this.#ruled
    this.forget()
    const links = new Map(
      wanted.peers.map((peer) => [peer.subnet, encryptedDevice(devices, peer)?.index]),
    )
    const ground = { wanted, devices, links }
    const own = wanted.tasks.flatMap(({ address }) =>
      wanted.encrypted.has(address) ? [address] : [],
    )
    const requests = ruled === own.join() ? [] : await this.#ruleRequests(wanted, own)
    const isFar = (address: string): boolean => links.has(subnetOf(address, wanted))
    if (routed === undefined || touched === undefined) {
      const far = [...wanted.encrypted].filter(isFar)
      requests.push(...(await this.#routeRequests(ground, far)))
      this.#routed = new Set(far)
    } else {
      for (const address of touched.get(ENCRYPTED) ?? []) {
        const isWanted = wanted.encrypted.has(address) && isFar(address)
        if (isWanted === routed.has(address)) continue
        requests.push(...routesTo(ground, address).map(isWanted ? setRoute : deleteRoute))
        if (isWanted) routed.add(address)
        else routed.delete(address)
      }
      this.#routed = routed
    }
    this.#ruled = own.join()
    const outcome = await send(this.#socket, requests)
    if (outcome.faults.length > 0) this.forget()
    return outcome
  }

  async #routeRequests(ground: Ground, far: readonly string[]): Promise<NetlinkRequest[]> {
    const have: Route[] = []
    for (const family of familiesOf(ground.wanted)) {
      const filter = { family, protocol: ROUTE_PROTOCOL, table: TABLE_MAIN }
      const routes = await listRoutes(this.#socket, filter)
      have.push(
        ...routes.filter((one) => isEncryptedRoute(ground.devices, one) && isHostRoute(one)),
      )
    }
    const want = far.flatMap((address) => routesTo(ground, address))
    const { missing, surplus } = difference(have, want, { have: routeKey, want: routeKey })
    return [...surplus.map(deleteRoute), ...missing.map(setRoute)]
  }

  async #ruleRequests(wanted: WantedPlane, own: readonly string[]): Promise<NetlinkRequest[]> {
    const { bridge: inDevice } = kernelNames(wanted.nodeId)
    const table = encryptedTable(wanted)
    const have: Rule[] = []
    const want: Rule[] = []
    for (const family of familiesOf(wanted)) {
      const rules = await listPlaneRules(this.#socket, family, [inDevice])
      have.push(...rules.filter(({ source }) => source !== undefined))
      const about = { family, table, priority: PRIORITY, inDevice, protocol: ROUTE_PROTOCOL }
      want.push(...own.map((address) => ({ ...about, source: only(wanted, family, address) })))
    }
    const { missing, surplus } = difference(have, want, { have: ruleText, want: ruleText })
    return [...surplus.map(deleteRule), ...missing.map(newRule)]
  }
}

function ruleText({ source, table }: Rule): string {
  return `${source} ${table}`
}

/** The subnet of the node that has the address: all nodes' are of one size. */
function subnetOf(address: string, { subnet }: WantedPlane): string {
  return rangeText(ipv4Range(`${address}/${subnet.split('/')[1] ?? ''}`))
}

function routesTo({ wanted, links }: Ground, address: string): Route[] {
  const subnet = subnetOf(address, wanted)
  const link = links.get(subnet)
  if (link === undefined) return []
  const [base = ''] = subnet.split('/')
  return familiesOf(wanted).map((family) => ({
    type: 'unicast',
    destination: only(wanted, family, address),
    link,
    gateway: encryptedHop(wanted, family, base),
    onlink: true,
    source: addressOf(wanted, family, wanted.gateway),
    table: TABLE_MAIN,
    protocol: ROUTE_PROTOCOL,
    ...(family === 'ipv6' ? { metric: 1024 } : {}),
  }))
}

/** The range that has this address alone. */
function only(wanted: WantedPlane, family: PlaneFamily, address: string): string {
  return `${addressOf(wanted, family, address)}/${ADDRESS_BITS[family]}`
}
