/**
 * Publishes the ports of standalone containers, using the same load balancer drivers as the swarm.
 * The userspace balancer listens on each port, which reserves the port and serves loopback clients.
 * If nftables is available, the kernel handles all other traffic, and its table outlives the
 * daemon.
 */
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { isIpv6Host } from '../../host/host-addresses.ts'
import type { HostPortRequest } from './local-network.ts'
import type { LimitationReporter } from '../../store/tables/node-limitations.ts'
import { LayeredBalancer } from '../layered-balancer.ts'
import type { Native } from '../../host/addon.ts'
import { NftablesBalancer } from '../nftables/balancer.ts'
import { nftAdvice } from '../plane/capabilities.ts'
import {
  ANY_ADDRESS,
  type BalancerFailure,
  type LoadBalancer,
  type VirtualServer,
} from '../interfaces.ts'
import type { KernelRepairs } from '../repair/kernel-repairs.ts'
import { UserspaceBalancer } from '../userspace/balancer.ts'
import type { BaseComponents } from '../../base/components.ts'
import { expectsLateReplies } from '../late-replies.ts'

/** The range for automatically assigned host ports. It matches Linux's ephemeral range. */
const EPHEMERAL_PORTS = { first: 32_768, last: 60_999 } as const

/** Maximum number of ports to try when assigning one automatically. */
const ATTEMPTS_MAX = 64

/** A published port with a specific host port. */
export type HostPort = Pick<
  HostPortRequest,
  'containerPort' | 'protocol' | 'hostAddress' | 'hostPort'
>

/** A container that publishes ports, and the address that they forward to. */
export interface PublishingContainer {
  readonly id: string
  readonly name: string
  /** Undefined if the container is not on any network that external clients can reach. */
  readonly address: string | undefined
  /** If undefined, IPv6 clients are forwarded to `address` in userspace. */
  readonly ipv6Address?: string | undefined
}

export interface PublishedPortsComponents extends BaseComponents {
  readonly native: Native
  readonly limitations?: LimitationReporter | undefined
  /** If omitted, only the periodic check finds the changes of other programs. */
  readonly repairs?: KernelRepairs | undefined
  readonly raiseUdpTimeouts?: () => Promise<void>
  /** Describes whatever is using a host port, if that is known. */
  readonly holderOf?: ((port: HostPort) => Promise<string | undefined>) | undefined
}

/** Identifies the nftables table to use. */
interface PublishedPortsOptions {
  readonly table: string
  readonly netns?: string | undefined
}

interface Publication {
  readonly container: PublishingContainer
  readonly ports: readonly HostPort[]
}

/** Opens and closes ports on this host. Calls must not overlap. */
export class PublishedPorts {
  readonly #components: PublishedPortsComponents
  readonly #options: PublishedPortsOptions
  /** Keyed by container ID. */
  readonly #published = new Map<string, Publication>()
  #balancer: LoadBalancer | undefined
  readonly #families = isIpv6Host() ? (['ipv4', 'ipv6'] as const) : (['ipv4'] as const)
  /** The next port to assign. It rotates, because clients may still try a recently closed port. */
  #nextPort: number
  #failures: readonly BalancerFailure[] = []

  constructor(components: PublishedPortsComponents, options: PublishedPortsOptions) {
    this.#components = components
    this.#options = options
    const { first, last } = EPHEMERAL_PORTS
    this.#nextPort = first + components.random.integer(last - first + 1)
  }

  /**
   * Opens the ports and returns them with their assigned numbers. If they are already open, they
   * are redirected to the container's new address.
   * @throws FAILED_PRECONDITION if a port is taken, in which case none stays open
   */
  async publish(
    container: PublishingContainer,
    requests: readonly HostPortRequest[],
  ): Promise<readonly HostPort[]> {
    const existing = this.#published.get(container.id)
    // If nothing changed, keep the existing connections.
    const isSameTarget =
      existing?.container.address === container.address &&
      existing?.container.ipv6Address === container.ipv6Address
    if (isSameTarget && existing?.ports === requests) return existing.ports
    await this.unpublish(container.id)
    const ports: HostPort[] = []
    try {
      for (const request of requests) {
        ports.push(await this.#openPort({ container, ports: [...ports] }, request))
      }
      await this.#serveUdp({ container, ports })
    } catch (error) {
      await this.unpublish(container.id)
      throw error
    }
    return ports
  }

  /** Closes a container's ports and their connections. */
  async unpublish(containerId: string): Promise<void> {
    const existing = this.#published.get(containerId)
    if (existing === undefined) return
    this.#published.delete(containerId)
    const removed = this.#buildServers(existing).map(({ id }) => id)
    if (removed.length > 0)
      this.#failures = await (await this.#driver()).change({ set: [], removed })
  }

  /** Adopts the ports that an earlier daemon opened, and closes any others in its table. */
  async restore(publications: readonly Publication[]): Promise<void> {
    for (const item of publications) this.#published.set(item.container.id, item)
    const servers = publications.flatMap((item) => this.#buildServers(item))
    this.#failures = await (await this.#driver()).apply(servers)
    for (const { message } of this.#failures) {
      this.#components.log.warn({ error: message }, 'could not reopen a published port')
    }
    await this.ensureTimeouts()
  }

  /** Keeps idle UDP flows in the kernel for longer if a port needs that. */
  async ensureTimeouts(): Promise<void> {
    const ports = this.#published.values().flatMap((publication) => publication.ports)
    if (!ports.some(({ protocol, hostPort }) => expectsLateReplies(protocol, hostPort))) return
    await this.#components.raiseUdpTimeouts?.()
  }

  /** Describes the ports that could not be reopened. */
  get problems(): readonly string[] {
    return this.#failures.map(({ message }) => message)
  }

  async retry(): Promise<void> {
    if (this.#failures.length === 0) return
    this.#failures = await (await this.#driver()).change({ set: [], removed: [] })
  }

  /** Stops serving in this process. The kernel keeps forwarding. */
  async close(): Promise<void> {
    await this.#balancer?.close()
  }

  /**
   * Gives the reserved UDP ports their backend. They share one change, because each change to a UDP
   * port reads the whole conntrack table, and a range can have thousands of ports.
   */
  async #serveUdp(publication: Publication): Promise<void> {
    const set = this.#buildServers(publication).filter(({ protocol }) => protocol === 'udp')
    if (set.length === 0) return
    await this.ensureTimeouts()
    this.#failures = await (await this.#driver()).change({ set, removed: [] })
  }

  async #openPort(before: Publication, request: HostPortRequest): Promise<HostPort> {
    let failure: SwarmError | undefined
    for (const hostPort of this.#candidates(request)) {
      const { containerPort, protocol, hostAddress } = request
      const port = { containerPort, protocol, hostAddress, hostPort }
      failure = await this.#tryPort(before, port)
      if (failure === undefined) return port
    }
    throw (
      failure ?? new SwarmError('INVALID_ARGUMENT', 'invalid port range: it ends before it begins')
    )
  }

  /** Opens a port. Returns an error if it is unavailable. */
  async #tryPort(before: Publication, port: HostPort): Promise<SwarmError | undefined> {
    const holder = this.#findContainerUsing(before, port)
    if (holder !== undefined) return portTakenError(port, `container ${holder}`)
    const publication = { ...before, ports: [...before.ports, port] }
    const set = this.#buildServers({ ...before, ports: [port] }).map((server) =>
      server.protocol === 'udp' ? { ...server, backends: [] } : server,
    )
    const ids = set.map(({ id }) => id)
    const driver = await this.#driver()
    const failures = set.length === 0 ? [] : await driver.change({ set, removed: [] })
    const failure = failures.find(({ id }) => ids.includes(id))
    if (failure === undefined) {
      this.#published.set(before.container.id, publication)
      return undefined
    }
    await driver.change({ set: [], removed: ids })
    if (!failure.message.includes('already in use')) {
      return new SwarmError('FAILED_PRECONDITION', failure.message)
    }
    return portTakenError(port, await this.#components.holderOf?.(port))
  }

  #findContainerUsing(before: Publication, port: HostPort): string | undefined {
    const others = [...this.#published.values()].filter(
      ({ container }) => container.id !== before.container.id,
    )
    return [...others, before].find(({ ports }) => ports.some((item) => isSamePort(item, port)))
      ?.container.name
  }

  *#candidates({ hostPort, hostPortLast }: HostPortRequest): Generator<number> {
    if (hostPort !== 0) {
      for (let port = hostPort; port <= (hostPortLast ?? hostPort); port += 1) yield port
      return
    }
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt += 1) {
      const port = this.#nextPort
      this.#nextPort = port === EPHEMERAL_PORTS.last ? EPHEMERAL_PORTS.first : port + 1
      yield port
    }
  }

  #buildServers({ container, ports }: Publication): VirtualServer[] {
    const { id, address, ipv6Address } = container
    if (address === undefined) return []
    return ports.flatMap(({ containerPort, protocol, hostAddress, hostPort }) => {
      const isWildcard = hostAddress === ''
      // Only the userspace balancer can forward from IPv6 to IPv4, and it does not support SCTP.
      const families =
        protocol === 'sctp' && ipv6Address === undefined ? (['ipv4'] as const) : this.#families
      const addresses = isWildcard ? families.map((item) => ANY_ADDRESS[item]) : [hostAddress]
      const backend = { taskId: id, nodeId: '', local: true, port: containerPort, weight: 1 }
      return addresses.map((item) => ({
        id: `${id}/${protocol}/${item}/${hostPort}`,
        protocol,
        address: item,
        port: hostPort,
        backends: [
          { ...backend, address: item.includes(':') ? (ipv6Address ?? address) : address },
        ],
      }))
    })
  }

  async #driver(): Promise<LoadBalancer> {
    this.#balancer ??= await this.#openDriver()
    return this.#balancer
  }

  async #openDriver(): Promise<LoadBalancer> {
    const { native, clock, random, log, repairs } = this.#components
    const dialer = {
      dial: () => Promise.reject(new SwarmError('UNAVAILABLE', 'container: not on this node')),
    }
    const userspace = UserspaceBalancer.create({ clock, random, log, dialer })
    try {
      const kernel = await NftablesBalancer.open({ native, clock, log, repairs }, this.#options)
      return new LayeredBalancer({ kernel, userspace, log })
    } catch (error) {
      if (!isSwarmError(error)) throw error
      log.warn({ err: error }, 'serving container ports in userspace')
      const effect =
        "the ports of standalone containers hide clients' addresses and need the daemon"
      this.#components.limitations?.set('container ports', {
        affects: [],
        message: `${effect}, because the nftables balancer cannot start: ${errorText(error)}`,
        advice: `${nftAdvice(error)}, then restart the daemon`,
      })
      return userspace
    }
  }
}

function isSamePort(a: HostPort, b: HostPort): boolean {
  const isAny = ({ hostAddress }: HostPort): boolean =>
    hostAddress === '' || hostAddress === ANY_ADDRESS.ipv4
  const overlap = isAny(a) || isAny(b) || a.hostAddress === b.hostAddress
  return a.hostPort === b.hostPort && a.protocol === b.protocol && overlap
}

/**
 * Builds the error for a port that is in use. Scripts match on "port is already allocated", which
 * is Docker's wording.
 */
function portTakenError({ hostPort, protocol }: HostPort, holder: string | undefined): SwarmError {
  const owner = holder ?? 'another program'
  const message = `cannot publish ${hostPort}/${protocol}: port is already allocated to ${owner}`
  return new SwarmError('FAILED_PRECONDITION', message)
}
