/** The table of networks, and how tasks and services are on them. */
import { SwarmError } from '../../base/errors.ts'
import { fields, identifier, listOf, maybe, record, text } from '../transactions/shape.ts'
import type { NetworkSpec } from '../specs/spec.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'

/**
 * Who may talk to whom: tasks reach each other, and services' virtual addresses, when they share a
 * network. A task has one address whichever networks it is on (its node's subnet); the network's
 * own range is that of its services' virtual addresses.
 */
export interface Network extends StoredObject {
  readonly spec: NetworkSpec
  /**
   * Range of virtual addresses (overlay) or of tasks' addresses (macvlan, ipvlan), CIDR; as the
   * user gave it, or from the cluster's pools. Set by the allocator.
   */
  readonly subnet?: string
  /** The range's first address or the user's choice. */
  readonly gateway?: string
  /**
   * A user removed it while its last tasks stop; it goes with them. Until then they keep their
   * connections, while its name and range are free. Needs `deferredNetworkRemoval`.
   */
  readonly isRemoved?: boolean
}

/** A network as a task or an endpoint is on it. */
export interface NetworkAttachment {
  readonly networkId: string
  /** More names under which the service is known there. */
  readonly aliases: readonly string[]
  /** Only where the network gives tasks addresses of its own (macvlan, ipvlan). */
  readonly address?: string
}

/** A service's address on one network: the same on every node, while the service lives. */
export interface VirtualAddress {
  readonly networkId: string
  /** IPv4, no prefix. */
  readonly address: string
}

/** Docker's option of overlay networks whose packets are encrypted between nodes. */
export const ENCRYPTED_OPTION = 'encrypted'

/** Whether what the network's tasks send is encrypted between nodes: by any value, as in Docker. */
export function isEncrypted({ spec }: Pick<Network, 'spec'>): boolean {
  const { Driver: driver = '', Options: options = {} } = spec
  return (driver === '' || driver === 'overlay') && options[ENCRYPTED_OPTION] !== undefined
}

/** @throws PERMISSION_DENIED unless containers of single nodes may be on the network */
export function assertAttachable({ spec, isRemoved }: Network): void {
  const isOverlay = ['', 'overlay'].includes(spec.Driver ?? '')
  if (isOverlay && spec.Attachable === true && isRemoved !== true) return
  const advice = 'containers can join only overlay networks that were created with --attachable'
  throw new SwarmError(
    'PERMISSION_DENIED',
    `network ${spec.Name} not manually attachable: ${advice}`,
  )
}

/** The least shape of {@link NetworkAttachment}s, which may be absent. */
export const networkAttachments = maybe(
  listOf(fields({ networkId: identifier, aliases: listOf(text), address: maybe(text) })),
)

export const networks: TableDefinition<Network, 'name'> = {
  // No name has a blank.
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
