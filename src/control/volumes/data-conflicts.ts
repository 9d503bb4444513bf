/** Finds data that a slot should be using and is not, and says what the user can do about it. */
import { shellWord } from '../../base/wording.ts'
import { isComposeMount } from '../../store/specs/compose-mounts.ts'
import { SITE_LABEL, siteOf } from '../../store/specs/node-labels.ts'
import { findPair, wantsStandby } from '../../store/specs/standby.ts'
import { includes } from '../../store/specs/volume-version.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import { lacksData, missingVolumesOf, type Task } from '../../store/tables/tasks.ts'
import { isUnchangedCopy, type StoredVolume } from '../../store/tables/volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { isGone, hasStopped } from '../model/node-condition.ts'
import { isJob } from '../model/service-mode.ts'
import { isAtSite, onlySlot } from '../model/site-slots.ts'
import { isPending, shouldRun } from '../model/task-state.ts'
import { formatVolumes } from '../model/task-volumes.ts'
import { claimsOf, reportOf, reportsNamed, startsAfresh, unmergedVolumes } from './claims.ts'
import { assumedVersion } from './lagging-reports.ts'
import { hostnameOf, nodeReference, timeText } from './move-text.ts'
import { allowsNode, hasOneSlot, partnersOf, plainVolumeNames } from './partners.ts'
import { sitesOfVolume } from './reported-volumes.ts'
import { dataOfRecord, type SlotDataView } from './slot-data.ts'
import { hasOnlyAnchors, isGroupAnchor } from '../../store/specs/single-host.ts'

export interface VolumeTrouble {
  readonly reason: string
  readonly advice: string
  /** Further advice for `explain`, because `status` names only one command. */
  readonly lastResort?: string
  /** The nodes whose absence may be the real cause. */
  readonly dependsOn?: readonly string[]
}

/** Returns the task that its node holds back for lack of data, if there is one. */
export function heldTask(store: StoreView, tasks: readonly Task[]): Task | undefined {
  return tasks.find((task) => shouldRun(task) && lacksData(task) && !hasStopped(store, task))
}

/** Returns the volumes on other nodes that have writes without which the slot has continued. */
export function divergedVolumes(store: StoreView, record: SlotVolumes): StoredVolume[] {
  // The record follows a failover only once its task has been seen to start.
  if (record.move?.phase === 'checked') return []
  return unmergedVolumes(store, record).filter((other) => {
    const { nodeId, name, version } = other
    const own = reportOf(store, record.current.nodeId, name)
    // Until the node has reported the volume as written, the others may simply be ahead of it.
    if (own?.state !== 'live') return hasForked(store, record, other)
    // A takeover that awaits adoption is not a conflict. Without a quorum, it can wait for days.
    const isSuccessor = version.ancestors.some(({ branch }) => branch === own.version.branch)
    return !isSuccessor || findPair(store, record)?.standbyNodeId !== nodeId
  })
}

/** Whether the claimed branch has writes, on any node, that the volume lacks. */
function hasForked(store: StoreView, record: SlotVolumes, volume: StoredVolume): boolean {
  const claimed = claimsOf(record).find(({ name }) => name === volume.name)?.version
  const reported = reportsNamed(store, volume.name).map((each) => assumedVersion(each, volume))
  return [claimed ?? [], reported]
    .flat()
    .some((version) => version.branch === claimed?.branch && !includes(volume.version, version))
}

interface Split {
  readonly partner: SlotDataView
  readonly names: readonly string[]
}

/** Returns the partners that have their own volumes of the slot's names, on another node. */
export function splitPartners({ store, service, slot, site, record }: SlotDataView): Split[] {
  if (slot !== onlySlot(service, site)) return []
  const { current, separate = [] } = record
  const mounted = plainVolumeNames(service.spec).filter((name) => current.volumes.includes(name))
  return partnersOf(store, service.spec, mounted, site).flatMap((each) => {
    const partner = dataOfRecord(store, each.record)
    if (partner === undefined || partner.current.nodeId === current.nodeId) return []
    const accepted = [...separate, ...(partner.record.separate ?? [])]
    const names = mounted.filter(
      (n) => partner.current.volumes.includes(n) && !accepted.includes(n),
    )
    return names.length === 0 ? [] : { partner, names }
  })
}

/** Reports a task that waits for data which its node has lost, or whose node is gone for good. */
export function missingTrouble(data: SlotDataView): VolumeTrouble | undefined {
  const { store, record, current, tasks } = data
  const held = heldTask(store, tasks)
  const names = held ? missingVolumesOf(held) : current.volumes
  if (held?.status.err !== undefined) return choiceTrouble(data, held.status.err, names)
  if (!tasks.some(isPending) || waitsForGroup(data)) return undefined
  if (hasLostSource(data)) {
    const cause = `node ${current.hostname} no longer has ${formatVolumes(names)}`
    return choiceTrouble(data, `waiting for its data: ${cause}`, names)
  }
  if (!isGone(store, current.nodeId) || data.move) return undefined
  if (data.policy.waitsBecause === undefined) return undefined
  const fate = record.isNodeRevoked ? 'was revoked' : 'has left the swarm'
  const home = `node ${current.hostname}, which has ${formatVolumes(names)}`
  return choiceTrouble(data, `waiting for its data: ${home}, ${fate}`, names)
}

/** Returns the member whose data the slot waits for, if it has none of its own. */
export function waitsForGroup({ current, sharers }: SlotDataView): SlotDataView | undefined {
  return hasOnlyAnchors(current) ? sharers.find((each) => !hasOnlyAnchors(each.current)) : undefined
}

/** A move keeps trying, because the disk may return. No task is on the node to report the loss. */
function hasLostSource({ store, record, move, tasks }: SlotDataView): boolean {
  if (move?.error === undefined || !tasks.every((task) => hasStopped(store, task))) return false
  return claimsOf(record).some(({ name, version, choice }) => {
    if (version === undefined) return false
    const found = reportOf(store, record.current.nodeId, name)?.version
    return found === undefined || (choice === undefined && found.volumeId !== version.volumeId)
  })
}

/** Says what a task that waits for a node that is down could start on instead. */
export function awayTrouble(data: SlotDataView): VolumeTrouble | undefined {
  const { service, record, current, node } = data
  if (!data.isChecked || data.move !== undefined || startsAfresh(record)) return undefined
  if (waitsForGroup(data)) return undefined
  // `skein deploy` pins such a service by itself, so a drain needs the same explanation.
  const { Mounts = [] } = service.spec.TaskTemplate.ContainerSpec
  const isHeld = node?.spec.Availability === 'drain' && Mounts.some(isComposeMount)
  if (!(isHeld || node?.status.state === 'down') || !data.tasks.some(isPending)) return undefined
  return choiceTrouble(data, `the latest data is on node ${current.hostname}`, current.volumes)
}

function choiceTrouble(data: SlotDataView, cause: string, names: readonly string[]): VolumeTrouble {
  const { store, current } = data
  const holders = holdersOf(data, names)
  // A volume that has been restored on the slot's own node has a new ID.
  const isRestored = names.every((n) => reportOf(store, current.nodeId, n)?.state === 'changed')
  const { nodeId } =
    [...(isRestored ? [current] : []), ...holders].find((each) => {
      return allowsNode(store, data.service, each.nodeId, data.site)
    }) ?? {}
  const option = nodeId
    ? `; to continue with the data on ${hostnameOf(store, nodeId)}: ` +
      acceptCommand(data, choiceFlags(data, nodeId))
    : `, or restore it and run: ${acceptCommand(data, withSlot(data, '--node NODE'))}`
  const empty = acceptCommand(data, withSlot(data, '--start-empty'))
  return {
    reason: [cause, ...holders.map((holder) => holderText(store, holder))].join('; '),
    advice: `bring back the disk or the node${option}`,
    lastResort: `to start empty: ${empty}`,
  }
}

/** Returns the other nodes' versions of the claimed volumes, one for each node, newest first. */
function holdersOf({ store, record }: SlotDataView, names: readonly string[]): StoredVolume[] {
  const holders = claimsOf(record)
    .filter(({ name }) => names.includes(name))
    .flatMap(({ name, version: claimed }) => {
      return reportsNamed(store, name).filter(({ nodeId, version }) => {
        if (nodeId === record.current.nodeId || isGone(store, nodeId)) return false
        const isAbandoned = record.abandoned.some((location) => location.nodeId === nodeId)
        return isAbandoned || (claimed ?? version).volumeId === version.volumeId
      })
    })
    .toSorted((a, b) => assumedVersion(b).generation - assumedVersion(a).generation)
  return holders.filter((holder) => holder === holders.find((h) => h.nodeId === holder.nodeId))
}

function holderText(store: StoreView, holder: StoredVolume): string {
  const { nodeId, name, takenMs } = holder
  const time = takenMs === undefined ? '' : ` from ${timeText(takenMs)}`
  const data = isUnchangedCopy(holder) ? `a copy${time}` : `a version of volume ${name}`
  return `node ${hostnameOf(store, nodeId)} has ${data}`
}

export function divergedTrouble(data: SlotDataView): VolumeTrouble | undefined {
  const { store, service, record } = data
  const other = divergedVolumes(store, record).find(({ name }) => !isGroupAnchor(name))
  if (other === undefined) return undefined
  // The service that has the standby reports this for its jobs too.
  const sharers = isJob(service.spec) ? data.sharers : []
  if (sharers.some((sharer) => wantsStandby(sharer.service.spec.Labels))) return undefined
  const [here, there] = [record.current.hostname, hostnameOf(store, other.nodeId)]
  const reason = `volume ${other.name} on node ${here} lacks writes that were made on node ${there}`
  const advice =
    findPair(store, record)?.standbyNodeId === other.nodeId
      ? `once ${here} and ${there} are connected, they choose one and keep the other`
      : `to switch, scale to 0 and accept with ${choiceFlags(data, other.nodeId)}; ` +
        `to keep the data on ${here}: skein service accept-volumes ${service.spec.Name}`
  return { reason, advice }
}

/** Only the younger of two partners is reported. */
export function splitTrouble(data: SlotDataView): VolumeTrouble | undefined {
  const split = splitPartners(data).find(({ partner }) => {
    return partner.service.meta.createdVersion < data.service.meta.createdVersion
  })
  if (split === undefined) return undefined
  const { partner, names } = split
  const join = (own: SlotDataView, { service, current }: SlotDataView): string | false =>
    allowsNode(data.store, own.service, current.nodeId) &&
    `to use the files of ${service.spec.Name}, stop ${own.service.spec.Name} and accept its ` +
      `volumes with ${choiceFlags(own, current.nodeId)}`
  const accept = `to keep them apart: skein service accept-volumes ${data.service.spec.Name}`
  return {
    reason:
      `its ${formatVolumes(names)} is on node ${data.current.hostname}, but service ` +
      `${partner.service.spec.Name} has other files under that name on node ${partner.current.hostname}`,
    advice: [join(data, partner), join(partner, data), accept].filter(Boolean).join('; '),
  }
}

function choiceFlags(data: SlotDataView, nodeId: string): string {
  return withSlot(data, `--node ${nodeReference(data.store, nodeId)}`)
}

function withSlot({ service: { spec }, slot, record }: SlotDataView, flags: string): string {
  return hasOneSlot(spec) && record.site === undefined ? flags : `${flags} --slot ${slot}`
}

function acceptCommand({ service: { spec } }: SlotDataView, flags: string): string {
  return `skein service accept-volumes ${flags} ${spec.Name}`
}

/** Reports a site's data on a node that has since been given another site, or none. */
export function offSiteTrouble({ store, site, record }: SlotDataView): VolumeTrouble | undefined {
  if (site === undefined) return undefined
  for (const { nodeId, volumes } of [record.current, ...record.abandoned]) {
    const node = store.get('nodes', nodeId)
    if (node === undefined || isAtSite(node, site)) continue
    const names = volumes.filter((name) => sitesOfVolume(store, nodeId, name).includes(site))
    if (names.length === 0) continue
    const { hostname } = node.description
    const place = siteOf(node) === '' ? 'has no site' : `is now at site ${siteOf(node)}`
    const [label, host] = [shellWord(`${SITE_LABEL}=${site}`), nodeReference(store, node.id)]
    const data = `the data of site ${site} in ${formatVolumes(names)}`
    return {
      reason: `node ${hostname} ${place}, but has ${data}`,
      advice:
        'back that data up and remove it, or to use it again: ' +
        `skein node update --label-add ${label} ${host}`,
    }
  }
  return undefined
}
