/** A site's name and state, above its nodes. */
import type { JSX } from 'preact'
import { siteTitle } from '../../../../api/problems/site-summaries.ts'
import { Link } from '../router.tsx'
import { siteLabel, sitePath, type SiteGroup } from '../swarm/sites.ts'
import { Badge } from './badge.tsx'

interface SiteHeadingProps {
  readonly group: SiteGroup<unknown>
  /** Links the name to the list of the site's nodes. */
  readonly hasLink?: boolean
}

export function SiteHeading({ group: { name, site }, hasLink }: SiteHeadingProps): JSX.Element {
  if (name === '') return <span class="site-heading">Without a site</span>
  const title = siteTitle(name)
  return (
    <span class="site-heading">
      {hasLink === true ? <Link href={sitePath(name)}>{title}</Link> : title}{' '}
      {site && <Badge {...siteLabel(site)} />}{' '}
      {site && site.State !== 'unknown' && (
        <span class="muted">{`${site.ReadyNodes} of ${site.Nodes} ready`}</span>
      )}
    </span>
  )
}
