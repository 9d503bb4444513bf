/** Derives the mesh's member list from the `nodes` table. */
import { isDeepStrictEqual } from 'node:util'
import type { Member } from '../../mesh/interfaces.ts'
import { features } from '../../store/features.ts'
import { SITE_LABEL, isMetered } from '../../store/specs/node-labels.ts'
import { isStillManager, type Node } from '../../store/tables/nodes.ts'
import type { Change, StoreView } from '../../store/view.ts'

/** Returns the swarm's members. They have roles only if the swarm may use a sparse mesh. */
export function membersOf(store: StoreView): Member[] {
  return store.list('nodes').map(features(store).sparseMesh ? memberWithRole : memberOf)
}

/** Whether a change matters to the mesh. A node's status and description do not. */
export function affectsMembers({ table, before, after }: Change): boolean {
  if (table !== 'nodes') return table === 'cluster'
  if (before === undefined || after === undefined) return true
  if (isMetered(before) !== isMetered(after)) return true
  return !isDeepStrictEqual(memberWithRole(before), memberWithRole(after))
}

function memberOf({ id, peerId, addresses }: Node): Member {
  return { nodeId: id, peerId, addresses }
}

function memberWithRole(node: Node): Member {
  const role = isStillManager(node) ? 'manager' : 'worker'
  const locality = `${node.spec.Labels?.[SITE_LABEL] ?? ''} ${node.advertiseHost}`
  return { ...memberOf(node), role, locality }
}
