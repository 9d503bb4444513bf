/**
 * The rules for attachments (`tables/attachments.ts`). Workers write them too, so every replica
 * checks them: attachable networks only, a free address of the node's own subnet, bounded size.
 *
 * The leader gives tasks addresses of the same subnet. Whoever comes second is refused with
 * OUT_OF_SEQUENCE and chooses again.
 */
import { SwarmError } from '../../base/errors.ts'
import { ipv4Number, ipv4Range, ipv4Text, isInRange } from '../../base/ipv4.ts'
import type { Staging } from './staging.ts'
import { attachmentId } from '../tables/attachments.ts'
import type { ContainerPlace } from '../tables/attachments.ts'
import { assertAttachable } from '../tables/networks.ts'
import { holdsPlace } from '../tables/tasks.ts'
import type { Task } from '../tables/tasks.ts'
import type { Draft } from './transaction.ts'

/** A node with this many attachments gets no more, however large its subnet is. */
const NODE_ATTACHMENTS_MAX = 256

/** Characters of one attachment as JSON: room for a hundred usual aliases. */
const ATTACHMENT_LENGTH_MAX = 4_096

/** Writes an attachment, or removes one that has no networks. @throws SwarmError */
export function attachContainer(staging: Staging, place: ContainerPlace): void {
  const { nodeId, containerId, name, address, nameservers } = place
  const id = attachmentId(place)
  const before = staging.get('attachments', id)
  if (place.networks.length === 0) {
    if (before !== undefined) staging.remove('attachments', id, undefined)
    return
  }
  const networks = place.networks.map(({ networkId, aliases }) => ({ networkId, aliases }))
  for (const { networkId } of networks) assertAttachable(staging.expect('networks', networkId))
  const draft = { id, nodeId, containerId, name, address, networks, nameservers }
  if (JSON.stringify(draft).length > ATTACHMENT_LENGTH_MAX) {
    const limit = `the limit is ${ATTACHMENT_LENGTH_MAX} characters`
    throw new SwarmError('INVALID_ARGUMENT', `container ${name}: has too many aliases; ${limit}`)
  }
  if (before?.address !== address) assertFree(staging, place)
  if (before !== undefined) {
    staging.write('attachments', draft, before.meta)
    return
  }
  if (staging.stored('attachments', 'nodeId', nodeId).length >= NODE_ATTACHMENTS_MAX) {
    const what = `already has ${NODE_ATTACHMENTS_MAX} containers on networks of the swarm`
    throw new SwarmError('RESOURCE_EXHAUSTED', `node ${nodeId}: ${what}; stop some`)
  }
  staging.create('attachments', draft)
}

/** @throws OUT_OF_SEQUENCE the task is being given the address of an attached container */
export function assertNotAttached(staging: Staging, { id, address }: Draft<Task>): void {
  if (address === undefined || staging.get('tasks', id)?.address === address) return
  if (staging.stored('attachments', 'address', address).length > 0) throw taken(address)
}

/** Removes the attachments of a node that is removed. */
export function detachNode(staging: Staging, nodeId: string): void {
  for (const one of staging.stored('attachments', 'nodeId', nodeId)) {
    attachContainer(staging, { ...one, networks: [] })
  }
}

function assertFree(staging: Staging, { nodeId, address }: ContainerPlace): void {
  const { subnet } = staging.expect('nodes', nodeId)
  if (subnet === undefined || !isHostOf(subnet, address)) {
    const message = `address ${address}: is not for containers of node ${nodeId}`
    throw new SwarmError('PERMISSION_DENIED', message)
  }
  const tasks = staging.stored('tasks', 'nodeId', nodeId)
  if (tasks.some((task) => task.address === address && holdsPlace(task))) throw taken(address)
  if (staging.stored('attachments', 'address', address).length > 0) throw taken(address)
}

/** Not the subnet's own address, its gateway or its broadcast; and in the usual spelling. */
function isHostOf(subnet: string, address: string): boolean {
  const { base, size } = ipv4Range(subnet)
  const number = ipv4Number(address)
  return ipv4Text(number) === address && isInRange(number, { base: base + 2, size: size - 3 })
}

function taken(address: string): SwarmError {
  return new SwarmError('OUT_OF_SEQUENCE', `address ${address}: was taken meanwhile`)
}
