/**
 * The rules for attachments (`tables/attachments.ts`). Because workers also write attachments,
 * every replica checks that the networks are attachable, that the address is free and in the node's
 * own subnet, and that the size is within the limit.
 *
 * The leader assigns task addresses from the same subnet. The later of two conflicting writes is
 * rejected with OUT_OF_SEQUENCE, and its writer picks another address. The error messages are
 * stored in snapshots, so they are part of the format and must not be reworded.
 */
import { SwarmError } from '../../base/errors.ts'
import { ipv4Number, ipv4Range, formatIpv4, isInRange } from '../../base/ipv4.ts'
import type { Staging } from './staging.ts'
import { attachmentId, type ContainerEndpoint } from '../tables/attachments.ts'
import { assertAttachable } from '../tables/networks.ts'
import { holdsResources, type Task } from '../tables/tasks.ts'
import type { Draft } from './transaction.ts'

/** Maximum number of attachments per node, however large its subnet is. */
const NODE_ATTACHMENTS_MAX = 256

/** Maximum length of one attachment as JSON. It is enough for a hundred typical aliases. */
const ATTACHMENT_LENGTH_MAX = 4_096

/** Writes an attachment, or removes it if `endpoint` has no networks. @throws SwarmError */
export function attachContainer(staging: Staging, endpoint: ContainerEndpoint): void {
  const { nodeId, containerId, name, address, nameservers } = endpoint
  const id = attachmentId(endpoint)
  const before = staging.get('attachments', id)
  if (endpoint.networks.length === 0) {
    if (before !== undefined) staging.remove('attachments', id, undefined)
    return
  }
  const networks = endpoint.networks.map(({ networkId, aliases }) => ({ networkId, aliases }))
  for (const { networkId } of networks) assertAttachable(staging.expect('networks', networkId))
  const draft = { id, nodeId, containerId, name, address, networks, nameservers }
  if (JSON.stringify(draft).length > ATTACHMENT_LENGTH_MAX) {
    const limit = `the limit is ${ATTACHMENT_LENGTH_MAX} characters`
    throw new SwarmError('INVALID_ARGUMENT', `container ${name}: has too many aliases; ${limit}`)
  }
  if (before?.address !== address) assertAddressFree(staging, endpoint)
  if (before !== undefined) {
    staging.write('attachments', draft, before.meta)
    return
  }
  if (staging.stored('attachments', 'nodeId', nodeId).length >= NODE_ATTACHMENTS_MAX) {
    const problem = `already has ${NODE_ATTACHMENTS_MAX} containers on networks of the swarm`
    throw new SwarmError('RESOURCE_EXHAUSTED', `node ${nodeId}: ${problem}; stop some`)
  }
  staging.create('attachments', draft)
}

/** @throws OUT_OF_SEQUENCE if the task is being given the address of an attached container */
export function assertNotAttached(staging: Staging, { id, address }: Draft<Task>): void {
  if (address === undefined || staging.stored('attachments', 'address', address).length === 0)
    return
  if (staging.get('tasks', id)?.address !== address) throw addressTakenError(address)
}

/** Removes the attachments of a node that is being removed. */
export function detachNode(staging: Staging, nodeId: string): void {
  for (const attachment of staging.stored('attachments', 'nodeId', nodeId)) {
    attachContainer(staging, { ...attachment, networks: [] })
  }
}

function assertAddressFree(staging: Staging, { nodeId, address }: ContainerEndpoint): void {
  const { subnet } = staging.expect('nodes', nodeId)
  if (subnet === undefined || !isHostAddress(subnet, address)) {
    const message = `address ${address}: is not for containers of node ${nodeId}`
    throw new SwarmError('PERMISSION_DENIED', message)
  }
  const tasks = staging.stored('tasks', 'nodeId', nodeId)
  if (tasks.some((task) => task.address === address && holdsResources(task)))
    throw addressTakenError(address)
  if (staging.stored('attachments', 'address', address).length > 0) throw addressTakenError(address)
}

/**
 * Whether the address is canonical and is not the subnet's network, gateway or broadcast address.
 */
function isHostAddress(subnet: string, address: string): boolean {
  const { base, size } = ipv4Range(subnet)
  const number = ipv4Number(address)
  return formatIpv4(number) === address && isInRange(number, { base: base + 2, size: size - 3 })
}

function addressTakenError(address: string): SwarmError {
  return new SwarmError('OUT_OF_SEQUENCE', `address ${address}: was taken meanwhile`)
}
