/**
 * Tells a standby whether its partner has died, or whether it has lost the network itself.
 *
 * Only hosts on the link to the partner count, because a second uplink proves nothing about that
 * cable. The partner's keeper is asked over UDP, because a frozen daemon still holds the TCP port.
 */
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { connect } from 'node:net'
import { networkInterfaces } from 'node:os'
import type { MachineState, PartnerProbes } from '../../agent/standby/interfaces.ts'
import type { Clock } from '../../base/clock.ts'
import { deadline, discountingStalls, pause } from '../../base/deadline.ts'
import { hasErrno } from '../../base/errors.ts'
import { formatIp, parseIp } from '../../base/ip-block.ts'
import { loadNative } from '../../host/addon.ts'
import { readFloatingAddresses } from '../../host/floating-addresses.ts'
import { askWitness } from '../../host/keeper/witness.ts'
import { parseMultiaddr, type HostPort } from '../../mesh/addresses.ts'
import type { Mesh } from '../../mesh/interfaces.ts'
import { anyHostAnswers, findLan, isOnLan, knownHosts } from '../../network/lan-probe.ts'
import { NetlinkSocket } from '../../network/netlink/socket.ts'
import { floatingAddressesOf } from '../../store/specs/floating-label.ts'
import { SITE_LABEL, CHECK_ADDRESSES_LABEL } from '../../store/specs/node-labels.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { StoreView } from '../../store/view.ts'
import { isLinkLocal } from '../../host/host-addresses.ts'

/** Allows for one lost SYN. */
const CONNECT_TIMEOUT_MS = 1_200
const CONNECT_RETRY_MS = 100
/** A reset proves as much as a connection does, and this port is the least often filtered. */
const CHECK_PORT = 443
const MEMBERS_MAX = 8
const CAP_NET_ADMIN = 1n << 12n

interface Components {
  readonly clock: Clock
  readonly nodeId: string
  readonly store: Pick<StoreView, 'get' | 'list'>
  readonly mesh: Pick<Mesh, 'peer'>
  /** Whether the node's daemon has announced that it stops, but leaves its containers running. */
  hasStopped(nodeId: string): boolean
  /** Whether this node has closed its own mesh, for example because its disk has failed. */
  isOffline(): boolean
}

export class HostPartnerProbes implements PartnerProbes {
  readonly #components: Components
  /** The address of each partner's last direct link, which the store may be too old to have. */
  readonly #lastHosts = new Map<string, string>()
  /** A network manager removes the route to these partners when the cable is pulled. */
  readonly #lanHosts = new Set<string>()

  constructor(components: Components) {
    this.#components = components
  }

  async machineOf(partnerNodeId: string, signal: AbortSignal): Promise<MachineState> {
    const endpoint = this.#endpointOf(partnerNodeId)
    const answer = endpoint && (await this.#connect(endpoint, signal))
    // A firewall may drop connections to a closed port, so silence does not refute a stop notice.
    if (answer === 'accepted' || this.#components.hasStopped(partnerNodeId)) return 'up'
    return answer === 'refused' ? 'refusing' : 'silent'
  }

  async servedPairs(
    partnerNodeId: string,
    pairIds: readonly string[],
    signal: AbortSignal,
  ): Promise<ReadonlySet<string>> {
    const host = this.#endpointOf(partnerNodeId)?.host
    if (host === undefined) return new Set()
    return await askWitness(discountingStalls(this.#components.clock), { host, pairIds }, signal)
  }

  async isConnected(partnerNodeId: string, signal: AbortSignal): Promise<boolean> {
    if (this.#components.isOffline()) return false
    const { store, nodeId } = this.#components
    const label = store.get('nodes', nodeId)?.spec.Labels?.[CHECK_ADDRESSES_LABEL] ?? ''
    const named = label.split(',').flatMap((text) => canonical(text.trim()) ?? [])
    if (named.length === 0) return await this.#anyNeighbourAnswers(partnerNodeId, signal)
    const others = named.filter((address) => !isOwn(address))
    return await anyOf(others, signal, (host, each) => this.#hostAnswers(host, each))
  }

  async #anyNeighbourAnswers(partnerNodeId: string, signal: AbortSignal): Promise<boolean> {
    const { nodeId } = this.#components
    const partner = canonical(this.#endpointOf(partnerNodeId)?.host ?? '')
    // A partner that has been removed from the swarm was presumably on this node's network.
    const onLan = partner ?? canonical(this.#endpointOf(nodeId)?.host ?? '')
    if (onLan?.startsWith('127.') || (partner !== undefined && isOwn(partner))) return true
    const members = this.#otherMembers(partnerNodeId)
    const answer = onLan && (await this.#askLan(onLan, members, signal))
    if (typeof answer === 'boolean') return answer
    return await anyOf(members, signal, (id, each) => this.#memberAnswers(id, each))
  }

  #endpointOf(nodeId: string): HostPort | undefined {
    const { store, mesh } = this.#components
    const linked = mesh.peer(nodeId)?.address
    const node = store.get('nodes', nodeId)
    if (linked !== undefined && identifies(linked, node)) this.#lastHosts.set(nodeId, linked)
    const [address] = node?.addresses ?? []
    if (address === undefined) return undefined
    const { host, port } = parseMultiaddr(address)
    return { host: this.#lastHosts.get(nodeId) ?? host, port }
  }

  #otherMembers(partnerNodeId: string): readonly string[] {
    const { store, mesh, nodeId } = this.#components
    const site = store.get('nodes', nodeId)?.spec.Labels?.[SITE_LABEL]
    return store
      .list('nodes')
      .filter(({ id, spec }) => id !== partnerNodeId && spec.Labels?.[SITE_LABEL] === site)
      .flatMap(({ id }) => (mesh.peer(id)?.reachable === true ? id : []))
      .slice(0, MEMBERS_MAX)
  }

  /** Returns undefined if the two nodes share no Ethernet network, or it cannot be probed. */
  async #askLan(
    partner: string,
    members: readonly string[],
    signal: AbortSignal,
  ): Promise<boolean | undefined> {
    const { clock } = this.#components
    await using socket = await openRoutes()
    const lan = socket && (await findLan(socket, partner))
    if (socket === undefined || lan === undefined)
      return this.#lanHosts.has(partner) ? false : undefined
    this.#lanHosts.add(partner)
    const neighbours = members
      .flatMap((id) => canonical(this.#endpointOf(id)?.host ?? '') ?? [])
      .filter((host) => isOnLan(lan, host))
    const hosts = [...neighbours, ...(await knownHosts(socket, lan, partner))]
    return await anyHostAnswers({ socket, clock }, { ...lan, hosts }, signal)
  }

  async #hostAnswers(host: string, signal: AbortSignal): Promise<boolean> {
    const { clock } = this.#components
    await using socket = await openRoutes()
    const lan = socket && (await findLan(socket, host))
    if (socket !== undefined && lan !== undefined)
      return await anyHostAnswers({ socket, clock }, { ...lan, hosts: [host] }, signal)
    return (await this.#connect({ host, port: CHECK_PORT }, signal)) !== 'silent'
  }

  async #memberAnswers(nodeId: string, signal: AbortSignal): Promise<boolean> {
    const endpoint = this.#endpointOf(nodeId)
    return endpoint !== undefined && (await this.#connect(endpoint, signal)) === 'accepted'
  }

  async #connect(to: HostPort, signal: AbortSignal): Promise<'accepted' | 'refused' | 'silent'> {
    const clock = discountingStalls(this.#components.clock)
    using timeout = deadline(clock, CONNECT_TIMEOUT_MS, to.host, signal)
    // An ARP request from before the link came back can make a connection fail early.
    do {
      const socket = connect(to)
      try {
        await once(socket, 'connect', { signal: timeout.signal })
        return 'accepted'
      } catch (error) {
        if (hasErrno(error, 'ECONNREFUSED')) return 'refused'
      } finally {
        socket.destroy()
      }
    } while (await pause(clock, CONNECT_RETRY_MS, timeout.signal))
    signal.throwIfAborted()
    return 'silent'
  }
}

/** A node may have joined through a floating address, where a survivor would answer the probe. */
function identifies(host: string, node: Node | undefined): boolean {
  const isLabelled = node && floatingAddressesOf(node).some(({ address }) => address === host)
  return !isLinkLocal(host) && !isLabelled && !readFloatingAddresses().has(host)
}

/** Resolves as soon as one test succeeds, and cancels the others. */
async function anyOf<T>(
  items: readonly T[],
  signal: AbortSignal,
  test: (item: T, signal: AbortSignal) => Promise<boolean>,
): Promise<boolean> {
  const found = new AbortController()
  const either = AbortSignal.any([signal, found.signal])
  const results = await Promise.allSettled(
    items.map(async (item) => (await test(item, either)) && found.abort()),
  )
  if (found.signal.aborted) return true
  for (const result of results) if (result.status === 'rejected') throw result.reason
  return false
}

/** Returns undefined if this daemon may not change the neighbour table. */
async function openRoutes(): Promise<NetlinkSocket | undefined> {
  const load = loadNative()
  const [, granted = '0'] =
    /^CapEff:\s*(\w+)/m.exec(await readFile('/proc/self/status', 'utf8')) ?? []
  if (load.type === 'absent' || (BigInt(`0x${granted}`) & CAP_NET_ADMIN) === 0n) return undefined
  return await NetlinkSocket.open(load.native, { protocol: 'route' })
}

function canonical(text: string): string | undefined {
  const address = parseIp(text)
  return address && formatIp(address.family, address.first)
}

function isOwn(host: string): boolean {
  const own = Object.values(networkInterfaces()).flat()
  return host.startsWith('127.') || own.some((entry) => entry?.address === host)
}
