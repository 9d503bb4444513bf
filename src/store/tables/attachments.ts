/**
 * The table of attachments: containers of single nodes (`docker run`) that are on attachable
 * networks of the swarm. Only what other nodes need is here, an address and names, and only while
 * the container lives. Each node writes its own (`attach-container.ts`).
 */
import { isIP } from 'node:net'
import { identifierFrom } from '../../base/identifiers.ts'
import { fields, identifier, listOf, text } from '../transactions/shape.ts'
import type { Rule } from '../transactions/shape.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import type { NetworkAttachment } from './networks.ts'
import { requiredFormat } from '../features.ts'

/** What a node says of one of its containers. */
export interface ContainerPlace {
  readonly nodeId: string
  readonly containerId: string
  readonly name: string
  /** IPv4 inside its node's subnet, the same on all its networks. */
  readonly address: string
  readonly networks: readonly NetworkAttachment[]
  /** Servers for names outside the swarm (`--dns`); empty: its node's. */
  readonly nameservers: readonly string[]
}

/** A container on networks of the swarm. */
export interface ContainerAttachment extends StoredObject, ContainerPlace {}

const hostName: Rule = (value) =>
  typeof value === 'string' && /^[!-~]{1,253}$/.test(value)
    ? undefined
    : 'is not a name of 1 to 253 ASCII characters without spaces'

const server: Rule = (value) =>
  typeof value === 'string' && isIP(value) !== 0 ? undefined : 'is not an IP address'

/** The rules for the members of a {@link ContainerPlace}. */
export const PLACE_FIELDS = {
  nodeId: identifier,
  containerId: hostName,
  name: hostName,
  address: text,
  networks: listOf(fields({ networkId: identifier, aliases: listOf(hostName) })),
  nameservers: listOf(server),
}

export const attachments: TableDefinition<ContainerAttachment, 'nodeId' | 'address'> = {
  since: requiredFormat('attachableNetworks'),
  indexes: { nodeId: (one) => one.nodeId, address: (one) => one.address },
  unique: { index: 'address', conflictMessage: ({ address }) => `address ${address}: is taken` },
  shape: fields({ id: identifier, ...PLACE_FIELDS }),
}

/** The id of an attachment: no node can name that of another node's container. */
export function attachmentId(place: Pick<ContainerPlace, 'nodeId' | 'containerId'>): string {
  return identifierFrom('attachment', `${place.nodeId} ${place.containerId}`)
}
