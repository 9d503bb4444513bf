/**
 * Manages node-local networks and the containers on them, following Docker's rules. Containers can
 * resolve each other by name on every network except the predefined `bridge`, and a network can be
 * removed only when it has no containers.
 *
 * Invariants: changes run one at a time. A container's file (`network-files.ts`) describes its
 * kernel state and is written last. Leftovers from an interrupted attempt can be found and removed
 * because their names are derived from IDs. Containers keep running while the daemon is down, so
 * existing state is adopted as it is.
 */
import { existsSync } from 'node:fs'
import type { Timer } from '../../base/clock.ts'
import { isSwarmError, preconditionError, SwarmError } from '../../base/errors.ts'
import { PREDEFINED_NETWORK, isSwarmEndpoint } from './local-network.ts'
import type {
  AddressPool,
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
import type { EventSink } from '../../base/event-log.ts'
import type { KnownNames } from '../dns/responder.ts'
import { assertAddressesFit, connectToBridge } from './bridge-endpoint.ts'
import { bridgeSettings } from './bridge-options.ts'
import { listProblems, openDrivers, repairDrivers } from './drivers.ts'
import type { DriverComponents, Drivers, LocalNetworksOptions } from './drivers.ts'
import { toUnavailable } from './local-kernel.ts'
import { LocalNames, withSwarmNames } from './names.ts'
import { NetworkFiles, type DeviceEndpoint, type ConnectedContainer } from './network-files.ts'
import { NetworkRegistry } from './network-registry.ts'
import {
  hostVethName,
  chooseDeviceName,
  externalEndpoints,
  toPublishingContainer,
  withName,
  type OverlayDataPlane,
} from './endpoints.ts'
import { LocalResolvers, nameserversOf, type ResolversComponents } from './resolvers.ts'
import type { NamespaceMaker } from '../../host/kernel-names.ts'
import { connectTask, dropIdleNetworks, isForTasks, type TaskConnection } from './task-bridges.ts'

/** Interval between checks of the kernel state while there are containers. */
const REPAIR_INTERVAL_MS = 60_000

export interface LocalNetworksComponents
  extends DriverComponents, Pick<ResolversComponents, 'keeper'> {
  /** If omitted, containers cannot connect to swarm networks. */
  readonly overlays?: OverlayDataPlane
  /** If omitted, no events are emitted. */
  readonly events?: EventSink | undefined
  /** Returns the swarm's address pools and the subnets of its networks. */
  readonly swarmRanges: () => readonly string[]
}

export class NodeLocalNetworks implements LocalNetworks, AsyncDisposable {
  readonly addressPools: readonly AddressPool[]
  readonly #components: LocalNetworksComponents
  readonly #files: NetworkFiles
  readonly #registry: NetworkRegistry
  /** If this is a string, it is the reason why this node cannot create networks. */
  readonly #drivers: Drivers | string
  readonly #resolvers: LocalResolvers
  readonly #containers = new Map<string, ConnectedContainer>()
  readonly #queue = new SerialQueue()
  #names = new LocalNames([], [])
  #repairTimer: Timer | undefined
  #isClosed = false

  private constructor(
    components: LocalNetworksComponents,
    { dataDirectory, addressPools: pools = [] }: LocalNetworksOptions,
    drivers: Drivers | string,
  ) {
    const { clock, random, log, swarmRanges } = components
    this.#components = components
    this.addressPools = pools
    this.#drivers = drivers
    this.#files = new NetworkFiles(dataDirectory, log)
    this.#registry = new NetworkRegistry({
      clock,
      random,
      files: this.#files,
      events: components.events,
      pools,
      takenRanges: async (id) => [
        // The leader has checked the subnet of a swarm network.
        ...(isForTasks({ id }) ? [] : swarmRanges()).map((range) => ({
          range,
          holder: 'used by the swarm',
        })),
        ...(typeof drivers === 'string'
          ? []
          : await drivers.kernel.takenRanges(this.#registry.list())),
      ],
    })
    this.#resolvers = new LocalResolvers({ ...components, names: () => this.#currentNames() })
  }

  /** Loads the stored state and adopts containers that are still running. @throws STORAGE_FULL */
  static async open(
    components: LocalNetworksComponents,
    options: LocalNetworksOptions,
  ): Promise<NodeLocalNetworks> {
    const drivers = await openDrivers(components, options)
    const networks = new NodeLocalNetworks(components, options, drivers)
    await networks.#registry.load(options.dataDirectory)
    for (const container of await networks.#files.containers())
      networks.#containers.set(container.id, container)
    void networks.#enqueue(() => networks.#adopt())
    void networks.#enqueue(() => networks.#movePredefined())
    return networks
  }

  list(): readonly LocalNetwork[] {
    return this.#registry.list().filter((network) => !isForTasks(network))
  }

  find(reference: string): LocalNetwork | undefined {
    return this.#registry.find(reference)
  }

  create(request: LocalNetworkRequest): Promise<LocalNetwork> {
    return this.#enqueue(() => this.#registry.create(request))
  }

  remove(id: string): Promise<void> {
    return this.#enqueue(async () => {
      const network = this.#registry.get(id)
      const { name } = network
      if (name === PREDEFINED_NETWORK) {
        const message = `${name} is a pre-defined network and cannot be removed`
        throw new SwarmError('PERMISSION_DENIED', message)
      }
      const names = [...this.endpointsOf(id).values()].map(({ containerName }) => containerName)
      if (names.length > 0) {
        throw preconditionError(`network ${name} has active endpoints: ${names.join(', ')}`)
      }
      if (typeof this.#drivers !== 'string') await this.#drivers.kernel.drop(network)
      await this.#registry.remove(id)
    })
  }

  validate(request: EndpointRequest): void {
    assertAddressesFit(this.#registry.get(request.network), request)
  }

  attach(container: NetworkedContainer, create?: NamespaceMaker): Promise<AttachedContainer> {
    return this.#enqueue(async () => {
      const drivers = this.#requireDrivers()
      const existing = this.#containers.get(container.id)
      if (existing !== undefined && this.#hasNamespace(existing.id)) {
        return await this.#save(withName(existing, container.name))
      }
      try {
        await this.#detach(container.id)
        await drivers.kernel.links.createNamespace(container.id, create)
        return await this.#attach(drivers, container)
      } catch (error) {
        // If this host cannot create networks, cleaning up would fail too.
        if (toUnavailable(error) === undefined) await this.#detach(container.id)
        throw toUnavailable(error) ?? error
      }
    })
  }

  /** Connects a task whose namespace exists. @throws the same errors as {@link attach} */
  attachTask(id: string, connections: readonly TaskConnection[]): Promise<void> {
    return this.#enqueue(async () => {
      const drivers = this.#requireDrivers()
      const connect = this.#addEndpoint.bind(this, drivers)
      const components = { registry: this.#registry, links: drivers.kernel.links, connect }
      try {
        await this.#save(await connectTask(components, id, connections))
      } catch (error) {
        await this.#detach(id)
        throw error
      }
    })
  }

  attached(containerId: string): AttachedContainer | undefined {
    const existing = this.#containers.get(containerId)
    return existing && this.#describe(existing)
  }

  detach(containerId: string): Promise<void> {
    return this.#enqueue(() => this.#detach(containerId))
  }

  connect(containerId: string, request: EndpointRequest): Promise<Endpoint> {
    return this.#enqueue(async () => {
      const drivers = this.#requireDrivers()
      const existing = this.#requireContainer(containerId)
      if (existing.endpoints.some(({ network }) => network === request.network)) {
        const name = this.find(request.network)?.name ?? request.network
        throw preconditionError(`container ${existing.name} is already on network ${name}`)
      }
      const endpoint = await this.#addEndpoint(drivers, existing, request)
      const endpoints = [...existing.endpoints, endpoint]
      await this.#updateRouting(drivers, { ...existing, endpoints })
      return endpoint
    })
  }

  disconnect(containerId: string, networkId: string): Promise<void> {
    return this.#enqueue(async () => {
      const drivers = this.#requireDrivers()
      const existing = this.#requireContainer(containerId)
      const endpoints = existing.endpoints.filter(({ network }) => network !== networkId)
      if (endpoints.length === existing.endpoints.length) {
        const name = this.find(networkId)?.name ?? networkId
        throw new SwarmError('NOT_FOUND', `container ${existing.name} is not on network ${name}`)
      }
      await this.#retainEndpoints(drivers, existing, endpoints)
    })
  }

  rename(containerId: string, name: string): Promise<void> {
    return this.#enqueue(async () => {
      const existing = this.#containers.get(containerId)
      if (existing !== undefined) await this.#save(withName(existing, name))
    })
  }

  /** Disconnects all containers from the swarm's networks. They keep running. */
  leaveSwarm(): Promise<void> {
    return this.#enqueue(async () => {
      for (const existing of this.#containers.values()) {
        const nodeLocal = existing.endpoints.filter((endpoint) => !isSwarmEndpoint(endpoint))
        if (nodeLocal.length === existing.endpoints.length) continue
        await this.#retainEndpoints(this.#requireDrivers(), existing, nodeLocal)
      }
    }).catch((error: unknown) => this.#warn(error, 'could not disconnect from swarm networks'))
  }

  /** A live view of the connected containers, by ID. */
  get placed(): ReadonlyMap<string, ConnectedContainer> {
    return this.#containers
  }

  endpointsOf(networkId: string): ReadonlyMap<string, NetworkMember> {
    const found = [...this.#containers.values()].flatMap(({ id, endpoints }) =>
      endpoints
        .filter(({ network }) => network === networkId)
        .map((member) => [id, member] as const),
    )
    return new Map(found)
  }

  /** Returns human-readable descriptions of the current problems. */
  problems(): readonly string[] {
    return this.#containers.size === 0 ? [] : listProblems(this.#drivers, this.#resolvers)
  }

  /**
   * Checks and repairs the kernel state, and returns whether that was necessary. Runs periodically,
   * after another program's change, and after host settings are restored.
   */
  repair(): Promise<boolean> {
    return this.#enqueue(async () => {
      if (typeof this.#drivers === 'string') return false
      const wasRepaired = await repairDrivers(this.#drivers, this.#containers)
      await this.#syncResolvers()
      return wasRepaired
    })
  }

  /** Stops this process's listeners and timers. Containers stay connected. */
  async close(): Promise<void> {
    this.#isClosed = true
    this.#repairTimer?.cancel()
    await this.#queue.settled()
    await this.#resolvers.close()
    if (typeof this.#drivers === 'string') return
    await this.#drivers.ports.close()
    await this.#drivers.kernel.close()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  #enqueue<T>(task: () => Promise<T>): Promise<T> {
    if (!this.#isClosed) return this.#queue.run(task)
    return Promise.reject(new SwarmError('SHUTTING_DOWN', 'networks: the daemon is stopping'))
  }

  #requireDrivers(): Drivers {
    if (typeof this.#drivers !== 'string') return this.#drivers
    const message = `container networks: this node cannot create networks: ${this.#drivers}`
    throw new SwarmError('UNAVAILABLE', message)
  }

  #requireContainer(id: string): ConnectedContainer {
    const container = this.#containers.get(id)
    if (container !== undefined) return container
    throw new SwarmError('NOT_FOUND', `container ${id}: not connected to any network on this node`)
  }

  #hasNamespace(containerId: string): boolean {
    const { kernel } = this.#requireDrivers()
    return existsSync(kernel.links.namespacePath(containerId))
  }

  /** Restores the ports and resolvers of containers that outlived the previous daemon. */
  async #adopt(): Promise<void> {
    if (typeof this.#drivers === 'string') return
    const { kernel, ports } = this.#drivers
    try {
      for (const { id } of [...this.#containers.values()].filter(
        (container) => !this.#hasNamespace(container.id),
      )) {
        this.#containers.delete(id)
        await this.#files.dropContainer(id)
      }
      await dropIdleNetworks(this.#registry, kernel, this.#usedNetworks())
      if (this.#containers.size === 0) return
      await kernel.ensure(this.#usedNetworks())
      await kernel.repair(this.#containers)
      await ports.restore(
        [...this.#containers.values()].map((container) => ({
          container: toPublishingContainer(container),
          ports: container.ports,
        })),
      )
      await this.#syncResolvers()
    } catch (error) {
      this.#warn(error, 'could not fully restore local networks')
    }
  }

  /** Moves the predefined network into the address pools, unless containers are using it. */
  async #movePredefined(): Promise<void> {
    const network = this.#registry.misplacedPredefined()
    if (network === undefined || this.endpointsOf(network.id).size > 0) return
    try {
      if (typeof this.#drivers !== 'string') await this.#drivers.kernel.drop(network)
      await this.#registry.reallocate(network)
    } catch (error) {
      this.#warn(error, 'could not move the default network into the address pools')
    }
  }

  async #attach(drivers: Drivers, container: NetworkedContainer): Promise<AttachedContainer> {
    const { endpoints, ports, ...identity } = container
    let connected: ConnectedContainer = { ...identity, endpoints: [], ports: [] }
    for (const request of endpoints) {
      const endpoint = await this.#addEndpoint(drivers, connected, request)
      connected = { ...connected, endpoints: [...connected.endpoints, endpoint] }
    }
    const [external] = externalEndpoints(connected.endpoints)
    const { bindAddress } = bridgeSettings((external && this.find(external.network)) ?? {})
    const bound = ports.map((port) => ({ ...port, hostAddress: port.hostAddress || bindAddress }))
    return await this.#updateRouting(drivers, { ...connected, ports: bound })
  }

  async #detach(id: string): Promise<void> {
    const existing = this.#containers.get(id)
    if (typeof this.#drivers === 'string') return
    const { kernel, ports } = this.#drivers
    await ports.unpublish(id)
    for (const old of existing?.endpoints ?? []) await kernel.links.remove(hostVethName(id, old))
    await kernel.links.removeNamespace(id)
    if (this.#containers.delete(id)) {
      await this.#files.dropContainer(id)
      await this.#syncResolvers()
    }
    await dropIdleNetworks(this.#registry, kernel, this.#usedNetworks())
  }

  #usedNetworks(): LocalNetwork[] {
    return this.#registry.list().filter(({ id }) => this.endpointsOf(id).size > 0)
  }

  /** Disconnects a container from all networks except these. */
  async #retainEndpoints(
    drivers: Drivers,
    existing: ConnectedContainer,
    endpoints: readonly DeviceEndpoint[],
  ): Promise<void> {
    const unused = existing.endpoints.filter(
      (old) => !endpoints.some(({ device }) => device === old.device),
    )
    for (const member of unused)
      await drivers.kernel.links.remove(hostVethName(existing.id, member))
    await this.#updateRouting(drivers, { ...existing, endpoints })
  }

  /** Connects a container to one more network. */
  async #addEndpoint(
    { kernel }: Drivers,
    container: ConnectedContainer,
    request: EndpointRequest,
  ): Promise<DeviceEndpoint> {
    const { overlays } = this.#components
    if (overlays !== undefined && isSwarmEndpoint(request)) {
      const { id, name, endpoints } = container
      const { aliases = [], gatewayPriority } = request
      const device = chooseDeviceName(request, endpoints)
      // Remove any veth pair left by a failed attempt, because its other end is in a deleted
      // namespace.
      if (!endpoints.some(isSwarmEndpoint)) await kernel.links.remove(hostVethName(id, request))
      const endpoint = await overlays.plug(id, { network: request.network, device })
      return { ...endpoint, containerName: name, aliases, device, gatewayPriority }
    }
    const network = kernel.has(request.network)
      ? this.#registry.get(request.network)
      : await this.#registry.ensureSubnetFree(request.network)
    await kernel.ensure([network])
    const members = [...this.endpointsOf(network.id).values()]
    return await connectToBridge(kernel, { network, members }, container, request)
  }

  /** Updates the default route and published ports after a container's endpoints change. */
  async #updateRouting(
    drivers: Drivers,
    container: ConnectedContainer,
  ): Promise<AttachedContainer> {
    const { kernel, ports } = drivers
    const external = externalEndpoints(container.endpoints)
    const ipv6 = external.flatMap((entry) => (entry.ipv6 ? [{ ...entry, ...entry.ipv6 }] : []))
    for (const route of [external[0], ipv6[0]]) {
      if (route !== undefined) await kernel.links.setGateway(container.id, route)
    }
    const opened = await ports.publish(toPublishingContainer(container), container.ports)
    return await this.#save({ ...container, ports: opened })
  }

  /** Saves a container's state and updates its DNS names. */
  async #save(container: ConnectedContainer): Promise<AttachedContainer> {
    await this.#files.saveContainer(container)
    this.#containers.set(container.id, container)
    await this.#syncResolvers()
    return this.#describe(container)
  }

  #describe({ id, endpoints, ports }: ConnectedContainer): AttachedContainer {
    const { kernel } = this.#requireDrivers()
    const nameservers = nameserversOf(endpoints, this.#registry, this.#resolvers)
    return { namespace: kernel.links.namespacePath(id), endpoints, ports, nameservers }
  }

  /** Runs a resolver on each network that has containers, and schedules the periodic repair. */
  async #syncResolvers(): Promise<void> {
    if (typeof this.#drivers === 'string') return
    const containers = [...this.#containers.values()]
    const names = new LocalNames(this.list(), containers)
    this.#names = names
    const used = this.#usedNetworks()
    if (used.length > 0) await this.#drivers.kernel.watch(() => this.repair())
    await this.#resolvers.sync({ kernel: this.#drivers.kernel, networks: used, containers, names })
    if (used.length === 0 || this.#isClosed) return
    this.#repairTimer ??= this.#components.clock.after(REPAIR_INTERVAL_MS, () => {
      this.#repairTimer = undefined
      void this.repair().catch((error: unknown) =>
        this.#warn(error, 'could not check local networks'),
      )
    })
  }

  #warn(error: unknown, message: string): void {
    if (!isSwarmError(error)) throw error
    this.#components.log.warn({ err: error }, message)
  }

  async #currentNames(): Promise<KnownNames> {
    const swarm = await this.#components.overlays?.names()
    return swarm === undefined ? this.#names : withSwarmNames(this.#names, swarm, this.#containers)
  }
}
