/** How containers of this node alone are connected, each time that they start. */
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { isOfSwarm } from '../../network/local/local-network.ts'
import type {
  EndpointRequest,
  HostPortRequest,
  JoiningContainer,
  LocalNetworks,
} from '../../network/local/local-network.ts'
import type { ReadyImage } from '../../image/ports.ts'
import type { ContainerNetworkMode, SharedNamespace } from '../../runtime/standalone-container.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { replaceNameservers } from '../../runtime/oci/container-files.ts'
import type { SharedNamespaces, TaskNetworking } from '../../runtime/executor.ts'
import { placeOf } from './container-plan.ts'
import type { ContainerDefinition } from './container-record.ts'
import type { ContainerParts, LocalContainer } from './local-container.ts'

type Parts = Pick<ContainerParts, 'networks' | 'overlays' | 'directories'>

/** See the module. */
export class RunNetworks {
  readonly #parts: Parts
  /** @throws NOT_FOUND */
  readonly #taskOf: (reference: string) => Task

  constructor(parts: Parts, taskOf: (reference: string) => Task) {
    this.#parts = parts
    this.#taskOf = taskOf
  }

  /** With the ids of its networks in place of names. @throws NOT_FOUND, INVALID_ARGUMENT … */
  checked(wish: ContainerNetworkMode): ContainerNetworkMode {
    if (wish.type === 'container') this.#taskOf(wish.reference)
    if (wish.type !== 'networks') return wish
    try {
      return { ...wish, endpoints: wish.endpoints.map((endpoint) => this.#checked(endpoint)) }
    } catch (error) {
      if (!isSwarmError(error, 'NOT_FOUND')) throw error
      // Docker's CLI would take it for a missing image, and pull.
      throw new SwarmError('INVALID_ARGUMENT', `${error.message}: see docker network ls`)
    }
  }

  /** With a port of the host for each that the image exposes, if all are to be published. */
  withExposed(
    wish: ContainerNetworkMode,
    { exposedPorts }: ReadyImage['config'],
  ): ContainerNetworkMode {
    if (wish.type !== 'networks' || !wish.publishesAll) return wish
    const exposed = exposedPorts.flatMap((text): HostPortRequest[] => {
      const [, port = '', protocol = 'tcp'] = /^(\d+)(?:\/(tcp|udp|sctp))?$/.exec(text) ?? []
      if (port === '') return []
      const kind = protocol as HostPortRequest['protocol']
      return [{ containerPort: Number(port), protocol: kind, hostAddress: '', hostPort: 0 }]
    })
    const isNew = (one: HostPortRequest): boolean =>
      !wish.ports.some((port) => {
        return port.containerPort === one.containerPort && port.protocol === one.protocol
      })
    return { ...wish, ports: [...wish.ports, ...exposed.filter(isNew)] }
  }

  /** Puts a container on its networks. @throws as `LocalNetworks.attach` */
  async placeOf(definition: ContainerDefinition): Promise<{
    readonly networking: TaskNetworking | undefined
    readonly namespaces: SharedNamespaces
  }> {
    const { network, local } = definition.wish
    const shared = {
      ...this.#shared('pid', local.processes),
      ...this.#shared('ipc', local.ipc),
      ...(local.hasHostName === true ? { uts: '' } : {}),
      ...(local.hasHostCgroups === true ? { cgroup: '' } : {}),
    }
    if (network.type === 'container') {
      const other = this.#shared('net', { container: network.reference })
      return { networking: undefined, namespaces: { ...shared, network: other['net'] ?? '' } }
    }
    if (network.type !== 'networks') return { networking: undefined, namespaces: shared }
    const { endpoints, ports } = network
    const container = { ...joining(definition, endpoints), ports }
    const attached = await this.#join(
      () => container,
      () => this.#own().attach(container),
    )
    const namespaces = { ...shared, network: attached.namespace }
    return { networking: placeOf(attached, network), namespaces }
  }

  connect(container: LocalContainer, request: EndpointRequest): Promise<void> {
    return container.redefine(async (definition) => {
      const { id, wish } = definition
      if (wish.network.type !== 'networks') {
        const kind = wish.network.type
        const message = `container ${id}: has the network "${kind}", which goes with no other`
        throw new SwarmError('FAILED_PRECONDITION', message)
      }
      const endpoint = this.#checked(request)
      const others = wish.network.endpoints.filter(({ network }) => network !== endpoint.network)
      if (this.#isAttached(container)) await this.#plug(definition, endpoint)
      return { wish: { ...wish, network: { ...wish.network, endpoints: [...others, endpoint] } } }
    })
  }

  disconnect(container: LocalContainer, networkId: string): Promise<void> {
    return container.redefine(async (definition) => {
      const { id, wish } = definition
      const endpoints = wish.network.type === 'networks' ? wish.network.endpoints : []
      const others = endpoints.filter(({ network }) => network !== networkId)
      if (wish.network.type !== 'networks' || others.length === endpoints.length) {
        const message = `container ${id} is not connected to the network ${networkId}`
        throw new SwarmError('NOT_FOUND', message)
      }
      if (this.#isAttached(container)) await this.#unplug(definition, networkId)
      return { wish: { ...wish, network: { ...wish.network, endpoints: others } } }
    })
  }

  /** A container that is about to start has no devices yet; its run will use the new definition. */
  #isAttached({ id, isAlive }: LocalContainer): boolean {
    return isAlive && this.#own().attached(id) !== undefined
  }

  /** Others find a container by the name that it has now. */
  async rename({ id, name }: ContainerDefinition): Promise<void> {
    await this.#parts.networks?.rename(id, name)
    await this.#parts.overlays?.report(id)
  }

  /** A network of this node comes before one of the swarm with the same name. */
  #checked(endpoint: EndpointRequest): EndpointRequest {
    const network = this.#own().find(endpoint.network)?.id
    const found =
      network === undefined ? this.#parts.overlays?.checked(endpoint) : { ...endpoint, network }
    if (found !== undefined) return found
    throw new SwarmError('NOT_FOUND', `network ${endpoint.network} not found`)
  }

  async #plug(definition: ContainerDefinition, endpoint: EndpointRequest): Promise<void> {
    const { id } = definition
    const read = (): JoiningContainer => {
      const now = this.#onSwarm(id)
      const isOn = now.some(({ network }) => network === endpoint.network)
      return joining(definition, isOn ? now : [...now, endpoint])
    }
    await this.#join(read, () => this.#own().connect(id, endpoint))
    await this.#moved(id)
  }

  /** The swarm's networks share a cable: only the last can be left before the swarm knows. */
  async #unplug(definition: ContainerDefinition, networkId: string): Promise<void> {
    const { id } = definition
    const isOther = ({ network }: EndpointRequest): boolean => network !== networkId
    // Its node has left the swarm.
    if (this.#own().attached(id)?.endpoints.every(isOther) === true) return
    await this.#join(
      () => joining(definition, this.#onSwarm(id).filter(isOther)),
      () => this.#own().disconnect(id, networkId),
    )
    await this.#moved(id)
  }

  async #moved(id: string): Promise<void> {
    const { directories, overlays } = this.#parts
    const place = this.#own().attached(id)
    if (place !== undefined) await replaceNameservers(directories.path(id), place.nameservers)
    await overlays?.report(id)
  }

  #onSwarm(id: string): readonly EndpointRequest[] {
    const { endpoints = [] } = this.#own().attached(id) ?? {}
    return endpoints.filter(({ network }) => this.#parts.overlays?.nameOf(network) !== undefined)
  }

  #join<T>(read: () => JoiningContainer, connect: () => Promise<T>): Promise<T> {
    const { overlays } = this.#parts
    return overlays !== undefined && read().endpoints.some(isOfSwarm)
      ? overlays.join(read, connect)
      : connect()
  }

  #own(): LocalNetworks {
    if (this.#parts.networks !== undefined) return this.#parts.networks
    const message =
      'this node cannot make networks of its own for containers: use --network host or none'
    throw new SwarmError('UNIMPLEMENTED', message)
  }

  /** @throws FAILED_PRECONDITION the other container does not run */
  #shared(kind: string, wish: SharedNamespace | undefined): Readonly<Record<string, string>> {
    if (wish === undefined) return {}
    if (wish === 'host') return { [kind]: '' }
    const { status } = this.#taskOf(wish.container)
    const pid = status.container?.pid ?? 0
    if (pid > 0 && !isTerminal(status.state)) return { [kind]: `/proc/${pid}/ns/${kind}` }
    const message = `cannot join the namespaces of container ${wish.container}: it does not run`
    throw new SwarmError('FAILED_PRECONDITION', message)
  }
}

function joining(
  { id, name, wish }: ContainerDefinition,
  endpoints: readonly EndpointRequest[],
): JoiningContainer {
  return { id, name, endpoints, nameservers: wish.spec.ContainerSpec.DNSConfig?.Nameservers }
}
