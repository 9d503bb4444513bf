/** Tells `image/` where the nodes are, according to this node's replica of the store. */
import type { NodePlace, SiteMap } from '../../image/interfaces.ts'
import { isMetered, siteOf } from '../../store/specs/node-labels.ts'
import type { StoreView } from '../../store/view.ts'

/** Returns a function that gives the current map, or undefined while no node has a site. */
export function swarmSites(store: StoreView, selfId: string): () => SiteMap | undefined {
  let cached: { readonly index: number; readonly map: SiteMap | undefined } | undefined
  return () => {
    if (cached?.index !== store.index) cached = { index: store.index, map: readMap(store, selfId) }
    return cached.map
  }
}

function readMap(store: StoreView, selfId: string): SiteMap | undefined {
  const nodes = store.list('nodes')
  if (nodes.every((node) => siteOf(node) === '')) return undefined
  const withManagers = new Set(nodes.filter(({ spec }) => spec.Role === 'manager').map(siteOf))
  const placeOf = (nodeId: string): NodePlace => {
    const node = store.get('nodes', nodeId)
    const site = siteOf(node)
    const hasManager = withManagers.has(site)
    return { site, hasManager, isMetered: node !== undefined && isMetered(node) }
  }
  return { selfId, placeOf }
}
