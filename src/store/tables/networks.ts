/** The table of networks, and the types that attach tasks and services to them. */
import { SwarmError } from '../../base/errors.ts'
import { fields, identifier, listOf, maybe, record, text } from '../transactions/shape.ts'
import type { NetworkSpec } from '../specs/spec.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'

/**
 * A network controls connectivity: tasks can reach each other, and services' virtual addresses, if
 * they share a network. A task has a single address from its node's subnet, whichever networks it
 * is on. The network's own range is used for its services' virtual addresses.
 */
export interface Network extends StoredObject {
  readonly spec: NetworkSpec
  /**
   * CIDR range for virtual addresses (overlay) or task addresses (other drivers). The allocator
   * uses the range that the user specified, or else takes one from the cluster's pools.
   */
  readonly subnet?: string
  /** The gateway that the user specified, or else the range's first address. */
  readonly gateway?: string
  /**
   * True if a user removed the network while its last tasks were stopping. The network is deleted
   * together with those tasks. Until then the tasks keep their connections, but the network's name
   * and range can be reused. Requires the `deferredNetworkRemoval` feature.
   */
  readonly isRemoved?: boolean
}

/** The attachment of a task or an endpoint to a network. */
export interface NetworkAttachment {
  readonly networkId: string
  /** Additional names for the service on this network. */
  readonly aliases: readonly string[]
  /**
   * Only set if the network assigns its own addresses to tasks. An endpoint has one if all of its
   * service's tasks get the same.
   */
  readonly address?: string
  /** A fixed IPv6 address on a bridge with a subnet. */
  readonly ipv6Address?: string
}

/** A service's address on one network. It is the same on every node for the life of the service. */
export interface VirtualAddress {
  readonly networkId: string
  /** IPv4 address without a prefix length. */
  readonly address: string
}

/** Docker's overlay network option that encrypts traffic between nodes. */
export const ENCRYPTED_OPTION = 'encrypted'

/** Whether the network's traffic is encrypted between nodes. As in Docker, any value enables it. */
export function isEncrypted({ spec }: Pick<Network, 'spec'>): boolean {
  const { Driver: driver = '', Options: options = {} } = spec
  return (driver === '' || driver === 'overlay') && options[ENCRYPTED_OPTION] !== undefined
}

/** Whether the network is a bridge with a subnet, on which each task has a second interface. */
export function isSubnetBridge({ spec }: Pick<Network, 'spec'>): boolean {
  return spec.Driver === 'bridge' && (spec.IPAM?.Config ?? []).length > 0
}

/** @throws PERMISSION_DENIED unless standalone containers may attach to the network */
export function assertAttachable({ spec, isRemoved }: Network): void {
  const isOverlay = ['', 'overlay'].includes(spec.Driver ?? '')
  if (isOverlay && spec.Attachable === true && isRemoved !== true) return
  const advice = 'containers can join only overlay networks that were created with --attachable'
  throw new SwarmError(
    'PERMISSION_DENIED',
    `network ${spec.Name} not manually attachable: ${advice}`,
  )
}

/** The minimum shape of an optional list of {@link NetworkAttachment}s. */
export const networkAttachments = maybe(
  listOf(fields({ networkId: identifier, aliases: listOf(text), address: maybe(text) })),
)

export const networks: TableDefinition<Network, 'name'> = {
  // Names cannot contain spaces, so the key of a removed network never collides with a name.
  indexes: { name: ({ id, spec, isRemoved }) => (isRemoved === true ? ` ${id}` : spec.Name) },
  unique: {
    index: 'name',
    conflictMessage: (network) => `network with name ${network.spec.Name} already exists`,
  },
  shape: fields({
    id: identifier,
    spec: fields({ Name: text, Driver: maybe(text), IPAM: maybe(record) }),
    subnet: maybe(text),
    gateway: maybe(text),
  }),
}
