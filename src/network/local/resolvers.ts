/**
 * Runs a resolver on the gateway address of each node-local network that has containers. A resolver
 * that cannot listen is retried at the next change. Until then, containers use the host's name
 * servers.
 */
import type { Clock } from '../../base/clock.ts'
import { errorText, isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import { ResolvConf } from '../dns/resolv-conf.ts'
import { Resolver } from '../dns/resolver.ts'
import type { KnownNames } from '../dns/responder.ts'
import { Upstream } from '../dns/upstream.ts'
import { isLoopbackAddress } from '../ports.ts'

/** Maximum number of servers that a container will use (`MAXNS` in resolv.conf(5)). */
const SERVERS_MAX = 3

interface ResolversComponents {
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** Returns the current names. */
  readonly names: () => Promise<KnownNames>
}

/** Answers DNS queries from standalone containers. */
export class LocalResolvers {
  readonly #components: ResolversComponents
  readonly #resolvConf: ResolvConf
  readonly #upstream: Upstream
  readonly #resolvers = new Map<string, Resolver>()
  /** The host's name servers that containers can reach. */
  #hostServers: readonly string[] = []

  constructor(components: ResolversComponents) {
    const { clock, random } = components
    this.#components = components
    this.#resolvConf = new ResolvConf(clock)
    this.#upstream = new Upstream({ clock, random, servers: () => this.#resolvConf.servers() })
  }

  /** Listens on exactly these addresses. */
  async listen(addresses: ReadonlySet<string>): Promise<void> {
    // Containers cannot reach servers on the host's loopback.
    this.#hostServers = (await this.#resolvConf.servers()).filter(
      (server) => !isLoopbackAddress(server),
    )
    for (const [address, resolver] of this.#resolvers) {
      if (addresses.has(address)) continue
      this.#resolvers.delete(address)
      await resolver.close()
    }
    for (const address of addresses) {
      if (!this.#resolvers.has(address)) await this.#open(address)
    }
  }

  /**
   * Returns the name servers for a container with these gateways. If its networks have no container
   * names, the host's servers are included as a fallback for when the daemon is down. Containers
   * that rely on container names must not get this fallback, because some programs query all
   * servers in parallel and accept the first response.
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

  close(): Promise<void> {
    return this.listen(new Set())
  }

  async #open(address: string): Promise<void> {
    const components = { ...this.#components, upstream: this.#upstream }
    try {
      this.#resolvers.set(address, await Resolver.listen(components, { address }))
    } catch (error) {
      if (!isSwarmError(error, 'UNAVAILABLE')) throw error
      this.#components.log.warn(
        { address, error: errorText(error) },
        'the resolver for a node-local network cannot listen; container names will not resolve',
      )
    }
  }
}
