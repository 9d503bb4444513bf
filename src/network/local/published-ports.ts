/**
 * Ports of containers that answer on this host, by the drivers that balance the swarm's: userspace
 * listens, which reserves the port and serves loopback, and the kernel takes what comes from
 * elsewhere, where it has nftables. Its table outlives the daemon.
 */
import type { Clock } from '../../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { isIpv6Host } from '../../host/host-addresses.ts'
import type { HostPortRequest } from './local-network.ts'
import type { Logger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import { LayeredBalancer } from '../layered-balancer.ts'
import type { Native } from '../../host/addon.ts'
import { NftablesBalancer } from '../nftables/balancer.ts'
import { ANY_ADDRESS } from '../ports.ts'
import type { LoadBalancer, VirtualServer } from '../ports.ts'
import { UserspaceBalancer } from '../userspace/balancer.ts'

/** Ports that are given out where none was asked for; as many as Linux gives to clients. */
const FREE_PORTS = { first: 32_768, last: 60_999 } as const

/** Ports that are tried before a container is refused one. */
const ATTEMPTS_MAX = 64

/** A port that answers, or is to. */
export type HostPort = Pick<
  HostPortRequest,
  'containerPort' | 'protocol' | 'hostAddress' | 'hostPort'
>

/** A container with ports, and where it has them. */
export interface PublishingContainer {
  readonly id: string
  readonly name: string
  /** Undefined: on no network by which the host's clients could come. */
  readonly address: string | undefined
}

/** What opening ports needs. */
export interface PublishedPortsComponents {
  readonly native: Native
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** Who has a port of this host, if that is known; for people. */
  readonly holderOf?: ((port: HostPort) => Promise<string | undefined>) | undefined
}

/** Where the kernel does its part. */
interface PublishedPortsOptions {
  readonly table: string
  readonly netns?: string | undefined
}

interface Publication {
  readonly container: PublishingContainer
  readonly ports: readonly HostPort[]
}

/** Opens and closes ports of this host. One call at a time. */
export class PublishedPorts {
  readonly #components: PublishedPortsComponents
  readonly #options: PublishedPortsOptions
  /** By id of the container. */
  readonly #published = new Map<string, Publication>()
  #balancer: LoadBalancer | undefined
  readonly #families = isIpv6Host() ? (['ipv4', 'ipv6'] as const) : (['ipv4'] as const)
  /** The free port to try first: one that was just closed may still be asked for. */
  #nextFree: number

  constructor(components: PublishedPortsComponents, options: PublishedPortsOptions) {
    this.#components = components
    this.#options = options
    const { first, last } = FREE_PORTS
    this.#nextFree = first + components.random.integer(last - first + 1)
  }

  /**
   * Opens the ports and gives them with the numbers that were found, or leads them to the
   * container's new address. @throws FAILED_PRECONDITION one is taken; then none is open
   */
  async publish(
    container: PublishingContainer,
    requests: readonly HostPortRequest[],
  ): Promise<readonly HostPort[]> {
    const known = this.#published.get(container.id)
    // What did not change keeps its connections.
    if (known?.container.address === container.address && known?.ports === requests) {
      return known.ports
    }
    await this.withdraw(container.id)
    const ports: HostPort[] = []
    try {
      for (const request of requests) {
        ports.push(await this.#openOne({ container, ports: [...ports] }, request))
      }
    } catch (error) {
      await this.withdraw(container.id)
      throw error
    }
    return ports
  }

  /** Closes a container's ports and ends their connections. */
  async withdraw(containerId: string): Promise<void> {
    const known = this.#published.get(containerId)
    if (known === undefined) return
    this.#published.delete(containerId)
    const removed = this.#serversOf(known).map(({ id }) => id)
    if (removed.length > 0) await (await this.#driver()).change({ set: [], removed })
  }

  /** Takes over what an earlier daemon opened, all of it: what else its table has is closed. */
  async restore(publications: readonly Publication[]): Promise<void> {
    for (const one of publications) this.#published.set(one.container.id, one)
    const servers = publications.flatMap((one) => this.#serversOf(one))
    const faults = await (await this.#driver()).apply(servers)
    for (const { message } of faults) {
      this.#components.log.warn({ error: message }, 'a published port cannot be opened again')
    }
  }

  /** Stops serving in this process; what the kernel does goes on. */
  async close(): Promise<void> {
    await this.#balancer?.close()
  }

  async #openOne(before: Publication, request: HostPortRequest): Promise<HostPort> {
    let fault: SwarmError | undefined
    for (const hostPort of this.#candidates(request)) {
      const { containerPort, protocol, hostAddress } = request
      const port = { containerPort, protocol, hostAddress, hostPort }
      fault = await this.#tryPort(before, port)
      if (fault === undefined) return port
    }
    throw fault ?? new SwarmError('INVALID_ARGUMENT', 'port: a range must not end before it begins')
  }

  /** Opens a port; why it cannot be had. */
  async #tryPort(before: Publication, port: HostPort): Promise<SwarmError | undefined> {
    const holder = this.#ownHolder(before, port)
    if (holder !== undefined) return taken(port, `container ${holder}`)
    const publication = { ...before, ports: [...before.ports, port] }
    const set = this.#serversOf({ ...before, ports: [port] })
    const ids = set.map(({ id }) => id)
    const driver = await this.#driver()
    const faults = set.length === 0 ? [] : await driver.change({ set, removed: [] })
    const fault = faults.find(({ id }) => ids.includes(id))
    if (fault === undefined) {
      this.#published.set(before.container.id, publication)
      return undefined
    }
    await driver.change({ set: [], removed: ids })
    if (!fault.message.includes('already in use')) {
      return new SwarmError('FAILED_PRECONDITION', fault.message)
    }
    return taken(port, await this.#components.holderOf?.(port))
  }

  #ownHolder(before: Publication, port: HostPort): string | undefined {
    const others = [...this.#published.values()].filter(
      ({ container }) => container.id !== before.container.id,
    )
    return [...others, before].find(({ ports }) => ports.some((one) => isSamePort(one, port)))
      ?.container.name
  }

  *#candidates({ hostPort, hostPortLast }: HostPortRequest): Generator<number> {
    if (hostPort !== 0) {
      for (let port = hostPort; port <= (hostPortLast ?? hostPort); port += 1) yield port
      return
    }
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt += 1) {
      const port = this.#nextFree
      this.#nextFree = port === FREE_PORTS.last ? FREE_PORTS.first : port + 1
      yield port
    }
  }

  #serversOf({ container, ports }: Publication): VirtualServer[] {
    const { id, address } = container
    if (address === undefined) return []
    return ports.flatMap(({ containerPort, protocol, hostAddress, hostPort }) => {
      const isEverywhere = hostAddress === ''
      // Userspace, which alone leads from IPv6 to an IPv4 address, speaks no SCTP.
      const families = protocol === 'sctp' ? (['ipv4'] as const) : this.#families
      const addresses = isEverywhere ? families.map((one) => ANY_ADDRESS[one]) : [hostAddress]
      const backend = { taskId: id, nodeId: '', local: true, address, port: containerPort }
      return addresses.map((one) => ({
        id: `${id}/${protocol}/${one}/${hostPort}`,
        protocol,
        address: one,
        port: hostPort,
        backends: [{ ...backend, weight: 1 }],
      }))
    })
  }

  async #driver(): Promise<LoadBalancer> {
    this.#balancer ??= await this.#openDriver()
    return this.#balancer
  }

  async #openDriver(): Promise<LoadBalancer> {
    const { native, clock, random, log } = this.#components
    const dialer = {
      dial: () => Promise.reject(new SwarmError('UNAVAILABLE', 'container: is not on this node')),
    }
    const userspace = UserspaceBalancer.create({ clock, random, log, dialer })
    try {
      const kernel = await NftablesBalancer.open({ native, clock, log }, this.#options)
      return new LayeredBalancer({ kernel, userspace, log })
    } catch (error) {
      if (!isSwarmError(error)) throw error
      log.warn({ error: errorText(error) }, 'ports of containers are served in userspace')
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

/** Programs look for the words in the middle, which are Docker's. */
function taken({ hostPort, protocol }: HostPort, holder: string | undefined): SwarmError {
  const who = holder === undefined ? 'by another program' : `by ${holder}`
  const message = `port ${hostPort}/${protocol}: port is already allocated, ${who}`
  return new SwarmError('FAILED_PRECONDITION', message)
}
