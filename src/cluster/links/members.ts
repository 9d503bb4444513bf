/** Derives the mesh's member list from the `nodes` table. */
import type { Member } from '../../mesh/ports.ts'
import { features } from '../../store/features.ts'
import { SITE_LABEL } from '../../store/specs/node-labels.ts'
import { isStillManager } from '../../store/tables/nodes.ts'
import type { StoreView } from '../../store/view.ts'

/** Returns the swarm's members. They have roles only if the swarm may use a sparse mesh. */
export function membersOf(store: StoreView): Member[] {
  const { sparseMesh } = features(store)
  return store.list('nodes').map((node) => {
    const { id: nodeId, peerId, addresses, spec, advertiseHost } = node
    if (!sparseMesh) return { nodeId, peerId, addresses }
    const role = isStillManager(node) ? 'manager' : 'worker'
    const locality = `${spec.Labels?.[SITE_LABEL] ?? ''} ${advertiseHost}`
    return { nodeId, peerId, addresses, role, locality }
  })
}
