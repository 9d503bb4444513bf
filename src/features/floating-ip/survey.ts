/** Asks nodes which addresses they hold. Unlike the store, this works without a quorum. */
import { errorText, isSwarmError } from '../../base/errors.ts'
import { byName } from '../../base/wording.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import { floatingAddressesOf } from '../../store/specs/floating-label.ts'
import { siteOf } from '../../store/specs/node-labels.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { StoreView } from '../../store/view.ts'
import type { FloatingIpJson } from './api-types.ts'
import { STATES_METHOD, type AddressState } from './methods.ts'

export const TIMEOUT_MS = 3_000

export interface SurveySources {
  readonly nodeId: string
  readonly store: StoreView
  readonly mesh: Pick<SwarmMember['mesh'], 'request'>
  readonly ownStates: () => readonly AddressState[]
}

/**
 * Returns the nodes of this node's site that have one of its addresses, or the address `only`. This
 * node is among them.
 */
export function sharingNodes(
  { store, nodeId }: Pick<SurveySources, 'store' | 'nodeId'>,
  only?: string,
): Node[] {
  const self = store.get('nodes', nodeId)
  if (self === undefined) return []
  const own = new Set(only ? [only] : floatingAddressesOf(self).map(({ address }) => address))
  return store
    .list('nodes')
    .filter((node) => siteOf(node) === siteOf(self))
    .filter((node) => floatingAddressesOf(node).some(({ address }) => own.has(address)))
}

export async function survey(
  sources: SurveySources,
  nodes: readonly Node[],
  signal: AbortSignal,
): Promise<FloatingIpJson[]> {
  const asking = nodes.map(async (node) => {
    const answer = await ask(sources, node.id, signal)
    return floatingAddressesOf(node).map(({ address }) => ({
      Address: address,
      Site: siteOf(node),
      NodeID: node.id,
      Hostname: node.description.hostname,
      ...stateJson(answer, address),
    }))
  })
  return (await Promise.all(asking)).flat().toSorted(compare)
}

function compare(a: FloatingIpJson, b: FloatingIpJson): number {
  return byName(a.Site, b.Site) || byName(a.Address, b.Address) || byName(a.Hostname, b.Hostname)
}

/** A node's states, or the reason why they are unknown. */
type Answer = readonly AddressState[] | string

async function ask(sources: SurveySources, id: string, signal: AbortSignal): Promise<Answer> {
  if (id === sources.nodeId) return sources.ownStates()
  try {
    return await sources.mesh.request(id, STATES_METHOD, {}, { signal, timeoutMs: TIMEOUT_MS })
  } catch (error) {
    if (!isSwarmError(error)) throw error
    if (error.code === 'UNIMPLEMENTED') return 'its release does not support floating addresses'
    return errorText(error)
  }
}

function stateJson(answer: Answer, address: string): Pick<FloatingIpJson, 'State' | 'Error'> {
  if (typeof answer === 'string') return { State: 'unknown', Error: answer }
  const state = answer.find((candidate) => candidate.address === address)
  if (state === undefined) return { State: 'starting', Error: '' }
  if (state.isHeld) return { State: 'holder', Error: state.error ?? '' }
  return { State: state.error === undefined ? 'backup' : 'failed', Error: state.error ?? '' }
}
