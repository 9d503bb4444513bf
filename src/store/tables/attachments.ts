/**
 * The table of attachments: standalone containers (`docker run`) on the swarm's attachable
 * networks. It only holds the address and names that other nodes need, and only while the container
 * exists. Each node writes its own attachments (`attach-container.ts`).
 */
import { isIP } from 'node:net'
import { identifierFrom } from '../../base/identifiers.ts'
import { fields, identifier, listOf, text, type Rule } from '../transactions/shape.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import type { NetworkAttachment } from './networks.ts'
import { requiredFormat } from '../features.ts'

/** The details that a node reports about one of its containers. */
export interface ContainerEndpoint {
  readonly nodeId: string
  readonly containerId: string
  readonly name: string
  /** IPv4 address in the node's subnet. It is the same on all of the container's networks. */
  readonly address: string
  readonly networks: readonly NetworkAttachment[]
  /**
   * DNS servers for names outside the swarm (`--dns`). If empty, the node's DNS servers are used.
   */
  readonly nameservers: readonly string[]
}

/** A standalone container on swarm networks. */
export interface ContainerAttachment extends StoredObject, ContainerEndpoint {}

const hostName: Rule = (value) =>
  typeof value === 'string' && /^[!-~]{1,253}$/.test(value)
    ? undefined
    : 'is not a name of 1 to 253 ASCII characters without spaces'

const ipAddress: Rule = (value) =>
  typeof value === 'string' && isIP(value) !== 0 ? undefined : 'is not an IP address'

/** The rules for the fields of a {@link ContainerEndpoint}. */
export const ENDPOINT_FIELDS = {
  nodeId: identifier,
  containerId: hostName,
  name: hostName,
  address: text,
  networks: listOf(fields({ networkId: identifier, aliases: listOf(hostName) })),
  nameservers: listOf(ipAddress),
}

export const attachments: TableDefinition<ContainerAttachment, 'nodeId' | 'address'> = {
  since: requiredFormat('attachableNetworks'),
  indexes: {
    nodeId: (attachment) => attachment.nodeId,
    address: (attachment) => attachment.address,
  },
  unique: { index: 'address', conflictMessage: ({ address }) => `address ${address}: is taken` },
  shape: fields({ id: identifier, ...ENDPOINT_FIELDS }),
}

/**
 * Derives an attachment's ID from its node ID and container ID, so that a node cannot refer to
 * another node's container.
 */
export function attachmentId(endpoint: Pick<ContainerEndpoint, 'nodeId' | 'containerId'>): string {
  return identifierFrom('attachment', `${endpoint.nodeId} ${endpoint.containerId}`)
}
