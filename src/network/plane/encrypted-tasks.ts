/**
 * Routing for tasks on encrypted networks. If the task is on another node, it gets a host route. If
 * it is on this node, it gets a rule that sends its packets for other nodes through a separate
 * routing table (`routes.ts`). A local task's traffic is therefore encrypted even before this node
 * has learned about the task at the other end. The firewall drops anything that would still take
 * another path (`base-ruleset.ts`).
 */
import { formatCidr, ipv4Range } from '../../base/ipv4.ts'
import { ROUTE_PROTOCOL, RULE_PROTOCOL, kernelNames } from '../../host/kernel-names.ts'
import type { NetlinkRequest } from '../netlink/message-writer.ts'
import { deleteRoute, setRoute, type Route } from '../netlink/rtnetlink/route.ts'
import { TABLE_MAIN } from '../netlink/rtnetlink/route-layout.ts'
import type { Rule } from '../netlink/rtnetlink/rule.ts'
import type { NetlinkSocket } from '../netlink/socket.ts'
import { difference } from './difference.ts'
import { addressInFamily, encryptedHop, enabledFamilies } from './families.ts'
import type { ChangedAddresses } from './plane-derivation.ts'
import type { IpFamily } from './plane-elements.ts'
import { ADDRESS_BITS } from '../../base/ip-block.ts'
import {
  RULE_PRIORITY,
  encryptedDevice,
  encryptedTable,
  isEncryptedRoute,
  isHostRoute,
  listDataPlaneRules,
  replaceRules,
  routeKey,
  listRoutes,
  sendBatch,
} from './routes.ts'
import type { RouteChanges, RouteDevices } from './routes.ts'
import { ENCRYPTED_NETWORK_ID, type DesiredDataPlane } from './desired-plane.ts'

/**
 * The priority of our rules. They come after the rules for replies, which must return along the
 * path that the client used.
 */
const PRIORITY = RULE_PRIORITY + 10

/** The inputs to the routes, other than the tasks. */
interface RouteContext {
  readonly desired: DesiredDataPlane
  readonly devices: RouteDevices
  /** Maps each peer's subnet to the index of the device that encrypts its traffic. */
  readonly links: ReadonlyMap<string, number | undefined>
}

/** Maintains the routes and rules for tasks on encrypted networks. */
export class EncryptedTasks {
  readonly #socket: NetlinkSocket
  /** Addresses of the remote tasks that have a route; undefined if the kernel must be queried. */
  #routedAddresses: Set<string> | undefined
  /**
   * Comma-separated addresses of the local tasks that have a rule; undefined if the kernel must be
   * queried.
   */
  #ruleSources: string | undefined

  constructor(socket: NetlinkSocket) {
    this.#socket = socket
  }

  /** Makes the next `apply` compare against the kernel. */
  forget(): void {
    this.#routedAddresses = undefined
    this.#ruleSources = undefined
  }

  /**
   * Applies the desired state. If given, `changed` must list every task that was added or removed
   * since the previous call.
   */
  async apply(
    desired: DesiredDataPlane,
    devices: RouteDevices,
    changed?: ChangedAddresses,
  ): Promise<RouteChanges> {
    const routed = this.#routedAddresses
    const ruleSources = this.#ruleSources
    this.forget()
    const links = new Map(
      desired.peers.map((peer) => [peer.subnet, encryptedDevice(devices, peer)?.index]),
    )
    const context: RouteContext = { desired, devices, links }
    const local = desired.tasks.flatMap(({ address }) =>
      desired.encrypted.has(address) ? [address] : [],
    )
    const requests = ruleSources === local.join() ? [] : await this.#ruleRequests(desired, local)
    const isRemote = (address: string): boolean => links.has(subnetOf(address, desired))
    if (routed === undefined || changed === undefined) {
      const remote = [...desired.encrypted].filter(isRemote)
      requests.push(...(await this.#routeRequests(context, remote)))
      this.#routedAddresses = new Set(remote)
    } else {
      for (const address of changed.get(ENCRYPTED_NETWORK_ID) ?? []) {
        const isDesired = desired.encrypted.has(address) && isRemote(address)
        if (isDesired === routed.has(address)) continue
        requests.push(...routesTo(context, address).map(isDesired ? setRoute : deleteRoute))
        if (isDesired) routed.add(address)
        else routed.delete(address)
      }
      this.#routedAddresses = routed
    }
    this.#ruleSources = local.join()
    const outcome = await sendBatch(this.#socket, requests)
    if (outcome.problems.length > 0) this.forget()
    return outcome
  }

  async #routeRequests(
    context: RouteContext,
    remote: readonly string[],
  ): Promise<NetlinkRequest[]> {
    const current: Route[] = []
    for (const family of enabledFamilies(context.desired)) {
      const filter = { family, protocol: ROUTE_PROTOCOL, table: TABLE_MAIN }
      const routes = await listRoutes(this.#socket, filter)
      current.push(
        ...routes.filter((route) => isEncryptedRoute(context.devices, route) && isHostRoute(route)),
      )
    }
    const expected = remote.flatMap((address) => routesTo(context, address))
    const { missing, surplus } = difference(current, expected, {
      current: routeKey,
      expected: routeKey,
    })
    return [...surplus.map(deleteRoute), ...missing.map(setRoute)]
  }

  async #ruleRequests(
    desired: DesiredDataPlane,
    local: readonly string[],
  ): Promise<NetlinkRequest[]> {
    const { bridge: inDevice } = kernelNames(desired.nodeId)
    const table = encryptedTable(desired)
    const current: Rule[] = []
    const expected: Rule[] = []
    for (const family of enabledFamilies(desired)) {
      const rules = await listDataPlaneRules(this.#socket, family, [inDevice])
      current.push(...rules.filter(({ source }) => source !== undefined))
      const common = { family, table, priority: PRIORITY, inDevice, protocol: RULE_PROTOCOL }
      expected.push(
        ...local.map((address) => ({ ...common, source: hostPrefix(desired, family, address) })),
      )
    }
    return replaceRules(current, expected, ruleKey)
  }
}

function ruleKey({ source, table }: Rule): string {
  return `${source} ${table}`
}

/** Returns the node subnet that contains the address. All node subnets are the same size. */
function subnetOf(address: string, { subnet }: DesiredDataPlane): string {
  return formatCidr(ipv4Range(`${address}/${subnet.split('/')[1] ?? ''}`))
}

function routesTo({ desired, links }: RouteContext, address: string): Route[] {
  const subnet = subnetOf(address, desired)
  const link = links.get(subnet)
  if (link === undefined) return []
  const [base = ''] = subnet.split('/')
  return enabledFamilies(desired).map((family) => ({
    type: 'unicast',
    destination: hostPrefix(desired, family, address),
    link,
    gateway: encryptedHop(desired, family, base),
    onlink: true,
    source: addressInFamily(desired, family, desired.gateway),
    table: TABLE_MAIN,
    protocol: ROUTE_PROTOCOL,
    ...(family === 'ipv6' ? { metric: 1024 } : {}),
  }))
}

/** Returns the prefix that contains only this address. */
function hostPrefix(desired: DesiredDataPlane, family: IpFamily, address: string): string {
  return `${addressInFamily(desired, family, address)}/${ADDRESS_BITS[family]}`
}
