/**
 * Networks of one node, as those who create, list and use them see them. They are not in the
 * store: a container of this node alone (`docker run`) is on them, in a swarm or not.
 */
import { IDENTIFIER_DIGITS } from '../../base/identifiers.ts'

type Texts = Readonly<Record<string, string>>

/** What a network is made from. */
export interface LocalNetworkRequest {
  /** Absent: a random one. */
  readonly id?: string | undefined
  readonly name: string
  readonly labels?: Texts | undefined
  readonly options?: Texts | undefined
  /** `172.18.0.0/16`; absent: a free one. */
  readonly subnet?: string | undefined
  readonly gateway?: string | undefined
  /** Its containers reach nothing outside. */
  readonly isInternal?: boolean | undefined
}

/** A network with the driver `bridge`. */
export interface LocalNetwork extends LocalNetworkRequest {
  /** 64 digits and lower-case letters. */
  readonly id: string
  /** RFC 3339 */
  readonly createdAt: string
  /** Whether its user named the range; else it may get another while no container is on it. */
  readonly isRangeFixed: boolean
  readonly subnet: string
  readonly gateway: string
}

/** How a container wants to be on a network. */
export interface EndpointRequest {
  /** Its id. */
  readonly network: string
  /** Absent: a free one. */
  readonly address?: string | undefined
  /** Names by which others on this network find the container, besides its own name and id. */
  readonly aliases?: readonly string[] | undefined
}

/** A port that is to answer on the host. */
export interface HostPortRequest {
  readonly containerPort: number
  readonly protocol: 'tcp' | 'udp' | 'sctp'
  /** Empty: all addresses of the host. */
  readonly hostAddress: string
  /** 0: a free one. */
  readonly hostPort: number
  /** Last of a range, which `hostPort` begins, of which a free one is taken (`-p 8000-8010:80`). */
  readonly hostPortLast?: number | undefined
}

/** A container's place on a network. */
export interface Endpoint extends EndpointRequest {
  readonly address: string
  /** Length of the subnet's prefix. */
  readonly prefixLength: number
  readonly gateway: string
  readonly mac: string
}

/** A container's place, as a network lists it. */
export interface NetworkMember extends Endpoint {
  readonly containerName: string
}

/** What a container is given before its process starts, and has while it is on its networks. */
export interface AttachedContainer {
  /** Path of its network namespace. */
  readonly namespace: string
  readonly endpoints: readonly Endpoint[]
  /** With the ports of the host that were found. */
  readonly ports: readonly HostPortRequest[]
  readonly nameservers: readonly string[]
}

/** The container that is on networks. */
export interface NetworkedContainer {
  readonly id: string
  readonly name: string
  /** Without any the container has loopback alone. */
  readonly endpoints: readonly EndpointRequest[]
  readonly ports: readonly HostPortRequest[]
  /** Servers that know the names outside (`--dns`); absent: the host's. */
  readonly nameservers?: readonly string[] | undefined
}

/** The networks of this node. Implemented by `network/local/`. */
export interface LocalNetworks {
  /** With the predefined `bridge`, in the order of their names. */
  list(): readonly LocalNetwork[]
  /** By id, name, or what an id begins with. */
  find(reference: string): LocalNetwork | undefined
  /** @throws INVALID_ARGUMENT, ALREADY_EXISTS, RESOURCE_EXHAUSTED no subnet is free */
  create(request: LocalNetworkRequest): Promise<LocalNetwork>
  /** @throws NOT_FOUND, FAILED_PRECONDITION containers are on it, PERMISSION_DENIED predefined */
  remove(id: string): Promise<void>
  /**
   * Makes the container's namespace, puts it on its networks and opens its ports; the same again
   * after a crash of the daemon gives what is there.
   * @throws UNAVAILABLE this node can make no networks, NOT_FOUND, RUNTIME_FAILED,
   * FAILED_PRECONDITION a port or address is taken
   */
  attach(container: NetworkedContainer): Promise<AttachedContainer>
  /** What {@link attach} gave, with what was connected since; undefined: it is on none. */
  attached(containerId: string): AttachedContainer | undefined
  /** Undoes {@link attach}. Idempotent. */
  detach(containerId: string): Promise<void>
  /** Puts a container that runs on one more network. @throws as {@link attach} */
  connect(containerId: string, endpoint: EndpointRequest): Promise<Endpoint>
  /** @throws NOT_FOUND */
  disconnect(containerId: string, networkId: string): Promise<void>
  /** Others find it by this name from now on. */
  rename(containerId: string, name: string): Promise<void>
  /** Ids and places of the containers that are on a network now. */
  endpointsOf(networkId: string): ReadonlyMap<string, NetworkMember>
}

/** Whether the id is that of a network of the swarm, also of one that is gone. */
export function isOfSwarm({ network }: Pick<EndpointRequest, 'network'>): boolean {
  return network.length === IDENTIFIER_DIGITS
}

/** A container with all networks that it is to be on. */
export type JoiningContainer = Omit<NetworkedContainer, 'ports'>

/** The swarm's part in putting a container on its networks. Implemented in `node/`. */
export interface AttachableNetworks {
  nameOf(networkId: string): string | undefined
  /** With the network's id. @throws NOT_FOUND, PERMISSION_DENIED it is not attachable … */
  checked(request: EndpointRequest): EndpointRequest
  /**
   * Calls `connect` when the swarm knows the container as `read` gives it at its turn.
   * @throws as {@link checked}; NO_LEADER
   */
  join<T>(read: () => JoiningContainer, connect: () => Promise<T>): Promise<T>
  /** Tells the swarm of a new name or a network that was left: now, or when it has a leader. */
  report(containerId: string): Promise<void>
  /** The container keeps its address between runs, until {@link release}. */
  hold(containerId: string): void
  release(containerId: string): Promise<void>
}
