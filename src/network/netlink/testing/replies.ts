/** Classifies rtnetlink replies. */
import type { NetlinkMessage } from '../message.ts'
import { RTM } from '../rtnetlink/route-layout.ts'
import type { Route, RouteFilter } from '../rtnetlink/route.ts'

/** Whether a link event reports a deletion, as opposed to a creation or change. */
export function isLinkDeletion(message: NetlinkMessage): boolean {
  return message.type === RTM.deleteLink
}

export function matchesFilter(route: Route, filter: RouteFilter): boolean {
  return (
    (filter.table === undefined || route.table === filter.table) &&
    (filter.link === undefined || route.link === filter.link) &&
    (filter.protocol === undefined || route.protocol === filter.protocol)
  )
}
