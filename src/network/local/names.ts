/**
 * DNS names on node-local networks. A container resolves by its name, its aliases, its hostname and
 * the twelve-digit short ID that Docker shows, each optionally followed by `.<network>`. As with
 * Docker, containers on the predefined network have no names, but can still resolve external ones.
 *
 * The aliases of a container's links form a scope that only this container searches, like a network
 * of its own.
 */
import { COMPOSE_LABEL, PREDEFINED_NETWORK, isSwarmEndpoint } from './local-network.ts'
import type { LocalNetwork, NetworkMember } from './local-network.ts'
import { callerLine, nameLine, networkLine } from '../dns/keeper-name-sync.ts'
import type { Caller, NamedAddresses } from '../dns/names.ts'
import type { KnownNames } from '../dns/responder.ts'
import { nameKey } from '../dns/service-names.ts'

/** Length of the short ID that Docker shows, which is also a container's hostname. */
const SHORT_ID_LENGTH = 12

/** A container with its endpoints. */
interface NamedContainer {
  readonly id: string
  readonly name: string
  readonly endpoints: readonly NetworkMember[]
  readonly hostname?: string | undefined
  readonly project?: string | undefined
  readonly nameservers?: readonly string[] | undefined
}

/** A snapshot of the names. */
export class LocalNames implements KnownNames {
  readonly #networks: ReadonlyMap<string, LocalNetwork>
  readonly #callers = new Map<string, Caller>()
  /** The IPv4 and IPv6 addresses of each name. */
  readonly #addresses = new Map<string, readonly string[]>()
  readonly #reverse = new Map<string, string>()
  /** Maps the addresses of a container that is also on swarm networks to its address there. */
  readonly #swarmAddresses = new Map<string, string>()

  constructor(networks: readonly LocalNetwork[], containers: readonly NamedContainer[]) {
    this.#networks = new Map(networks.map((network) => [network.id, network]))
    for (const container of containers) this.#add(container)
    for (const container of containers) this.#addLinks(container)
  }

  callerAt(address: string): Caller | undefined {
    return this.#callers.get(address)
  }

  lookup(caller: Caller, name: string): NamedAddresses | undefined {
    const text = name.toLowerCase()
    const unqualified = caller.networkIds.flatMap((id) => {
      const suffix = `.${this.#networkName(id)}`
      return text.endsWith(suffix) ? [nameKey(id, text.slice(0, -suffix.length))] : []
    })
    for (const key of [...caller.networkIds.map((id) => nameKey(id, text)), ...unqualified]) {
      const found = this.#addresses.get(key)
      if (found === undefined) continue
      const addresses = found.filter((address) => !address.includes(':'))
      const ipv6Addresses = found.filter((address) => address.includes(':'))
      return { addresses, kind: 'task', hasIpv6: false, ipv6Addresses }
    }
    return undefined
  }

  reverse(caller: Caller, address: string): string | undefined {
    for (const id of caller.networkIds) {
      const name = this.#reverse.get(nameKey(id, address))
      if (name !== undefined) return `${name}.${this.#networkName(id)}`
    }
    return undefined
  }

  networkNames(caller: Caller): readonly string[] {
    return caller.networkIds.map((id) => this.#networkName(id))
  }

  /** Returns the same names as entries of the keeper's table (`native/keeper/names.c`). */
  keeperEntries(): ReadonlyMap<string, string> {
    const entries = new Map<string, string>()
    for (const { id, name } of this.#networks.values())
      entries.set(`w${id}`, networkLine({ id, name, hasIpv6: false }))
    for (const [address, caller] of this.#callers) entries.set(`c${address}`, callerLine(caller))
    for (const [address, other] of this.#swarmAddresses) entries.set(`s${address}`, other)
    for (const [key, addresses] of this.#addresses)
      entries.set(`n${key}`, nameLine({ addresses, kind: 'task' }))
    for (const [key, name] of this.#reverse) entries.set(`r${key}`, name)
    return entries
  }

  #networkName(id: string): string {
    return this.#networks.get(id)?.name.toLowerCase() ?? id
  }

  #add({ id, name, hostname = name, project, endpoints, nameservers }: NamedContainer): void {
    const networks = endpoints.flatMap((endpoint) => this.#networks.get(endpoint.network) ?? [])
    const named = networks.filter((network) => network.name !== PREDEFINED_NETWORK)
    const own = named.filter(
      ({ labels }) => project !== undefined && labels?.[COMPOSE_LABEL] === project,
    )
    const swarmAddress = endpoints.find(isSwarmEndpoint)?.address
    const networkIds = [...new Set([...own, ...named])].map((network) => network.id)
    const hasLinks = endpoints.some(({ network, links }) => links && networkIds.includes(network))
    const caller = {
      taskId: id,
      networkIds: hasLinks ? [linkScope(id), ...networkIds] : networkIds,
      outside:
        networks.some(({ isInternal }) => isInternal !== true) ||
        endpoints.some((endpoint) => isSwarmEndpoint(endpoint) && endpoint.gateway !== ''),
      ...(nameservers === undefined || nameservers.length === 0 ? {} : { servers: nameservers }),
    }
    for (const { network, address, ipv6, aliases = [] } of endpoints) {
      this.#callers.set(address, caller)
      if (swarmAddress !== undefined) this.#swarmAddresses.set(address, swarmAddress)
      if (!caller.networkIds.includes(network)) continue
      const addresses = ipv6 === undefined ? [address] : [address, ipv6.address]
      const labels = [name, hostname, id.slice(0, SHORT_ID_LENGTH), id, ...aliases]
      for (const key of new Set(labels.map((label) => nameKey(network, label)))) {
        this.#addresses.set(key, [...(this.#addresses.get(key) ?? []), ...addresses])
      }
      for (const entry of addresses) this.#reverse.set(nameKey(network, entry), name)
    }
  }

  #addLinks({ id, endpoints }: NamedContainer): void {
    for (const { network, links = [] } of endpoints) {
      for (const { name, alias } of links) {
        const found = this.#addresses.get(nameKey(network, name))
        if (found !== undefined) this.#addresses.set(nameKey(linkScope(id), alias), found)
      }
    }
  }
}

function linkScope(containerId: string): string {
  return `links${containerId.slice(0, SHORT_ID_LENGTH)}`
}

/** Adds the swarm's names as a fallback for containers that are also on swarm networks. */
export function withSwarmNames(
  local: KnownNames,
  swarm: KnownNames,
  containers: ReadonlyMap<string, NamedContainer>,
): KnownNames {
  const querySwarm = <T>({ taskId }: Caller, query: (caller: Caller) => T): T | undefined => {
    const endpoint = containers.get(taskId)?.endpoints.find(isSwarmEndpoint)
    const caller = endpoint && swarm.callerAt(endpoint.address)
    return caller && query(caller)
  }
  return {
    callerAt: (address) => local.callerAt(address),
    lookup: (caller, name) =>
      local.lookup(caller, name) ??
      querySwarm(caller, (swarmCaller) => swarm.lookup(swarmCaller, name)),
    networkNames: (caller) => [
      ...local.networkNames(caller),
      ...(querySwarm(caller, (swarmCaller) => swarm.networkNames(swarmCaller)) ?? []),
    ],
    reverse: (caller, address) =>
      local.reverse(caller, address) ??
      querySwarm(caller, (swarmCaller) => swarm.reverse(swarmCaller, address)),
  }
}
