/**
 * Runs a resolver on the gateway address of each node-local network that has containers. A resolver
 * that cannot listen is retried at the next change. Until then, containers use the host's name
 * servers. If there is a keeper, it holds the sockets and answers while the daemon is down.
 */
import { isSwarmError } from '../../base/errors.ts'
import { gatewayOf } from '../../base/ipv4.ts'
import { RESOLVER_PORT } from '../../base/resolver-port.ts'
import type { NativeLoad } from '../../host/addon.ts'
import { KeeperTable, type NameKeeper } from '../dns/keeper-name-sync.ts'
import { borrowSockets, dropSockets } from '../dns/keeper-sockets.ts'
import { routeLoopbackAddress, type ResolverRoute } from '../dns/loopback-address.ts'
import { DNS_PORT } from '../dns/port-redirect.ts'
import { ResolvConf } from '../dns/resolv-conf.ts'
import { Resolver } from '../dns/resolver.ts'
import type { KnownNames } from '../dns/responder.ts'
import { Upstream } from '../dns/upstream.ts'
import { isLoopbackAddress } from '../../store/port-addresses.ts'
import type { Drivers } from './drivers.ts'
import {
  PREDEFINED_NETWORK,
  isSwarmEndpoint,
  type Endpoint,
  type LocalNetwork,
} from './local-network.ts'
import type { LocalNames } from './names.ts'
import type { ConnectedContainer } from './network-files.ts'
import type { BaseComponents } from '../../base/components.ts'
import { isForTasks } from './task-bridges.ts'

/** Maximum number of servers that a container will use (`MAXNS` in resolv.conf(5)). */
const SERVERS_MAX = 3

export interface ResolversComponents extends BaseComponents {
  readonly native: NativeLoad
  /** Returns the keeper, or undefined as long as there is none that can serve these networks. */
  readonly keeper?: () => NameKeeper | undefined
  /** Returns the current names. */
  readonly names: () => Promise<KnownNames>
}

/** The state that the resolvers serve. */
interface ServedState {
  readonly kernel: Drivers['kernel']
  /** The networks that have containers. */
  readonly networks: readonly LocalNetwork[]
  readonly containers: readonly ConnectedContainer[]
  readonly names: LocalNames
}

/** Answers DNS queries from standalone containers. */
export class LocalResolvers {
  readonly #components: ResolversComponents
  readonly #resolvConf: ResolvConf
  readonly #upstream: Upstream
  readonly #resolvers = new Map<string, Resolver>()
  /** The host's name servers that containers can reach. */
  #hostServers: readonly string[] = []
  #keeper: { readonly link: NameKeeper; readonly table: KeeperTable } | undefined
  /** The version of each container for which 127.0.0.11 has been set up. */
  readonly #routed = new WeakSet<ConnectedContainer>()
  #problems: readonly string[] = []

  constructor(components: ResolversComponents) {
    const { clock, random } = components
    this.#components = components
    this.#resolvConf = new ResolvConf(clock)
    this.#upstream = new Upstream({ clock, random, servers: () => this.#resolvConf.servers() })
  }

  get problems(): readonly string[] {
    return this.#problems
  }

  /** Brings the resolvers, the keeper and the containers up to date. Calls must not overlap. */
  async sync(all: ServedState): Promise<void> {
    // Tasks use the swarm's resolver.
    const state = {
      ...all,
      networks: all.networks.filter((network) => !isForTasks(network)),
      containers: all.containers.filter(
        ({ endpoints }) => !endpoints.some(({ network }) => isForTasks({ id: network })),
      ),
    }
    // Containers cannot reach servers on the host's loopback.
    this.#hostServers = (await this.#resolvConf.servers()).filter(
      (server) => !isLoopbackAddress(server),
    )
    const gateways = state.networks.map(({ gateway }) => gateway)
    const isNewKeeper = await this.#maybeAdoptKeeper()
    const listed = gateways.map((gateway) => [`l${gateway}`, '1'] as const)
    this.#keeper?.table.replace(new Map([...state.names.keeperEntries(), ...listed]))
    if (isNewKeeper) this.#keeper?.link.ready()
    // Without nftables, nothing redirects the queries.
    await this.#listen(new Set(gateways), state.kernel.hasRules ? RESOLVER_PORT : DNS_PORT)
    if (isNewKeeper) this.#keeper?.link.setResponder('daemon')
    await this.#routeContainers(state)
  }

  /**
   * Returns the name servers for a container with these gateways. If its networks have no container
   * names, the host's servers are included as a fallback. Containers that rely on container names
   * must not get this fallback, because some programs query all servers in parallel and accept the
   * first response.
   */
  serversFor(
    addresses: readonly string[],
    { hasNames }: { readonly hasNames: boolean },
  ): readonly string[] {
    const listening = addresses.filter((address) => this.#resolvers.has(address))
    const servers =
      hasNames && listening.length > 0 ? listening : [...listening, ...this.#hostServers]
    return servers.slice(0, SERVERS_MAX)
  }

  /** Stops answering queries. The keeper takes over. */
  async close(): Promise<void> {
    this.#keeper?.link.setResponder('keeper')
    const resolvers = [...this.#resolvers.values()]
    this.#resolvers.clear()
    await Promise.all(resolvers.map((resolver) => resolver.close()))
  }

  /** Starts using the keeper if it has become available. Its sockets replace any of our own. */
  async #maybeAdoptKeeper(): Promise<boolean> {
    const link = this.#keeper === undefined ? this.#components.keeper?.() : undefined
    if (link === undefined) return false
    await this.close()
    link.renew()
    this.#keeper = { link, table: new KeeperTable(link) }
    return true
  }

  /** Listens on exactly these addresses. */
  async #listen(addresses: ReadonlySet<string>, port: number): Promise<void> {
    for (const [address, resolver] of this.#resolvers) {
      if (addresses.has(address) && resolver.port === port) continue
      this.#resolvers.delete(address)
      dropSockets(this.#keeper?.link, { address, port: resolver.port })
      await resolver.close()
    }
    for (const address of addresses) {
      if (!this.#resolvers.has(address)) await this.#open(address, port)
    }
    this.#problems = [...addresses]
      .filter((address) => !this.#resolvers.has(address))
      .map((address) => `container names do not resolve: cannot listen on ${address}:${port}`)
  }

  async #open(address: string, port: number): Promise<void> {
    const { log } = this.#components
    const components = { ...this.#components, upstream: this.#upstream }
    const keeper = this.#keeper?.link
    const sockets = keeper && (await borrowSockets({ keeper, log }, { address, port }))
    try {
      this.#resolvers.set(address, await Resolver.listen(components, { address, port, sockets }))
    } catch (error) {
      if (!isSwarmError(error, 'UNAVAILABLE')) throw error
      log.warn(
        { address, err: error },
        'the resolver for a node-local network cannot listen; container names will not resolve',
      )
    }
  }

  async #routeContainers(state: ServedState): Promise<void> {
    const { native: load, log } = this.#components
    if (load.type === 'absent') return
    const components = { native: load.native, log }
    for (const container of state.containers) {
      const route = this.#routed.has(container) ? undefined : findRoute(container, state)
      if (route === undefined) continue
      this.#routed.add(container)
      await routeLoopbackAddress(components, route)
    }
  }
}

/** Prefers a node-local network, whose resolver also knows the container's swarm networks. */
function findRoute(
  { id, endpoints }: ConnectedContainer,
  { kernel, networks }: ServedState,
): ResolverRoute | undefined {
  const endpoint = endpoints.find((member) => !isSwarmEndpoint(member)) ?? endpoints[0]
  if (endpoint === undefined) return undefined
  const { network, address, prefixLength } = endpoint
  const local = networks.find((candidate) => candidate.id === network)
  const resolver = local?.gateway ?? gatewayOf(`${address}/${prefixLength}`)
  return { netns: kernel.links.namespacePath(id), address, resolver }
}

/** Returns the name servers of a container with these endpoints. */
export function nameserversOf(
  endpoints: readonly Endpoint[],
  registry: { find(id: string): LocalNetwork | undefined },
  resolvers: LocalResolvers,
): readonly string[] {
  const networks = endpoints.flatMap(({ network }) => registry.find(network) ?? [])
  const overlay = endpoints.find(isSwarmEndpoint)
  if (overlay !== undefined && networks.length === 0)
    return [gatewayOf(`${overlay.address}/${overlay.prefixLength}`)]
  const hasNames = overlay !== undefined || networks.some(({ name }) => name !== PREDEFINED_NETWORK)
  return resolvers.serversFor(
    networks.map(({ gateway }) => gateway),
    { hasNames },
  )
}
