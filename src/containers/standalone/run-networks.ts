/** Connects standalone containers to their networks each time they start. */
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { isSwarmEndpoint } from '../../network/local/local-network.ts'
import type {
  EndpointRequest,
  HostPortRequest,
  JoiningContainer,
  LocalNetworks,
} from '../../network/local/local-network.ts'
import { COMPOSE_LABEL } from '../../network/local/local-network.ts'
import type { ReadyImage } from '../../image/ports.ts'
import type { ContainerNetworkMode, SharedNamespace } from '../../runtime/standalone-container.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { replaceNameservers } from '../../runtime/oci/container-files.ts'
import type { SharedNamespaces, TaskNetworking } from '../../runtime/executor.ts'
import { primaryNetworkConfig } from './container-plan.ts'
import type { ContainerDefinition } from './container-record.ts'
import type { ContainerComponents, StandaloneContainer } from './container.ts'
import { describeNetwork } from './event-networks.ts'

type Components = Pick<ContainerComponents, 'networks' | 'overlays' | 'directories'>

/** Validates, connects and disconnects the networks of standalone containers. */
export class RunNetworks {
  readonly #components: Components
  /** @throws NOT_FOUND */
  readonly #findTask: (reference: string) => Task

  constructor(components: Components, findTask: (reference: string) => Task) {
    this.#components = components
    this.#findTask = findTask
  }

  /**
   * Validates the network mode and replaces network names with IDs.
   * @throws NOT_FOUND or INVALID_ARGUMENT, among others
   */
  resolve(requested: ContainerNetworkMode): ContainerNetworkMode {
    if (requested.type === 'container') this.#findTask(requested.reference)
    if (requested.type !== 'networks') return requested
    try {
      return {
        ...requested,
        endpoints: requested.endpoints.map((endpoint) => this.#resolveEndpoint(endpoint)),
      }
    } catch (error) {
      if (!isSwarmError(error, 'NOT_FOUND')) throw error
      // The docker CLI would mistake NOT_FOUND for a missing image and try to pull it.
      throw new SwarmError('INVALID_ARGUMENT', `${error.message}: see skein network ls`)
    }
  }

  /** If all ports are to be published, adds a host port for each port that the image exposes. */
  withExposed(
    requested: ContainerNetworkMode,
    { exposedPorts }: ReadyImage['config'],
  ): ContainerNetworkMode {
    if (requested.type !== 'networks' || !requested.publishesAll) return requested
    const exposed = exposedPorts.flatMap((text): HostPortRequest[] => {
      const [, port = '', protocol = 'tcp'] = /^(\d+)(?:\/(tcp|udp|sctp))?$/.exec(text) ?? []
      if (port === '') return []
      const kind = protocol as HostPortRequest['protocol']
      return [{ containerPort: Number(port), protocol: kind, hostAddress: '', hostPort: 0 }]
    })
    const isNew = (candidate: HostPortRequest): boolean =>
      !requested.ports.some((port) => {
        return (
          port.containerPort === candidate.containerPort && port.protocol === candidate.protocol
        )
      })
    return { ...requested, ports: [...requested.ports, ...exposed.filter(isNew)] }
  }

  /**
   * Attaches a container to its networks.
   * @throws the same errors as `LocalNetworks.attach`
   */
  async attach(definition: ContainerDefinition): Promise<{
    readonly networking: TaskNetworking | undefined
    readonly namespaces: SharedNamespaces
  }> {
    const { network, local } = definition.wish
    const shared = {
      ...this.#sharedNamespace('pid', local.processes),
      ...this.#sharedNamespace('ipc', local.ipc),
      ...(local.hasHostName === true ? { uts: '' } : {}),
      ...(local.hasHostCgroups === true ? { cgroup: '' } : {}),
    }
    if (network.type === 'container') {
      const other = this.#sharedNamespace('net', { container: network.reference })
      return { networking: undefined, namespaces: { ...shared, network: other['net'] ?? '' } }
    }
    if (network.type !== 'networks') return { networking: undefined, namespaces: shared }
    const { endpoints, ports } = network
    const container = { ...toJoiningContainer(definition, endpoints), ports }
    const attached = await this.#joinNetworks(
      () => container,
      () => this.#localNetworks().attach(container),
    )
    const namespaces = { ...shared, network: attached.namespace }
    return { networking: primaryNetworkConfig(attached, network), namespaces }
  }

  async connect(container: StandaloneContainer, request: EndpointRequest): Promise<void> {
    let connectedId: string | undefined
    await container.redefine(async (definition) => {
      const { id, wish: requested } = definition
      if (requested.network.type !== 'networks') {
        const kind = requested.network.type
        const message = `container ${id}: network mode "${kind}" allows no other networks`
        throw new SwarmError('FAILED_PRECONDITION', message)
      }
      const endpoint = this.#resolveEndpoint(request)
      const others = requested.network.endpoints.filter(
        ({ network }) => network !== endpoint.network,
      )
      if (this.#isAttached(container)) {
        await this.#attachEndpoint(definition, endpoint)
        connectedId = endpoint.network
      }
      return {
        wish: { ...requested, network: { ...requested.network, endpoints: [...others, endpoint] } },
      }
    })
    // A stopped container is connected when it starts.
    if (connectedId === undefined) return
    container.events.emitNetwork('connect', describeNetwork(this.#components, connectedId))
  }

  async disconnect(container: StandaloneContainer, networkId: string): Promise<void> {
    await container.redefine(async (definition) => {
      const { id, wish: requested } = definition
      const endpoints = requested.network.type === 'networks' ? requested.network.endpoints : []
      const others = endpoints.filter(({ network }) => network !== networkId)
      if (requested.network.type !== 'networks' || others.length === endpoints.length) {
        const message = `container ${id} is not connected to the network ${networkId}`
        throw new SwarmError('NOT_FOUND', message)
      }
      if (this.#isAttached(container)) await this.#detachEndpoint(definition, networkId)
      return { wish: { ...requested, network: { ...requested.network, endpoints: others } } }
    })
    container.events.emitNetwork('disconnect', describeNetwork(this.#components, networkId))
  }

  /**
   * Whether the container has network devices. One that is about to start has none yet, and its run
   * will use the new definition.
   */
  #isAttached({ id, isAlive }: StandaloneContainer): boolean {
    return isAlive && this.#localNetworks().attached(id) !== undefined
  }

  /** Updates the name by which other containers find this one. */
  async rename({ id, name }: ContainerDefinition): Promise<void> {
    await this.#components.networks?.rename(id, name)
    await this.#components.overlays?.report(id)
  }

  /** A node-local network takes precedence over a swarm network with the same name. */
  #resolveEndpoint(endpoint: EndpointRequest): EndpointRequest {
    const network = this.#localNetworks().find(endpoint.network)?.id
    const found =
      network === undefined
        ? this.#components.overlays?.checked(endpoint)
        : { ...endpoint, network }
    if (found !== undefined) return found
    throw new SwarmError('NOT_FOUND', `network ${endpoint.network} not found`)
  }

  async #attachEndpoint(definition: ContainerDefinition, endpoint: EndpointRequest): Promise<void> {
    const { id } = definition
    const read = (): JoiningContainer => {
      const current = this.#swarmEndpoints(id)
      const isConnected = current.some(({ network }) => network === endpoint.network)
      return toJoiningContainer(definition, isConnected ? current : [...current, endpoint])
    }
    await this.#joinNetworks(read, () => this.#localNetworks().connect(id, endpoint))
    await this.#onEndpointsChanged(id)
  }

  /**
   * Disconnects a running container from a network. All of its swarm networks share one veth pair,
   * so if any of them remain, the swarm must record the change first. Leaving the last swarm
   * network does not have to wait.
   */
  async #detachEndpoint(definition: ContainerDefinition, networkId: string): Promise<void> {
    const { id } = definition
    const isOther = ({ network }: EndpointRequest): boolean => network !== networkId
    // The node has left the swarm, so the endpoint is already gone.
    if (this.#localNetworks().attached(id)?.endpoints.every(isOther) === true) return
    await this.#joinNetworks(
      () => toJoiningContainer(definition, this.#swarmEndpoints(id).filter(isOther)),
      () => this.#localNetworks().disconnect(id, networkId),
    )
    await this.#onEndpointsChanged(id)
  }

  async #onEndpointsChanged(id: string): Promise<void> {
    const { directories, overlays } = this.#components
    const attached = this.#localNetworks().attached(id)
    if (attached !== undefined) await replaceNameservers(directories.path(id), attached.nameservers)
    await overlays?.report(id)
  }

  #swarmEndpoints(id: string): readonly EndpointRequest[] {
    const { endpoints = [] } = this.#localNetworks().attached(id) ?? {}
    return endpoints.filter(
      ({ network }) => this.#components.overlays?.nameOf(network) !== undefined,
    )
  }

  #joinNetworks<T>(read: () => JoiningContainer, connect: () => Promise<T>): Promise<T> {
    const { overlays } = this.#components
    return overlays !== undefined && read().endpoints.some(isSwarmEndpoint)
      ? overlays.join(read, connect)
      : connect()
  }

  #localNetworks(): LocalNetworks {
    if (this.#components.networks !== undefined) return this.#components.networks
    const message = 'this node cannot create networks for containers: use --network host or none'
    throw new SwarmError('UNIMPLEMENTED', message)
  }

  /**
   * Returns the path of the namespace to share, keyed by `kind`. An empty path means the host's
   * namespace.
   * @throws FAILED_PRECONDITION if the other container is not running
   */
  #sharedNamespace(
    kind: string,
    requested: SharedNamespace | undefined,
  ): Readonly<Record<string, string>> {
    if (requested === undefined) return {}
    if (requested === 'host') return { [kind]: '' }
    const { status } = this.#findTask(requested.container)
    const pid = status.container?.pid ?? 0
    if (pid > 0 && !isTerminal(status.state)) return { [kind]: `/proc/${pid}/ns/${kind}` }
    const message = `cannot join the namespaces of stopped container ${requested.container}`
    throw new SwarmError('FAILED_PRECONDITION', message)
  }
}

function toJoiningContainer(
  { id, name, wish: requested }: ContainerDefinition,
  endpoints: readonly EndpointRequest[],
): JoiningContainer {
  const { Hostname: hostname, Labels: labels, DNSConfig: dns } = requested.spec.ContainerSpec
  const naming = { hostname: hostname || undefined, project: labels?.[COMPOSE_LABEL] }
  return { id, name, endpoints, ...naming, nameservers: dns?.Nameservers }
}
