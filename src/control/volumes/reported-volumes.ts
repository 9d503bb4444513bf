/**
 * Finds a slot's data among the volumes that nodes have reported (`store/tables/volumes.ts`), and
 * keeps the data of one site from serving another. Sites use the same volume names, so a node that
 * has been relabelled, or that has received a copy, may have another site's data under that name.
 *
 * A volume with driver options has no identity, so it counts as a site's data only while the slot's
 * record names its node. A volume that no record has claimed is used by its node's site.
 */
import { requiredVolumes } from '../../store/specs/compose-mounts.ts'
import { siteOf } from '../../store/specs/node-labels.ts'
import { isPerSite } from '../../store/specs/site-replicas.ts'
import { includes } from '../../store/specs/volume-version.ts'
import type { Service } from '../../store/tables/services.ts'
import type {
  SlotData,
  SlotVolumes,
  VolumeClaim,
  VolumeCopy,
} from '../../store/tables/slot-volumes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isUnchangedCopy, type StoredVolume } from '../../store/tables/volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { isGone } from '../model/node-condition.ts'
import { isGlobal } from '../model/service-mode.ts'
import { ownersOf, usersOf } from '../model/shared-volumes.ts'
import { isAtSite, siteOfSlot } from '../model/site-slots.ts'
import { shouldRun } from '../model/task-state.ts'
import { claimsOf, isAhead, reportOf, reportsNamed } from './claims.ts'
import { locationOn, withFields } from './copy-records.ts'
import { UNKNOWN_TIME_MS } from './lagging-reports.ts'
import { allowsNode } from './partners.ts'

/** Maximum number of volume IDs that a slot remembers. The oldest is forgotten first. */
const VOLUME_IDS_MAX = 32

/**
 * Returns the data with the copies that nodes have reported of its volumes. Nothing says that they
 * were made on request, so they count as leftovers. One whose report lags may be the newest.
 */
export function withReportedCopies<T extends SlotData>(store: StoreView, data: T): T {
  const copies = claimsOf(data).flatMap(({ name, version: claimed }) => {
    const version = reportOf(store, data.current.nodeId, name)?.version ?? claimed
    if (version === undefined || (claimed && claimed.volumeId !== version.volumeId)) return []
    return reportsNamed(store, name)
      .filter((report) => report.nodeId !== data.current.nodeId && isUnchangedCopy(report))
      .filter((copy) => includes(version, copy.version) || includes(copy.version, version))
      .toSorted((a, b) => possibleGeneration(a) - possibleGeneration(b))
      .map(({ nodeId, otherNodeId = nodeId, takenMs = UNKNOWN_TIME_MS }, index): VolumeCopy => {
        return { nodeId, volume: name, sourceNodeId: otherNodeId, takenMs, index, isLeftover: true }
      })
  })
  return withFields(data, { copies })
}

function possibleGeneration({ version, isLagging }: StoredVolume): number {
  return isLagging === true ? Number.MAX_SAFE_INTEGER : version.generation
}

/**
 * Returns the data on the member that has it now, if its node has left and joined again, or its
 * disk is in another machine. If that node was revoked, or several members have the data, it is
 * returned unchanged, and an operator has to choose.
 */
export function onRejoinedNode<T extends SlotData>(store: StoreView, data: T): T {
  const { current, copies = [], isNodeRevoked } = data
  if (isNodeRevoked === true || !isGone(store, current.nodeId)) return data
  const claims = claimsOf(data)
  const [nodeId, rivalId] = new Set(claims.flatMap((claim) => claimants(store, claim)))
  if (nodeId === undefined || rivalId !== undefined) return data
  if (copies.some((copy) => copy.nodeId === nodeId)) return data
  // Another branch stems from a move or a failover that the record has missed. Only a move, which
  // has a leftover, has taken all writes along.
  const isSame = claims.every(({ name, version }) => {
    const found = reportOf(store, nodeId, name)?.version
    if (version === undefined || found === undefined || found.branch === version.branch) return true
    return reportsNamed(store, name).some(({ state, version: left }) => {
      return state === 'leftover' && left.branch === version.branch && includes(found, left)
    })
  })
  const abandoned = isSame ? data.abandoned : [...data.abandoned, current]
  const rejoined = { ...data, abandoned, current: locationOn(store, nodeId, current.volumes) }
  return withFields(rejoined, { move: undefined, isMissing: undefined })
}

/** Returns the members on which the claimed volume is live, and is not another slot's. */
function claimants(store: StoreView, { name, version: claimed }: VolumeClaim): string[] {
  if (claimed === undefined) return []
  return reportsNamed(store, name)
    .filter(({ nodeId, version, state }) => {
      if (isGone(store, nodeId) || !includes(version, claimed)) return false
      if (version.branch === claimed.branch) return !isUnchangedCopy({ state })
      return state === 'live' && ownersOf(store, nodeId, [name]).length === 0
    })
    .map(({ nodeId }) => nodeId)
}

/**
 * Returns the data that a slot takes over from the reports of `newestUnclaimed`. If there are
 * several unrelated volumes, the others count as abandoned, so that the choice is reported.
 */
export function dataFromReports(
  store: StoreView,
  service: Service,
  names: readonly string[],
  reports: readonly StoredVolume[],
): SlotData | undefined {
  const eligible = reports.filter(({ nodeId }) => allowsNode(store, service, nodeId))
  const candidates = eligible.length > 0 ? eligible : reports
  const best = candidates.find((report) => !isUnchangedCopy(report)) ?? candidates[0]
  if (best === undefined) return undefined
  // Other nodes may be about to report these too, so the scheduler chooses among them.
  const required = requiredVolumes(store, service.spec.TaskTemplate)
  const originals = candidates.filter((report) => report === best || !isUnchangedCopy(report))
  if (originals.every(({ name, state }) => state === 'changed' && required.includes(name)))
    return undefined
  // A copy is treated like one of a volume whose node is lost, so the rules for a failover apply.
  const isCopy = isUnchangedCopy(best)
  const homeId = isCopy ? (best.otherNodeId ?? best.nodeId) : best.nodeId
  const claims = reports
    .filter(({ nodeId }) => nodeId === best.nodeId)
    .map(({ name, version }) => ({ name, version }))
  const others = reports.filter((report) => report.nodeId !== homeId && !isUnchangedCopy(report))
  const abandoned = [...Map.groupBy(others, ({ nodeId }) => nodeId)].map(([nodeId, onNode]) => {
    const volumes = onNode.map(({ name }) => name)
    return locationOn(store, nodeId, volumes)
  })
  const current = locationOn(store, homeId, names)
  return withReportedCopies(store, { current, abandoned, claims })
}

/**
 * Returns the volumes of that name that no service uses, such as those of a removed service or of
 * an earlier swarm. The most recently reported comes first.
 */
export function newestUnclaimed(store: StoreView, task: Task, name: string): StoredVolume[] {
  const { serviceId, site } = task
  // A global service has no records, and uses the volume of every node.
  if (store.find('services', 'volume', name).some(({ spec }) => isGlobal(spec))) return []
  const records = store.find('slotVolumes', 'name', name).filter((record) => record.serviceId)
  const usedIds = new Set(records.flatMap(claimsOf).map(({ version }) => version?.volumeId))
  const reports = reportsNamed(store, name).filter((report) => {
    const { nodeId, version } = report
    if (usedIds.has(version.volumeId) || isGone(store, nodeId)) return false
    if (site !== undefined && !isFromSite(store, report, site)) return false
    const strangers = usersOf(store, nodeId, [name]).filter((user) => user.serviceId !== serviceId)
    // Another site's record may still name a node on which a user has since replaced the volume.
    const isOwner = (owner: SlotData): boolean => !site || (owner.site ?? site) === site
    return !ownersOf(store, nodeId, [name]).some(isOwner) && !strangers.some(shouldRun)
  })
  const isOutdated = (report: StoredVolume): boolean =>
    reports.some((other) => other.state !== 'changed' && isAhead(other, report))
  return reports
    .filter((report) => !isOutdated(report))
    .toSorted((a, b) => rank(a) - rank(b) || b.meta.version - a.meta.version)
}

function isFromSite(store: StoreView, report: StoredVolume, site: string): boolean {
  const { nodeId, otherNodeId = nodeId, name } = report
  const nodes = [nodeId, otherNodeId].flatMap((id) => store.get('nodes', id) ?? [])
  return nodes.every((node) => isAtSite(node, site)) && !isForeignVolume(store, nodeId, name)
}

function rank({ state }: StoredVolume): number {
  return ['live', 'changed', 'leftover', 'copy'].indexOf(state)
}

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
  if (!isPerSite(store, service.spec)) return undefined
  return siteOfSlot(store, service, record.slot) ?? ''
}

/**
 * Returns the sites whose data is in the node's volume. Normally there is at most one. With
 * `includesFormer`, the data of a service that is no longer divided by site counts too.
 * `volumeId` defaults to the one that the node has reported.
 */
export function sitesOfVolume(
  store: StoreView,
  nodeId: string,
  name: string,
  { includesFormer = false, volumeId = reportOf(store, nodeId, name)?.version.volumeId } = {},
): string[] {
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
  const formerSite = ({ site, siteVolumeIds }: SlotVolumes): string | undefined =>
    includesFormer && siteVolumeIds?.includes(volumeId ?? '') ? site : undefined
  return [
    ...new Set(records.flatMap((each) => siteOfRecord(store, each) ?? formerSite(each) ?? [])),
  ]
}

/**
 * Whether the node's volume holds data that does not belong to the node's site. A rollback can take
 * the label from a service, and that must not give the data of one site to another.
 */
export function isForeignVolume(store: StoreView, nodeId: string, name: string): boolean {
  const sites = sitesOfVolume(store, nodeId, name, { includesFormer: true })
  return sites.length > 0 && !sites.includes(siteOf(store.get('nodes', nodeId)))
}
