/**
 * The public types of node-local networks. These networks are not in the store. Standalone
 * containers (`docker run`) use them whether or not the node is in a swarm.
 */
import { IDENTIFIER_DIGITS } from '../../base/identifiers.ts'
import type { NamespaceMaker } from '../../host/kernel-names.ts'

/** Name of the network that always exists. */
export const PREDEFINED_NETWORK = 'bridge'

type StringMap = Readonly<Record<string, string>>

/** A range that is divided into subnets for networks (`--default-address-pool`). */
export interface AddressPool {
  /** A CIDR such as `10.10.0.0/16`. */
  readonly base: string
  /** Prefix length of each subnet. */
  readonly size: number
}

/** The settings of one IPv4 or IPv6 subnet. */
export interface SubnetRequest {
  /** A CIDR such as `172.18.0.0/16`. */
  readonly subnet: string
  readonly gateway?: string | undefined
  /** The part of the subnet from which addresses are allocated. Defaults to all of it. */
  readonly ipRange?: string | undefined
  /** Addresses that no container gets, by name. */
  readonly auxAddresses?: StringMap | undefined
}

export interface Subnet extends SubnetRequest {
  /** The host's address in the subnet. */
  readonly gateway: string
  /** Set if the subnet comes from a pool. It may then change while the network is unused. */
  readonly isAutomatic?: boolean | undefined
  /** An IPv6 subnet's settings as the user spelled them, because clients compare them as text. */
  readonly given?: SubnetRequest | undefined
}

/** The parameters for creating a network. */
export interface LocalNetworkRequest {
  /** Defaults to a random ID. */
  readonly id?: string | undefined
  readonly name: string
  readonly labels?: StringMap | undefined
  readonly options?: StringMap | undefined
  /** A family without a subnet gets one from the address pools. */
  readonly subnets?: readonly SubnetRequest[] | undefined
  readonly hasIpv6?: boolean | undefined
  /** If set, containers on the network have no external connectivity. */
  readonly isInternal?: boolean | undefined
  /** This and `ipamOptions` have no effect, but clients expect to read them back. */
  readonly isAttachable?: boolean | undefined
  readonly ipamOptions?: StringMap | undefined
}

/** A network that uses the `bridge` driver. */
export interface LocalNetwork extends LocalNetworkRequest {
  /** 64 digits and lower-case letters. */
  readonly id: string
  /** An RFC 3339 timestamp. */
  readonly createdAt: string
  /** Whether the user chose any of the subnets. */
  readonly isRangeFixed: boolean
  /** The IPv4 subnets, followed by the IPv6 ones. */
  readonly subnets: readonly Subnet[]
  /** The first IPv4 subnet and its gateway, which is where the network's resolver listens. */
  readonly subnet: string
  readonly gateway: string
}

/** A request to connect a container to a network. */
export interface EndpointRequest {
  /** The network's ID. */
  readonly network: string
  /** Defaults to a free address. */
  readonly address?: string | undefined
  /** Extra DNS names for the container on this network, in addition to its name and ID. */
  readonly aliases?: readonly string[] | undefined
  /** Defaults to a free address if the network has IPv6. */
  readonly ipv6Address?: string | undefined
  /** Additional addresses in 169.254.0.0/16 or fe80::/10. */
  readonly linkLocalAddresses?: readonly string[] | undefined
  /** Defaults to a MAC address that is derived from the IPv4 address. */
  readonly mac?: string | undefined
  /** The name of the container's interface. Defaults to the first unused `ethN`. */
  readonly device?: string | undefined
  /** The network with the highest priority provides the default route. Defaults to 0. */
  readonly gatewayPriority?: number | undefined
  readonly links?: readonly ContainerLink[] | undefined
}

/** Another name by which only the linking container knows a container (`--link name:alias`). */
export interface ContainerLink {
  readonly name: string
  readonly alias: string
}

/** A request to publish a port on the host. */
export interface HostPortRequest {
  readonly containerPort: number
  readonly protocol: 'tcp' | 'udp' | 'sctp'
  /** Empty means all of the host's addresses. */
  readonly hostAddress: string
  /** Zero means any free port. */
  readonly hostPort: number
  /** If set, a free port from `hostPort` up to this one is used (`-p 8000-8010:80`). */
  readonly hostPortLast?: number | undefined
}

/** A container's connection to a network. */
export interface Endpoint extends EndpointRequest {
  readonly address: string
  /** Prefix length of the subnet. */
  readonly prefixLength: number
  readonly gateway: string
  readonly mac: string
  /** Set if the network has IPv6. */
  readonly ipv6?: Pick<Endpoint, 'address' | 'prefixLength' | 'gateway'> | undefined
}

/** An endpoint as listed by its network. */
export interface NetworkMember extends Endpoint {
  readonly containerName: string
}

/** A container's network resources, which are set up before its process starts. */
export interface AttachedContainer {
  /** Path of its network namespace. */
  readonly namespace: string
  readonly endpoints: readonly Endpoint[]
  /** The published ports, with their allocated host ports. */
  readonly ports: readonly HostPortRequest[]
  readonly nameservers: readonly string[]
}

/** A container to connect to networks. */
export interface NetworkedContainer {
  readonly id: string
  readonly name: string
  /** If empty, the container has only loopback. */
  readonly endpoints: readonly EndpointRequest[]
  readonly ports: readonly HostPortRequest[]
  /** The hostname, if the user chose one. It resolves like an alias. */
  readonly hostname?: string | undefined
  /** The Compose project, whose networks are searched first when the container resolves a name. */
  readonly project?: string | undefined
  /** Name servers for external names (`--dns`). Defaults to the host's. */
  readonly nameservers?: readonly string[] | undefined
}

/** The label that names the Compose project of a container or network. */
export const COMPOSE_LABEL = 'com.docker.compose.project'

/** This node's local networks. Implemented in `network/local/`. */
export interface LocalNetworks {
  /** The address pools that the user configured. */
  readonly addressPools: readonly AddressPool[]
  /** Returns all networks sorted by name, including the predefined `bridge`. */
  list(): readonly LocalNetwork[]
  /** Finds a network by ID, name or ID prefix. */
  find(reference: string): LocalNetwork | undefined
  /** @throws INVALID_ARGUMENT, ALREADY_EXISTS, or RESOURCE_EXHAUSTED if no subnet is free */
  create(request: LocalNetworkRequest): Promise<LocalNetwork>
  /** @throws NOT_FOUND, FAILED_PRECONDITION if in use, or PERMISSION_DENIED if predefined */
  remove(id: string): Promise<void>
  /** Checks that the requested addresses belong to the network. @throws INVALID_ARGUMENT */
  validate(request: EndpointRequest): void
  /**
   * Creates the container's namespace, connects it to its networks and publishes its ports. Calling
   * it again after a daemon crash returns the existing state.
   * @throws UNAVAILABLE if this node cannot create networks, FAILED_PRECONDITION if a port or
   * address is taken, NOT_FOUND or RUNTIME_FAILED
   */
  attach(container: NetworkedContainer, create?: NamespaceMaker): Promise<AttachedContainer>
  /** Returns the container's current network state, or undefined if it is not attached. */
  attached(containerId: string): AttachedContainer | undefined
  /** Undoes {@link attach}. Idempotent. */
  detach(containerId: string): Promise<void>
  /** Connects a running container to another network. @throws the same errors as {@link attach} */
  connect(containerId: string, endpoint: EndpointRequest): Promise<Endpoint>
  /** @throws NOT_FOUND */
  disconnect(containerId: string, networkId: string): Promise<void>
  /** Changes the container's DNS name. */
  rename(containerId: string, name: string): Promise<void>
  /** Returns the network's current endpoints by container ID. */
  endpointsOf(networkId: string): ReadonlyMap<string, NetworkMember>
}

/** Whether the ID has the form of a swarm network ID. The network need not exist any more. */
export function isSwarmEndpoint({ network }: Pick<EndpointRequest, 'network'>): boolean {
  return network.length === IDENTIFIER_DIGITS
}

/** A container with all the networks that it should be connected to. */
export type JoiningContainer = Omit<NetworkedContainer, 'ports'>

/** Connects standalone containers to the swarm's attachable networks. Implemented in `daemon/`. */
export interface AttachableNetworks {
  nameOf(networkId: string): string | undefined
  /**
   * Validates a request and resolves its network to an ID.
   * @throws NOT_FOUND, or PERMISSION_DENIED if the network is not attachable, among others
   */
  checked(request: EndpointRequest): EndpointRequest
  /**
   * Stores the container's attachment in the swarm, and then calls `connect`. The operation is
   * queued, so `read` is called to get the container's current state when the operation runs.
   * @throws NO_LEADER, or the same errors as {@link checked}
   */
  join<T>(read: () => JoiningContainer, connect: () => Promise<T>): Promise<T>
  /** Reports a rename or disconnect to the swarm, now or as soon as the swarm has a leader. */
  report(containerId: string): Promise<void>
  /** Reserves the container's address across restarts, until {@link release}. */
  hold(containerId: string): void
  release(containerId: string): Promise<void>
}
