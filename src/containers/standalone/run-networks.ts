/** Connects standalone containers to their networks each time they start. */
import { SwarmError, catching, ignoreCode, isSwarmError } from '../../base/errors.ts'
import {
  PREDEFINED_NETWORK,
  isSwarmEndpoint,
  COMPOSE_LABEL,
  type AttachedContainer,
  type ContainerLink,
  type EndpointRequest,
  type HostPortRequest,
  type JoiningContainer,
  type LocalNetworks,
} from '../../network/local/local-network.ts'
import type { ReadyImage } from '../../image/interfaces.ts'
import type { ContainerNetworkMode, SharedNamespace } from '../../runtime/standalone-container.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import { ownHostNames } from '../../store/specs/name-settings.ts'
import { replaceNameservers } from '../../runtime/task-runs.ts'
import type { SharedNamespaces, TaskNetworking } from '../../runtime/executor.ts'
import { containerHostname, primaryNetworkConfig } from './container-plan.ts'
import type { ContainerDefinition } from './container-record.ts'
import type { ContainerComponents, StandaloneContainer } from './container.ts'
import { describeNetwork } from './event-networks.ts'
import { linkEnvironment, linkHostsLine, updateLinkAddress } from './legacy-links.ts'
import type { ResolvedLink } from './legacy-links.ts'
import type { NamespaceMaker } from '../../host/kernel-names.ts'
import type { JoinedNetwork } from '../../runtime/task-plan.ts'
import { readJoinedNetwork } from '../../runtime/joined-network.ts'
import type { NamespaceOwner } from './namespace-owner.ts'

interface Components extends Pick<
  ContainerComponents,
  'networks' | 'overlays' | 'directories' | 'runtimes'
> {
  /** Finds a standalone container or a task on this node. @throws NOT_FOUND, INVALID_ARGUMENT */
  readonly findOwner: (reference: string) => NamespaceOwner
}

/** A sandbox copies the configuration of its network devices once, when it starts. */
const CHANGE_NETWORKS = 'its networks can be changed only while it is stopped'

/** Validates, connects and disconnects the networks of standalone containers. */
export class RunNetworks {
  readonly #components: Components
  /** @throws NOT_FOUND */
  readonly #findContainer: (reference: string) => StandaloneContainer

  constructor(components: Components, findContainer: (reference: string) => StandaloneContainer) {
    this.#components = components
    this.#findContainer = findContainer
  }

  /**
   * Validates the network mode and replaces network names with IDs.
   * @throws NOT_FOUND or INVALID_ARGUMENT, among others
   */
  resolve(requested: ContainerNetworkMode): ContainerNetworkMode {
    if (requested.type === 'container') this.#components.findOwner(requested.reference)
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
  async attach(
    definition: ContainerDefinition,
    create?: NamespaceMaker,
  ): Promise<{
    readonly networking: TaskNetworking | undefined
    readonly namespaces: SharedNamespaces
    readonly joinedNetwork?: JoinedNetwork
    readonly hosts?: readonly string[]
    readonly env?: readonly string[]
  }> {
    const { network, local } = definition.request
    const shared = {
      ...(await this.#sharedNamespace('pid', local.processes, local.isDebug)),
      ...(await this.#sharedNamespace('ipc', local.ipc)),
      ...(local.hasHostName === true ? { uts: '' } : {}),
      ...(local.hasHostCgroups === true ? { cgroup: '' } : {}),
    }
    if (network.type === 'container') {
      const owner = this.#components.findOwner(network.reference)
      const namespaces = { ...shared, network: await this.#namespacePath(owner, 'net') }
      const joinedNetwork = await readJoinedNetwork(owner.directory)
      return { networking: undefined, namespaces, joinedNetwork }
    }
    if (network.type !== 'networks') return { networking: undefined, namespaces: shared }
    const { endpoints, ports } = network
    const links = endpoints.flatMap((endpoint) => this.#legacyLinks(definition, endpoint))
    const container = { ...toJoiningContainer(definition, endpoints), ports }
    const attached = await this.#joinNetworks(
      () => container,
      () => this.#localNetworks().attach(container, create),
    )
    const namespaces = { ...shared, network: attached.namespace }
    await this.#updateLinksTo(definition, attached)
    const ipv6Addresses = attached.endpoints.flatMap(({ ipv6 }) => ipv6?.address ?? [])
    const names = ownHostNames(containerHostname(definition), definition.request.spec.ContainerSpec)
    return {
      networking: primaryNetworkConfig(attached, network),
      namespaces,
      hosts: [
        ...ipv6Addresses.map((address) => `${address}\t${names}`),
        ...links.map(linkHostsLine),
      ],
      env: links.flatMap((link) => linkEnvironment(definition.name, link)),
    }
  }

  /**
   * Resolves an endpoint's links if it is on the default network.
   * @throws FAILED_PRECONDITION if a linked container is not running on that network
   */
  #legacyLinks({ name }: ContainerDefinition, request: EndpointRequest): readonly ResolvedLink[] {
    const networks = this.#localNetworks()
    const { network, links = [] } = request
    if (networks.find(network)?.name !== PREDEFINED_NETWORK) return []
    return links.flatMap((link) => {
      const target = this.#findLinked(link)?.definition
      // A link ends when the linked container is removed.
      if (target === undefined) return []
      const { endpoints } = networks.attached(target.id) ?? {}
      const endpoint = endpoints?.find((candidate) => candidate.network === network)
      if (endpoint !== undefined) return { alias: link.alias, target, endpoint }
      const subject = `/${target.name} AS /${name}/${link.alias}`
      const message =
        endpoints === undefined
          ? `Cannot link to a non running container: ${subject}`
          : `Cannot link to /${target.name}, as it does not belong to the default network`
      throw new SwarmError('FAILED_PRECONDITION', message)
    })
  }

  #findLinked({ name }: ContainerLink): StandaloneContainer | undefined {
    return catching(() => this.#findContainer(name), ignoreCode('NOT_FOUND'))
  }

  /** Gives a container's new address to those that link to it on the default network. */
  async #updateLinksTo(target: ContainerDefinition, attached: AttachedContainer): Promise<void> {
    const networks = this.#localNetworks()
    const networkId = networks.find(PREDEFINED_NETWORK)?.id
    const endpoint = attached.endpoints.find(({ network }) => network === networkId)
    if (endpoint === undefined) return
    for (const [id, { links = [] }] of networks.endpointsOf(endpoint.network)) {
      const directory = this.#components.directories.path(id)
      for (const { alias } of links.filter(({ name }) => name === target.id)) {
        await updateLinkAddress(directory, { alias, target, endpoint })
      }
    }
  }

  async connect(container: StandaloneContainer, request: EndpointRequest): Promise<void> {
    let connectedId: string | undefined
    await container.redefine(async (definition) => {
      const { id, request: requested } = definition
      if (requested.network.type !== 'networks') {
        const kind = requested.network.type
        const message = `container ${id}: network mode "${kind}" allows no other networks`
        throw new SwarmError('FAILED_PRECONDITION', message)
      }
      const endpoint = this.#resolveEndpoint(request)
      const isDefault = this.#localNetworks().find(endpoint.network)?.name === PREDEFINED_NETWORK
      if (isDefault && endpoint.links !== undefined) {
        const message = `container ${id}: links on the default network can be set only at creation`
        throw new SwarmError('INVALID_ARGUMENT', message)
      }
      const others = requested.network.endpoints.filter(
        ({ network }) => network !== endpoint.network,
      )
      if (this.#isAttached(container)) {
        await this.#assertNotSandboxed(id, CHANGE_NETWORKS)
        await this.#attachEndpoint(definition, endpoint)
        connectedId = endpoint.network
      }
      return {
        request: {
          ...requested,
          network: { ...requested.network, endpoints: [...others, endpoint] },
        },
      }
    })
    // A stopped container is connected when it starts.
    if (connectedId === undefined) return
    container.events.emitNetwork('connect', describeNetwork(this.#components, connectedId))
  }

  async disconnect(container: StandaloneContainer, networkId: string): Promise<void> {
    await container.redefine(async (definition) => {
      const { id, request: requested } = definition
      const endpoints = requested.network.type === 'networks' ? requested.network.endpoints : []
      const others = endpoints.filter(({ network }) => network !== networkId)
      if (requested.network.type !== 'networks' || others.length === endpoints.length) {
        const message = `container ${id} is not connected to the network ${networkId}`
        throw new SwarmError('NOT_FOUND', message)
      }
      if (this.#isAttached(container)) {
        await this.#assertNotSandboxed(id, CHANGE_NETWORKS)
        await this.#detachEndpoint(definition, networkId)
      }
      return { request: { ...requested, network: { ...requested.network, endpoints: others } } }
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
    const network = this.#localNetworks().find(endpoint.network)
    if (network === undefined) {
      const found = this.#components.overlays?.checked(endpoint)
      if (found === undefined)
        throw new SwarmError('NOT_FOUND', `network ${endpoint.network} not found`)
      assertSwarmEndpoint(endpoint)
      return found
    }
    const resolved = { ...endpoint, network: network.id }
    this.#localNetworks().validate(resolved)
    if (network.name !== PREDEFINED_NETWORK || endpoint.links === undefined) return resolved
    // A link on the default network refers to one container, even if that is renamed.
    const links = endpoint.links.map((link) => {
      const target = this.#findLinked(link)
      if (target !== undefined) return { ...link, name: target.id }
      const message = `could not get container for ${link.name}: No such container: ${link.name}`
      throw new SwarmError('INVALID_ARGUMENT', message)
    })
    return { ...resolved, links }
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

  /** @throws FAILED_PRECONDITION */
  async #assertNotSandboxed(
    id: string,
    consequence: string,
    directory = this.#components.directories.path(id),
  ): Promise<void> {
    if ((await this.#components.runtimes.of(directory)).isolation !== 'sandbox') return
    const message = `container ${id} runs in a sandbox, so ${consequence}`
    throw new SwarmError('FAILED_PRECONDITION', message)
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
  async #sharedNamespace(
    kind: string,
    requested: SharedNamespace | undefined,
    mayJoinTask = false,
  ): Promise<Readonly<Record<string, string>>> {
    if (requested === undefined) return {}
    if (requested === 'host') return { [kind]: '' }
    const owner = this.#components.findOwner(requested.container)
    if (owner.local !== undefined || mayJoinTask)
      return { [kind]: await this.#namespacePath(owner, kind) }
    const problem = `container ${owner.name} is a task, so only its network can be joined`
    throw new SwarmError(
      'FAILED_PRECONDITION',
      `${problem}; use skein debug or exec instead of --${kind}`,
    )
  }

  async #namespacePath(
    { id, name, task, directory }: NamespaceOwner,
    kind: string,
  ): Promise<string> {
    // The process on the host is only the sandbox's kernel, which may use the host's namespaces.
    await this.#assertNotSandboxed(id, 'other containers cannot join its namespaces', directory)
    const { status } = task
    const pid = status.container?.pid ?? 0
    if (pid > 0 && !isTerminal(status.state)) return `/proc/${pid}/ns/${kind}`
    const message = `cannot join the namespaces of stopped container ${name}`
    throw new SwarmError('FAILED_PRECONDITION', message)
  }
}

/** Rejects the settings that only node-local networks have. @throws UNIMPLEMENTED */
function assertSwarmEndpoint(request: EndpointRequest): void {
  const { network, ipv6Address, linkLocalAddresses, mac, device, links = [] } = request
  const settings = {
    '--ip6': ipv6Address,
    '--link-local-ip': linkLocalAddresses,
    '--mac-address': mac,
    'an interface name': device,
    'a link with an alias': links.find(({ name, alias }) => name !== alias),
  }
  const [setting] = Object.entries(settings).find(([, value]) => value !== undefined) ?? []
  if (setting === undefined) return
  const message = `network ${network}: ${setting} is supported only on node-local networks`
  throw new SwarmError('UNIMPLEMENTED', message)
}

function toJoiningContainer(
  { id, name, request: requested }: ContainerDefinition,
  endpoints: readonly EndpointRequest[],
): JoiningContainer {
  const { Hostname: hostname, Labels: labels, DNSConfig: dns } = requested.spec.ContainerSpec
  const naming = { hostname: hostname || undefined, project: labels?.[COMPOSE_LABEL] }
  return { id, name, endpoints, ...naming, nameservers: dns?.Nameservers }
}
