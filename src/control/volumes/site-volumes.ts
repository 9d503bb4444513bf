/**
 * Keeps the data of one site from serving another. Sites use the same volume names, so a node that
 * has been relabelled, or that has received a copy, may have another site's data under that name.
 */
import { siteOf } from '../../store/specs/node-labels.ts'
import { isPerSite } from '../../store/specs/site-replicas.ts'
import type { SlotData, SlotVolumes } from '../../store/tables/slot-volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { claimsOf, reportOf } from './claims.ts'
import { siteOfSlot } from '../model/site-slots.ts'

/** Maximum number of volume IDs that a slot remembers. The oldest is forgotten first. */
const VOLUME_IDS_MAX = 32

/** Marks the data, and the volumes that it claims, as belonging to the site. */
export function withSiteMark<T extends SlotData>(data: T, site: string | undefined): T {
  if (site === undefined) return data
  return { ...data, site, siteVolumeIds: volumeIdsOf(data).slice(-VOLUME_IDS_MAX) }
}

function volumeIdsOf(data: SlotData): string[] {
  const claimed = claimsOf(data).flatMap(({ version }) => version?.volumeId ?? [])
  return [...new Set([...(data.siteVolumeIds ?? []), ...claimed])]
}

/**
 * Returns the site of the record's data, '' if its slot could not be bound to one, or undefined if
 * its service is not divided by site.
 */
function siteOfRecord(store: StoreView, record: SlotVolumes): string | undefined {
  const service = store.get('services', record.serviceId)
  if (service === undefined) return record.site
  return isPerSite(store, service.spec)
    ? (siteOfSlot(store, service, record.slot) ?? '')
    : undefined
}

/** Returns the sites whose data is in the node's volume. Normally there is at most one. */
export function sitesOfVolume(store: StoreView, nodeId: string, name: string): string[] {
  const volumeId = reportOf(store, nodeId, name)?.version.volumeId
  // A volume with options, or one that was created just now, has no reported identity.
  const isHere = (record: SlotVolumes): boolean =>
    record.current.nodeId === nodeId &&
    claimsOf(record).some((claim) => claim.name === name && claim.version === undefined)
  const records =
    volumeId === undefined
      ? store.find('slotVolumes', 'nodeId', nodeId).filter(isHere)
      : store.find('slotVolumes', 'name', name).filter((record) => {
          return isHere(record) || volumeIdsOf(record).includes(volumeId)
        })
  return [...new Set(records.flatMap((record) => siteOfRecord(store, record) ?? []))]
}

/** Whether the node's volume holds data that does not belong to the node's site. */
export function isForeignVolume(store: StoreView, nodeId: string, name: string): boolean {
  const sites = sitesOfVolume(store, nodeId, name)
  return sites.length > 0 && !sites.includes(siteOf(store.get('nodes', nodeId)))
}
