/** Reports a site's data on a node that has since been given another site, or none. */
import { shellWord } from '../../base/wording.ts'
import { SITE_LABEL, siteOf } from '../../store/specs/node-labels.ts'
import type { Service } from '../../store/tables/services.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { formatVolumes } from '../model/task-volumes.ts'
import type { VolumeTrouble } from './volume-status.ts'
import { isAtSite, siteOfSlot } from '../model/site-slots.ts'
import { sitesOfVolume } from './site-volumes.ts'

export function offSiteTrouble(
  store: StoreView,
  service: Service,
  { slot, current, abandoned }: SlotVolumes,
): VolumeTrouble | undefined {
  const site = siteOfSlot(store, service, slot)
  if (site === undefined) return undefined
  for (const { nodeId, volumes } of [current, ...abandoned]) {
    const node = store.get('nodes', nodeId)
    if (node === undefined || isAtSite(node, site)) continue
    const names = volumes.filter((name) => sitesOfVolume(store, nodeId, name).includes(site))
    if (names.length === 0) continue
    const { hostname } = node.description
    const place = siteOf(node) === '' ? 'has no site' : `is now at site ${siteOf(node)}`
    const [label, host] = [shellWord(`${SITE_LABEL}=${site}`), shellWord(hostname)]
    const data = `the data of site ${site} in ${formatVolumes(names)}`
    return {
      reason: `node ${hostname} ${place}, but has ${data}`,
      advice:
        `to use that data again: skein node update --label-add ${label} ${host}; or back it up ` +
        `and remove it: skein volume rm --node ${host} ${names.join(' ')}`,
    }
  }
  return undefined
}
