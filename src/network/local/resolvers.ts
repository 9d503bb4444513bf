/**
 * Resolvers for containers on this node's own networks: one on the host's address of each network
 * that has containers. What cannot listen yet is tried again with the next change; until then
 * containers are told the host's own servers.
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

/** Most servers that a container's resolver looks at (`MAXNS` of resolv.conf(5)). */
const SERVERS_MAX = 3

/** What resolvers need. */
interface ResolversComponents {
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** The names of this moment. */
  readonly names: () => Promise<KnownNames>
}

/** Answers containers' questions. */
export class LocalResolvers {
  readonly #components: ResolversComponents
  readonly #hosts: ResolvConf
  readonly #upstream: Upstream
  readonly #resolvers = new Map<string, Resolver>()
  /** The host's own servers, as far as containers reach them. */
  #outside: readonly string[] = []

  constructor(components: ResolversComponents) {
    const { clock, random } = components
    this.#components = components
    this.#hosts = new ResolvConf(clock)
    this.#upstream = new Upstream({ clock, random, servers: () => this.#hosts.servers() })
  }

  /** Answers at these addresses and no others. */
  async listen(addresses: ReadonlySet<string>): Promise<void> {
    // Those on loopback answer this host alone.
    this.#outside = (await this.#hosts.servers()).filter((server) => !isLoopbackAddress(server))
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
   * What containers are told that have the host at these addresses. Who has no names there goes on
   * with the host's own servers while this daemon is away; others must not ask them, for some
   * programs ask all at once and believe the first.
   */
  serversFor(
    addresses: readonly string[],
    { hasNames }: { readonly hasNames: boolean },
  ): readonly string[] {
    const answering = addresses.filter((address) => this.#resolvers.has(address))
    const servers = hasNames && answering.length > 0 ? answering : [...answering, ...this.#outside]
    return servers.slice(0, SERVERS_MAX)
  }

  close(): Promise<void> {
    return this.listen(new Set())
  }

  async #open(address: string): Promise<void> {
    const parts = { ...this.#components, upstream: this.#upstream }
    try {
      this.#resolvers.set(address, await Resolver.listen(parts, { address }))
    } catch (error) {
      if (!isSwarmError(error, 'UNAVAILABLE')) throw error
      this.#components.log.warn(
        { address, error: errorText(error) },
        'containers on a local network have no names: its resolver cannot listen',
      )
    }
  }
}
