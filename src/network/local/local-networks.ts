/**
 * The networks of this node alone, and the containers that are on them. Docker's rules hold: on the
 * predefined `bridge` containers have no names, on others they find each other; a network goes only
 * when no container is on it.
 *
 * Invariants: changes run one after another. A container's file says what the kernel has for it,
 * and is written last; what a cut attempt left is removed by names that follow from ids. Containers
 * run on while the daemon is away, so what is there is taken over as it is.
 */
import { existsSync } from 'node:fs'
import type { Timer } from '../../base/clock.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { gatewayOf } from '../../base/ipv4.ts'
import { localKernelNames } from '../../host/kernel-names.ts'
import { isOfSwarm } from './local-network.ts'
import type {
  AttachedContainer,
  Endpoint,
  EndpointRequest,
  LocalNetwork,
  LocalNetworkRequest,
  LocalNetworks,
  NetworkMember,
  NetworkedContainer,
} from './local-network.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import type { KnownNames } from '../dns/responder.ts'
import type { NativeLoad } from '../../host/addon.ts'
import { isNetlinkError } from '../netlink/netlink-error.ts'
import { chooseAddress } from './addresses.ts'
import { LocalKernel, refusal } from './local-kernel.ts'
import type { LocalKernelComponents } from './local-kernel.ts'
import { LocalNames, withSwarmNames } from './names.ts'
import { NetworkFiles } from './network-files.ts'
import type { Place, PlacedContainer } from './network-files.ts'
import { NetworkRegistry, PREDEFINED } from './network-registry.ts'
import { cableOf, deviceFor, renamed } from './endpoints.ts'
import type { OverlayPlane } from './endpoints.ts'
import { PublishedPorts } from './published-ports.ts'
import type { PublishedPortsComponents, PublishingContainer } from './published-ports.ts'
import { LocalResolvers } from './resolvers.ts'

/** What the kernel has is looked at so often while there are containers, milliseconds. */
const REPAIR_INTERVAL_MS = 60_000

/** What networks need. */
export interface LocalNetworksComponents
  extends
    Omit<PublishedPortsComponents, 'native'>,
    Pick<LocalKernelComponents, 'enableForwarding'> {
  readonly native: NativeLoad
  /** Absent: containers are on no network of the swarm. */
  readonly overlays?: OverlayPlane
  /** Ranges that the swarm gives addresses from. */
  readonly swarmRanges: () => readonly string[]
}

/** Where things are kept and made. */
interface LocalNetworksOptions {
  readonly dataDirectory: string
  /** Path of the host's network namespace; without one this process's. */
  readonly netns?: string | undefined
  /** Where files of namespaces are made; default `/run/netns`. */
  readonly directory?: string | undefined
}

/** What leads to the kernel. */
interface Means {
  readonly kernel: LocalKernel
  readonly ports: PublishedPorts
}

/** The networks of one node. */
export class NodeLocalNetworks implements LocalNetworks, AsyncDisposable {
  readonly #components: LocalNetworksComponents
  readonly #files: NetworkFiles
  readonly #registry: NetworkRegistry
  /** A text: why this node can make no networks. */
  readonly #means: Means | string
  readonly #resolvers: LocalResolvers
  readonly #containers = new Map<string, PlacedContainer>()
  readonly #queue = new SerialQueue()
  /** Undefined after a change, until somebody asks. */
  #names: LocalNames | undefined
  #repairing: Timer | undefined
  #isClosed = false

  private constructor(
    components: LocalNetworksComponents,
    { dataDirectory }: LocalNetworksOptions,
    means: Means | string,
  ) {
    const { clock, random, log, swarmRanges } = components
    this.#components = components
    this.#means = means
    this.#files = new NetworkFiles(dataDirectory, log)
    this.#registry = new NetworkRegistry({
      clock,
      random,
      files: this.#files,
      takenRanges: async () => [
        ...swarmRanges().map((range) => ({ range, holder: 'addresses of the swarm' })),
        ...(typeof means === 'string' ? [] : await means.kernel.takenRanges(this.list())),
      ],
    })
    this.#resolvers = new LocalResolvers({ clock, random, log, names: () => this.#currentNames() })
  }

  /** Reads what is kept; containers that run on are taken over. @throws STORAGE_FULL */
  static async open(
    components: LocalNetworksComponents,
    options: LocalNetworksOptions,
  ): Promise<NodeLocalNetworks> {
    const means = await openMeans(components, options)
    const networks = new NodeLocalNetworks(components, options, means)
    await networks.#registry.load(options.dataDirectory)
    for (const one of await networks.#files.containers()) networks.#containers.set(one.id, one)
    void networks.#inTurn(() => networks.#takeOver())
    return networks
  }

  /** Removes what a daemon left in the kernel. Its containers must have ended. */
  static async purge(
    components: LocalNetworksComponents,
    options: LocalNetworksOptions,
  ): Promise<void> {
    const means = await openMeans(components, options)
    if (typeof means === 'string') return
    const { links } = means.kernel
    const files = new NetworkFiles(options.dataDirectory, components.log)
    for (const { id, places } of await files.containers()) {
      for (const place of places) await links.remove(cableOf(id, place))
      await links.removeNamespace(id)
    }
    await means.kernel.removeAll(await files.networks())
    await means.kernel.close()
  }

  list(): readonly LocalNetwork[] {
    return this.#registry.list()
  }

  find(reference: string): LocalNetwork | undefined {
    return this.#registry.find(reference)
  }

  create(request: LocalNetworkRequest): Promise<LocalNetwork> {
    return this.#inTurn(() => this.#registry.create(request))
  }

  remove(id: string): Promise<void> {
    return this.#inTurn(async () => {
      const network = this.#registry.get(id)
      const { name } = network
      if (name === PREDEFINED) {
        const message = `${name} is a pre-defined network and cannot be removed`
        throw new SwarmError('PERMISSION_DENIED', message)
      }
      const on = [...this.endpointsOf(id).values()].map(({ containerName }) => containerName)
      if (on.length > 0) {
        const message = `network ${name} has active endpoints: ${on.join(', ')}`
        throw new SwarmError('FAILED_PRECONDITION', message)
      }
      if (typeof this.#means !== 'string') await this.#means.kernel.drop(network)
      await this.#registry.remove(id)
    })
  }

  attach(container: NetworkedContainer): Promise<AttachedContainer> {
    return this.#inTurn(async () => {
      const means = this.#meansOrSay()
      const known = this.#containers.get(container.id)
      if (known !== undefined && this.#isThere(known.id)) {
        return await this.#changed(renamed(known, container.name))
      }
      try {
        await this.#detach(container.id)
        return await this.#attach(means, container)
      } catch (error) {
        // Where nothing can be made, nothing can be removed.
        if (refusal(error) === undefined) await this.#detach(container.id)
        throw refusal(error) ?? error
      }
    })
  }

  attached(containerId: string): AttachedContainer | undefined {
    const known = this.#containers.get(containerId)
    return known && this.#describe(known)
  }

  detach(containerId: string): Promise<void> {
    return this.#inTurn(() => this.#detach(containerId))
  }

  connect(containerId: string, request: EndpointRequest): Promise<Endpoint> {
    return this.#inTurn(async () => {
      const means = this.#meansOrSay()
      const known = this.#containerOf(containerId)
      if (known.places.some(({ network }) => network === request.network)) {
        const name = this.find(request.network)?.name ?? request.network
        const message = `container ${known.name} is already on network ${name}`
        throw new SwarmError('FAILED_PRECONDITION', message)
      }
      const place = await this.#plug(means, known, request)
      await this.#moved(means, { ...known, places: [...known.places, place] })
      return place
    })
  }

  disconnect(containerId: string, networkId: string): Promise<void> {
    return this.#inTurn(async () => {
      const means = this.#meansOrSay()
      const known = this.#containerOf(containerId)
      const places = known.places.filter(({ network }) => network !== networkId)
      if (places.length === known.places.length) {
        const name = this.find(networkId)?.name ?? networkId
        throw new SwarmError('NOT_FOUND', `container ${known.name} is not on network ${name}`)
      }
      await this.#keepOnly(means, known, places)
    })
  }

  rename(containerId: string, name: string): Promise<void> {
    return this.#inTurn(async () => {
      const known = this.#containers.get(containerId)
      if (known !== undefined) await this.#changed(renamed(known, name))
    })
  }

  /** Takes all containers off the swarm's networks; they run on. */
  leaveSwarm(): Promise<void> {
    return this.#inTurn(async () => {
      for (const known of this.#containers.values()) {
        const own = known.places.filter((place) => !isOfSwarm(place))
        if (own.length < known.places.length) await this.#keepOnly(this.#meansOrSay(), known, own)
      }
    }).catch((error: unknown) => this.#warn(error, 'containers keep devices of the swarm'))
  }

  /** The containers that are on networks, by id; follows all changes. */
  get placed(): ReadonlyMap<string, PlacedContainer> {
    return this.#containers
  }

  endpointsOf(networkId: string): ReadonlyMap<string, NetworkMember> {
    const found = [...this.#containers.values()].flatMap(({ id, places }) =>
      places.filter(({ network }) => network === networkId).map((place) => [id, place] as const),
    )
    return new Map(found)
  }

  /** What does not work, for people. */
  faults(): readonly string[] {
    return typeof this.#means === 'string' ? [] : this.#means.kernel.faults
  }

  /** Looks at the kernel again: by timer, and when somebody put settings of the host back. */
  repair(): Promise<void> {
    return this.#inTurn(async () => {
      if (typeof this.#means !== 'string') await this.#means.kernel.repair()
      await this.#serve()
    })
  }

  /** Stops what this process does; containers stay on their networks. */
  async close(): Promise<void> {
    this.#isClosed = true
    this.#repairing?.cancel()
    await this.#queue.settled()
    await this.#resolvers.close()
    if (typeof this.#means === 'string') return
    await this.#means.ports.close()
    await this.#means.kernel.close()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  #inTurn<T>(task: () => Promise<T>): Promise<T> {
    if (!this.#isClosed) return this.#queue.run(task)
    return Promise.reject(new SwarmError('SHUTTING_DOWN', 'networks: the daemon is stopping'))
  }

  #meansOrSay(): Means {
    if (typeof this.#means !== 'string') return this.#means
    const message = `networks of containers: this node can make none: ${this.#means}`
    throw new SwarmError('UNAVAILABLE', message)
  }

  #containerOf(id: string): PlacedContainer {
    const container = this.#containers.get(id)
    if (container !== undefined) return container
    throw new SwarmError('NOT_FOUND', `container ${id}: is on no network of this node`)
  }

  #isThere(containerId: string): boolean {
    const { kernel } = this.#meansOrSay()
    return existsSync(kernel.links.namespacePath(containerId))
  }

  /** Containers that are still there get back what ended with the last daemon. */
  async #takeOver(): Promise<void> {
    if (typeof this.#means === 'string' || this.#containers.size === 0) return
    const { kernel, ports } = this.#means
    try {
      for (const { id } of [...this.#containers.values()].filter((one) => !this.#isThere(one.id))) {
        this.#containers.delete(id)
        await this.#files.dropContainer(id)
      }
      const used = this.list().filter(({ id }) => this.endpointsOf(id).size > 0)
      for (const network of used) await kernel.ensure(network)
      await ports.restore(
        [...this.#containers.values()].map((one) => ({
          container: this.#publisher(one),
          ports: one.ports,
        })),
      )
      await this.#serve()
    } catch (error) {
      this.#warn(error, 'local networks are not whole')
    }
  }

  async #attach(means: Means, container: NetworkedContainer): Promise<AttachedContainer> {
    const { id, name, endpoints, ports, nameservers } = container
    await means.kernel.links.makeNamespace(id)
    let placed: PlacedContainer = { id, name, places: [], ports: [], nameservers }
    for (const request of endpoints) {
      const place = await this.#plug(means, placed, request)
      placed = { ...placed, places: [...placed.places, place] }
    }
    return await this.#moved(means, { ...placed, ports })
  }

  async #detach(id: string): Promise<void> {
    const known = this.#containers.get(id)
    if (typeof this.#means === 'string') return
    const { kernel, ports } = this.#means
    await ports.withdraw(id)
    for (const place of known?.places ?? []) await kernel.links.remove(cableOf(id, place))
    await kernel.links.removeNamespace(id)
    if (!this.#containers.delete(id)) return
    this.#names = undefined
    await this.#files.dropContainer(id)
  }

  /** Takes a container off all networks but these. */
  async #keepOnly(means: Means, known: PlacedContainer, places: readonly Place[]): Promise<void> {
    const unused = known.places.filter((old) => !places.some(({ device }) => device === old.device))
    for (const place of unused) await means.kernel.links.remove(cableOf(known.id, place))
    await this.#moved(means, { ...known, places })
  }

  /** Puts a container on one more network. */
  async #plug(
    { kernel }: Means,
    { id, name, places }: PlacedContainer,
    request: EndpointRequest,
  ): Promise<Place> {
    const { overlays } = this.#components
    const { aliases = [] } = request
    const device = deviceFor(request, places)
    if (overlays !== undefined && isOfSwarm(request)) {
      // What a failed attempt left leads to a namespace that is gone.
      if (!places.some(isOfSwarm)) await kernel.links.remove(cableOf(id, request))
      const endpoint = await overlays.plug(id, { network: request.network, device })
      return { ...endpoint, containerName: name, aliases, device }
    }
    const isMade = kernel.has(request.network)
    const network = isMade
      ? this.#registry.get(request.network)
      : await this.#registry.usable(request.network)
    await kernel.ensure(network)
    const held = [...this.endpointsOf(network.id).values()].map((member) => member.address)
    const address = chooseAddress(network, request.address || undefined, new Set(held))
    const prefixLength = Number(network.subnet.split('/')[1])
    const mac = await kernel.links.connect(id, {
      name: cableOf(id, request),
      bridge: kernel.bridgeOf(network),
      device,
      cidr: `${address}/${prefixLength}`,
    })
    const gateway = network.isInternal === true ? '' : network.gateway
    const member = { network: network.id, containerName: name, address, aliases }
    return { ...member, device, prefixLength, gateway, mac }
  }

  /** After a change of its places: the way outside, and ports, which are opened the first time. */
  async #moved({ kernel, ports }: Means, container: PlacedContainer): Promise<AttachedContainer> {
    const way = container.places.find(({ gateway }) => gateway !== '')
    if (way !== undefined) await kernel.links.setGateway(container.id, way)
    const opened = await ports.publish(this.#publisher(container), container.ports)
    return await this.#changed({ ...container, ports: opened })
  }

  /** Keeps what changed, and answers its names. */
  async #changed(container: PlacedContainer): Promise<AttachedContainer> {
    await this.#files.keepContainer(container)
    this.#containers.set(container.id, container)
    await this.#serve()
    return this.#describe(container)
  }

  /** Where clients reach a container's ports. */
  #publisher({ id, name, places }: PlacedContainer): PublishingContainer {
    return { id, name, address: places.find(({ gateway }) => gateway !== '')?.address }
  }

  #describe({ id, places, ports }: PlacedContainer): AttachedContainer {
    const { kernel } = this.#meansOrSay()
    const networks = places.flatMap(({ network }) => this.find(network) ?? [])
    const overlay = places.find(isOfSwarm)
    const hasNames = overlay !== undefined || networks.some(({ name }) => name !== PREDEFINED)
    const gateways = networks.map(({ gateway }) => gateway)
    const nameservers =
      overlay !== undefined && networks.length === 0
        ? [gatewayOf(`${overlay.address}/${overlay.prefixLength}`)]
        : this.#resolvers.serversFor(gateways, { hasNames })
    return { namespace: kernel.links.namespacePath(id), endpoints: places, ports, nameservers }
  }

  /** Resolvers where there are containers, and a look at the kernel from time to time. */
  async #serve(): Promise<void> {
    this.#names = undefined
    const used = this.list().filter(({ id }) => this.endpointsOf(id).size > 0)
    await this.#resolvers.listen(new Set(used.map(({ gateway }) => gateway)))
    if (used.length === 0 || this.#isClosed) return
    this.#repairing ??= this.#components.clock.after(REPAIR_INTERVAL_MS, () => {
      this.#repairing = undefined
      void this.repair().catch((error: unknown) =>
        this.#warn(error, 'local networks cannot be checked'),
      )
    })
  }

  #warn(error: unknown, message: string): void {
    if (!isSwarmError(error)) throw error
    this.#components.log.warn({ error: errorText(error) }, message)
  }

  async #currentNames(): Promise<KnownNames> {
    const swarm = await this.#components.overlays?.names()
    this.#names ??= new LocalNames(
      this.list().map((network) => ({ ...network, hasNames: network.name !== PREDEFINED })),
      [...this.#containers.values()],
    )
    return swarm === undefined ? this.#names : withSwarmNames(this.#names, swarm, this.#containers)
  }
}

async function openMeans(
  components: LocalNetworksComponents,
  options: LocalNetworksOptions,
): Promise<Means | string> {
  const { native: load, ...shared } = components
  if (load.type === 'absent') return load.reason
  const { native } = load
  const names = localKernelNames(options.dataDirectory)
  try {
    const kernel = await LocalKernel.open({ ...shared, native }, { ...options, names })
    const place = { table: names.balancerTable, netns: options.netns }
    return { kernel, ports: new PublishedPorts({ ...shared, native }, place) }
  } catch (error) {
    if (!isNetlinkError(error)) throw error
    return errorText(error)
  }
}
