/** Describes each site in the status report. */
import { printableLine } from '../../base/printable.ts'
import { byName, pluralise, truncate } from '../../base/wording.ts'

/** A site's name is a label's value, which may be far longer than a message should be. */
const TITLE_LENGTH_MAX = 40

export interface SiteJson {
  /** The value of the node label `skein.site`. */
  readonly Name: string
  /**
   * A site is `degraded` if only some of its nodes are ready, and `returning` while it waits for
   * the rest after an outage. It is `unknown` if it does not respond, or if there is no leader.
   */
  readonly State: 'offline' | 'returning' | 'degraded' | 'unknown' | 'online'
  readonly Nodes: number
  readonly ReadyNodes: number
  /** The host names of the nodes that are not ready. */
  readonly DownNodes: readonly string[]
}

export const SITE_STATES: readonly SiteJson['State'][] = [
  'offline',
  'returning',
  'degraded',
  'unknown',
  'online',
]

export function siteTitle(name: string): string {
  return truncate(printableLine(name), TITLE_LENGTH_MAX)
}

export function worstFirst(sites: readonly SiteJson[]): SiteJson[] {
  const rank = ({ State }: SiteJson): number => SITE_STATES.indexOf(State)
  return sites.toSorted((a, b) => rank(a) - rank(b) || byName(a.Name, b.Name))
}

/** Returns a summary such as `97/100 online, 2 offline, 1 degraded`. */
export function sitesText(sites: readonly SiteJson[]): string {
  if (sites.every(({ State }) => State === 'unknown'))
    return `unknown (${pluralise(sites.length, 'site')})`
  const { online = [], ...others } = Object.groupBy(worstFirst(sites), ({ State }) => State)
  const counts = Object.entries(others).map(([state, { length }]) => `${length} ${state}`)
  return [`${online.length}/${sites.length} online`, ...counts].join(', ')
}
