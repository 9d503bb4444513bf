/** Which workers share one copy of the log's entries (`mesh/raft/site-relay.ts`). */
import { featuresAt } from '../../store/features.ts'
import { isMetered, SITE_LABEL } from '../../store/specs/node-labels.ts'
import type { StoreView } from '../../store/view.ts'
import type { MemberFormats } from '../upgrade/member-formats.ts'

interface Components {
  readonly store: StoreView
  readonly formats: Pick<MemberFormats, 'linked'>
}

/**
 * Tells the node `self` the site of a metered worker that it has a link to. Managers have none,
 * since no commit may wait for a worker; nor do nodes without `siteRelay` or at the site of `self`.
 */
export function fedSites(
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
