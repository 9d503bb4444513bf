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
 * Returns a function that gives the site of a metered worker that `self` has a link to. It returns
 * undefined for managers, because a commit must never wait for a worker. It also does so for nodes
 * without `siteRelay` and for nodes at the same site as `self`.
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
