/**
 * What containers on this node's own networks call each other: by name, alias, and the twelve
 * digits of an id that Docker shows, each also with `.<network>` behind it. On the predefined
 * network nobody has a name, as with Docker; names outside are answered there, too.
 */
import { isOfSwarm } from './local-network.ts'
import type { LocalNetwork, NetworkMember } from './local-network.ts'
import type { Caller, NamedAddresses } from '../dns/names.ts'
import type { KnownNames } from '../dns/responder.ts'
import { keyOf } from '../dns/service-names.ts'

/** Digits of an id that Docker shows, and that are a container's host name. */
const SHORT_ID_DIGITS = 12

/** A container with its places. */
interface NamedContainer {
  readonly id: string
  readonly name: string
  readonly places: readonly NetworkMember[]
  readonly nameservers?: readonly string[] | undefined
}

/** A network, and whether its containers have names there. */
interface NamingNetwork extends LocalNetwork {
  readonly hasNames: boolean
}

/** The names of one moment. */
export class LocalNames implements KnownNames {
  readonly #networks: ReadonlyMap<string, NamingNetwork>
  readonly #callers = new Map<string, Caller>()
  readonly #addresses = new Map<string, string[]>()
  readonly #reverse = new Map<string, string>()

  constructor(networks: readonly NamingNetwork[], containers: readonly NamedContainer[]) {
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
      const inner = text.endsWith(suffix) ? text.slice(0, -suffix.length) : undefined
      const found = this.#on(id, text) ?? (inner === undefined ? undefined : this.#on(id, inner))
      if (found !== undefined) return { addresses: found, kind: 'task', hasIpv6: false }
    }
    return undefined
  }

  reverse(caller: Caller, address: string): string | undefined {
    for (const id of caller.networkIds) {
      const name = this.#reverse.get(keyOf(id, address))
      if (name !== undefined) return `${name}.${this.#networkName(id)}`
    }
    return undefined
  }

  #networkName(id: string): string {
    return this.#networks.get(id)?.name.toLowerCase() ?? id
  }

  #on(networkId: string, name: string): readonly string[] | undefined {
    return this.#addresses.get(keyOf(networkId, name))
  }

  #add({ id, name, places, nameservers }: NamedContainer): void {
    const networks = places.flatMap((place) => this.#networks.get(place.network) ?? [])
    const caller = {
      taskId: id,
      networkIds: networks.filter(({ hasNames }) => hasNames).map((network) => network.id),
      outside:
        networks.some(({ isInternal }) => isInternal !== true) ||
        places.some((place) => isOfSwarm(place) && place.gateway !== ''),
      ...(nameservers === undefined || nameservers.length === 0 ? {} : { servers: nameservers }),
    }
    for (const { network, address, aliases = [] } of places) {
      this.#callers.set(address, caller)
      if (!caller.networkIds.includes(network)) continue
      for (const word of new Set([name, id.slice(0, SHORT_ID_DIGITS), id, ...aliases])) {
        const key = keyOf(network, word)
        this.#addresses.set(key, [...(this.#addresses.get(key) ?? []), address])
      }
      this.#reverse.set(keyOf(network, address), name)
    }
  }
}

/** A container that is on networks of the swarm, too, is told their names after its node's. */
export function withSwarmNames(
  own: KnownNames,
  swarm: KnownNames,
  containers: ReadonlyMap<string, NamedContainer>,
): KnownNames {
  const inSwarm = <T>({ taskId }: Caller, ask: (caller: Caller) => T): T | undefined => {
    const place = containers.get(taskId)?.places.find(isOfSwarm)
    const caller = place && swarm.callerAt(place.address)
    return caller && ask(caller)
  }
  return {
    callerAt: (address) => own.callerAt(address),
    lookup: (caller, name) =>
      own.lookup(caller, name) ?? inSwarm(caller, (one) => swarm.lookup(one, name)),
    reverse: (caller, address) =>
      own.reverse(caller, address) ?? inSwarm(caller, (one) => swarm.reverse(one, address)),
  }
}
