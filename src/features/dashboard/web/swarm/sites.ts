/** Groups nodes by site in the same way for every view. */
import type { NodeSummary } from '../../../../api/changes/change-json.ts'
import { SITE_STATES, type SiteJson } from '../../../../api/problems/site-summaries.ts'
import { byName } from '../../../../base/wording.ts'
import type { StateLabel, Tone } from './states.ts'
import type { SwarmState } from './swarm-state.ts'

const TONES: Readonly<Record<SiteJson['State'], Tone>> = {
  offline: 'bad',
  returning: 'warning',
  degraded: 'warning',
  unknown: 'warning',
  online: 'good',
}

export interface SiteGroup<T> {
  /** Empty for the nodes without a site. */
  readonly name: string
  readonly site: SiteJson | undefined
  readonly members: readonly T[]
}

export function siteName(node: NodeSummary | undefined): string {
  return node?.Labels['skein.site'] ?? ''
}

export function siteLabel({ State }: SiteJson): StateLabel {
  return { tone: TONES[State], text: State }
}

export function sitePath(name: string): string {
  return `/nodes?site=${encodeURIComponent(name)}`
}

/** The sites in the worst state come first, and then those with a member that is in trouble. */
export function groupBySite<T>(
  { status }: Pick<SwarmState, 'status'>,
  members: readonly T[],
  describe: (member: T) => { readonly node: NodeSummary | undefined; readonly isFine: boolean },
): SiteGroup<T>[] {
  const sites = new Map(status.Sites?.map((site) => [site.Name, site]))
  const groups = [...Map.groupBy(members, (member) => siteName(describe(member).node))]
  return groups
    .map(([name, own]) => {
      const site = sites.get(name)
      const isFine = own.every((member) => describe(member).isFine)
      const rank = 2 * SITE_STATES.indexOf(site?.State ?? 'online') + Number(isFine)
      return { name, site, members: own, rank }
    })
    .toSorted((a, b) => a.rank - b.rank || byName(a.name, b.name))
}
