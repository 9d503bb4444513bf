/** Determines which workers share one copy of the log entries (`mesh/raft/site-relay.ts`). */
import { featuresAt } from '../../store/features.ts'
import { isMetered, SITE_LABEL } from '../../store/specs/node-labels.ts'
import type { StoreView } from '../../store/view.ts'
import type { MemberFormats } from '../upgrade/member-formats.ts'

interface Components {
  readonly store: StoreView
  readonly formats: Pick<MemberFormats, 'linked'>
}

/**
 * Returns a function that maps a node ID to its relay site. Only metered workers that `self` has a
 * link to have one. The result is undefined for managers, because a commit must never wait for a
 * worker to relay entries. It is also undefined for nodes without the `siteRelay` feature and for
 * nodes at the same site as `self`.
 */
export function relayedSites(
  { store, formats }: Components,
  self: string,
): (nodeId: string) => string | undefined {
  return (nodeId) => {
    const node = store.get('nodes', nodeId)
    if (node?.spec.Role !== 'worker' || !isMetered(node)) return undefined
    const format = formats.linked(nodeId)
    if (format === undefined || !featuresAt(format).siteRelay) return undefined
    const site = node.spec.Labels?.[SITE_LABEL]
    return site === store.get('nodes', self)?.spec.Labels?.[SITE_LABEL] ? undefined : site
  }
}
