/**
 * DNS names on node-local networks. A container resolves by its name, its aliases and the
 * twelve-digit short ID that Docker shows, each optionally followed by `.<network>`. As with
 * Docker, containers on the predefined network have no names, but can still resolve external ones.
 */
import { isSwarmEndpoint } from './local-network.ts'
import type { LocalNetwork, NetworkMember } from './local-network.ts'
import type { Caller, NamedAddresses } from '../dns/names.ts'
import type { KnownNames } from '../dns/responder.ts'
import { nameKey } from '../dns/service-names.ts'

/** Length of the short ID that Docker shows, which is also a container's hostname. */
const SHORT_ID_LENGTH = 12

/** A container with its endpoints. */
interface NamedContainer {
  readonly id: string
  readonly name: string
  readonly places: readonly NetworkMember[]
  readonly nameservers?: readonly string[] | undefined
}

/** A network, and whether its containers have DNS names on it. */
interface DnsNetwork extends LocalNetwork {
  readonly hasNames: boolean
}

/** A snapshot of the names. */
export class LocalNames implements KnownNames {
  readonly #networks: ReadonlyMap<string, DnsNetwork>
  readonly #callers = new Map<string, Caller>()
  readonly #addresses = new Map<string, string[]>()
  readonly #reverse = new Map<string, string>()

  constructor(networks: readonly DnsNetwork[], containers: readonly NamedContainer[]) {
    this.#networks = new Map(networks.map((network) => [network.id, network]))
    for (const container of containers) this.#add(container)
  }

  callerAt(address: string): Caller | undefined {
    return this.#callers.get(address)
  }

  lookup(caller: Caller, name: string): NamedAddresses | undefined {
    const text = name.toLowerCase()
    for (const id of caller.networkIds) {
      const suffix = `.${this.#networkName(id)}`
      const unqualified = text.endsWith(suffix) ? text.slice(0, -suffix.length) : undefined
      const found =
        this.#lookupOn(id, text) ??
        (unqualified === undefined ? undefined : this.#lookupOn(id, unqualified))
      if (found !== undefined) return { addresses: found, kind: 'task', hasIpv6: false }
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

  #networkName(id: string): string {
    return this.#networks.get(id)?.name.toLowerCase() ?? id
  }

  #lookupOn(networkId: string, name: string): readonly string[] | undefined {
    return this.#addresses.get(nameKey(networkId, name))
  }

  #add({ id, name, places, nameservers }: NamedContainer): void {
    const networks = places.flatMap((endpoint) => this.#networks.get(endpoint.network) ?? [])
    const caller = {
      taskId: id,
      networkIds: networks.filter(({ hasNames }) => hasNames).map((network) => network.id),
      outside:
        networks.some(({ isInternal }) => isInternal !== true) ||
        places.some((endpoint) => isSwarmEndpoint(endpoint) && endpoint.gateway !== ''),
      ...(nameservers === undefined || nameservers.length === 0 ? {} : { servers: nameservers }),
    }
    for (const { network, address, aliases = [] } of places) {
      this.#callers.set(address, caller)
      if (!caller.networkIds.includes(network)) continue
      for (const label of new Set([name, id.slice(0, SHORT_ID_LENGTH), id, ...aliases])) {
        const key = nameKey(network, label)
        this.#addresses.set(key, [...(this.#addresses.get(key) ?? []), address])
      }
      this.#reverse.set(nameKey(network, address), name)
    }
  }
}

/** Adds the swarm's names as a fallback for containers that are also on swarm networks. */
export function withSwarmNames(
  local: KnownNames,
  swarm: KnownNames,
  containers: ReadonlyMap<string, NamedContainer>,
): KnownNames {
  const querySwarm = <T>({ taskId }: Caller, query: (caller: Caller) => T): T | undefined => {
    const endpoint = containers.get(taskId)?.places.find(isSwarmEndpoint)
    const caller = endpoint && swarm.callerAt(endpoint.address)
    return caller && query(caller)
  }
  return {
    callerAt: (address) => local.callerAt(address),
    lookup: (caller, name) =>
      local.lookup(caller, name) ??
      querySwarm(caller, (swarmCaller) => swarm.lookup(swarmCaller, name)),
    reverse: (caller, address) =>
      local.reverse(caller, address) ??
      querySwarm(caller, (swarmCaller) => swarm.reverse(swarmCaller, address)),
  }
}
