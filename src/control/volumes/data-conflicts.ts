/** Finds data that a slot should be using and is not, and says what the user can do about it. */
import { features } from '../../store/features.ts'
import { findPair, wantsStandby } from '../../store/specs/standby.ts'
import { includes } from '../../store/specs/volume-version.ts'
import type { Service } from '../../store/tables/services.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import { lacksData, missingVolumesOf, slotKey } from '../../store/tables/tasks.ts'
import { isUnchangedCopy, type StoredVolume } from '../../store/tables/volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { isGone, hasStopped } from '../model/node-condition.ts'
import { isJob } from '../model/service-mode.ts'
import { isPending, shouldRun, withoutStandbys } from '../model/task-state.ts'
import { claimsOf, reportOf, reportsNamed, startsAfresh, unmergedVolumes } from './claims.ts'
import { hostnameOf, nodeReference, timeText } from './move-text.ts'
import {
  allowsNode,
  hasOneSlot,
  partnersOf,
  plainVolumeNames,
  sharersOf,
  type Sharer,
} from './partners.ts'
import { formatVolumes } from '../model/task-volumes.ts'
import { policyOf } from './volume-policy.ts'
import { volumeView } from './volume-records.ts'
import type { VolumeTrouble } from './volume-status.ts'
import { isComposeMount } from '../../store/specs/compose-mounts.ts'
import { onlySlot, siteOfSlot } from '../model/site-slots.ts'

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
  const reported = reportsNamed(store, volume.name).map(({ version }) => version)
  return [claimed ?? [], reported]
    .flat()
    .some((version) => version.branch === claimed?.branch && !includes(volume.version, version))
}

/** Returns the partners that have their own volumes of the slot's names, on another node. */
export function splitPartners(
  store: StoreView,
  record: SlotVolumes,
): (Sharer & { readonly names: readonly string[] })[] {
  const { current, separate = [] } = record
  const owner = store.get('services', record.serviceId)
  const site = owner && siteOfSlot(store, owner, record.slot)
  if (owner === undefined || record.slot !== onlySlot(owner, site)) return []
  const { spec } = owner
  const mounted = plainVolumeNames(spec).filter((name) => current.volumes.includes(name))
  return partnersOf(volumeView(store), spec, mounted, site).flatMap(
    ({ record: other, ...partner }) => {
      if (other === undefined || other.current.nodeId === current.nodeId) return []
      const accepted = [...separate, ...(other.separate ?? [])]
      const names = mounted.filter(
        (n) => other.current.volumes.includes(n) && !accepted.includes(n),
      )
      return names.length === 0 ? [] : { ...partner, record: other, names }
    },
  )
}

/** Reports a task that waits for data which its node has lost, or whose node is gone for good. */
export function missingTrouble(
  store: StoreView,
  service: Service,
  record: SlotVolumes,
): VolumeTrouble | undefined {
  const { current, move } = record
  const tasks = withoutStandbys(store.find('tasks', 'slot', slotKey(record)).filter(shouldRun))
  const held = tasks.find((task) => lacksData(task) && !hasStopped(store, task))
  const names = held ? missingVolumesOf(held) : current.volumes
  let reason = held?.status.err
  if (reason === undefined) {
    if (!isGone(store, current.nodeId) || !tasks.some(isPending) || move !== undefined)
      return undefined
    if (startsAfresh(record) || !policyOf(volumeView(store), service, record).waitsBecause)
      return undefined
    const fate = record.isNodeRevoked ? 'was revoked' : 'has left the swarm'
    const home = `node ${current.hostname}, which has ${formatVolumes(names)}`
    reason = `waiting for its data: ${home}, ${fate}`
  }
  return choiceTrouble(store, service, record, { reason, names })
}

/** Says what a task that waits for a node that is down could start on instead. */
export function waitingNote(
  store: StoreView,
  service: Service,
  record: SlotVolumes,
): VolumeTrouble | undefined {
  const { current, move } = record
  if (!features(store).volumeIdentities || move !== undefined || startsAfresh(record))
    return undefined
  const node = store.get('nodes', current.nodeId)
  // `skein deploy` pins such a service by itself, so a drain needs the same explanation.
  const isHeld =
    node?.spec.Availability === 'drain' &&
    service.spec.TaskTemplate.ContainerSpec.Mounts?.some(isComposeMount) === true
  const isAway = node?.status.state === 'down' || isHeld
  if (!isAway || !store.find('tasks', 'slot', slotKey(record)).some(isPending)) return undefined
  const reason = `the latest data is on node ${current.hostname}`
  return choiceTrouble(store, service, record, { reason, names: current.volumes })
}

function choiceTrouble(
  store: StoreView,
  service: Service,
  record: SlotVolumes,
  { reason, names }: { readonly reason: string; readonly names: readonly string[] },
): VolumeTrouble {
  const { nodeId: homeId } = record.current
  const holders = holdersOf(store, record, names)
  const command = acceptCommand(service, record)
  // A volume that has been restored on the slot's own node has a new ID.
  const isRestored = names.every((name) => reportOf(store, homeId, name)?.state === 'changed')
  const nodeIds = [...(isRestored ? [homeId] : []), ...holders.map(({ nodeId }) => nodeId)]
  const nodeId = nodeIds.find((id) =>
    allowsNode(store, service, id, siteOfSlot(store, service, record.slot)),
  )
  const use = (id: string): string =>
    `; to continue with the data on ${hostnameOf(store, id)}: ` +
    command(`--node ${nodeReference(store, id)}`)
  const option = nodeId ? use(nodeId) : `, or restore it and run: ${command('--node NODE')}`
  return {
    reason: [reason, ...holders.map((holder) => holderText(store, holder))].join('; '),
    advice: `bring back the disk or the node${option}; to start empty: ${command('--start-empty')}`,
  }
}

/** Returns the other nodes' versions of the claimed volumes, one for each node, newest first. */
function holdersOf(
  store: StoreView,
  record: SlotVolumes,
  names: readonly string[],
): StoredVolume[] {
  const holders = claimsOf(record)
    .filter(({ name }) => names.includes(name))
    .flatMap(({ name, version: claimed }) => {
      return reportsNamed(store, name).filter(({ nodeId, version }) => {
        if (nodeId === record.current.nodeId || isGone(store, nodeId)) return false
        const isAbandoned = record.abandoned.some((location) => location.nodeId === nodeId)
        return isAbandoned || (claimed ?? version).volumeId === version.volumeId
      })
    })
    .toSorted((a, b) => b.version.generation - a.version.generation)
  return holders.filter((holder) => holder === holders.find((h) => h.nodeId === holder.nodeId))
}

function holderText(store: StoreView, holder: StoredVolume): string {
  const { nodeId, name, takenMs } = holder
  const time = takenMs === undefined ? '' : ` from ${timeText(takenMs)}`
  const data = isUnchangedCopy(holder) ? `a copy${time}` : `a version of volume ${name}`
  return `node ${hostnameOf(store, nodeId)} has ${data}`
}

export function divergedTrouble(
  store: StoreView,
  service: Service,
  record: SlotVolumes,
): VolumeTrouble | undefined {
  const [other] = divergedVolumes(store, record)
  if (other === undefined) return undefined
  // The service that has the standby reports this for its jobs too.
  const sharers = isJob(service.spec) ? sharersOf(volumeView(store), service.spec, record) : []
  if (sharers.some((sharer) => wantsStandby(sharer.service.spec.Labels))) return undefined
  const [here, there] = [record.current.hostname, hostnameOf(store, other.nodeId)]
  const subject = `volume ${other.name} on node ${here}`
  const reason = `${subject} lacks writes that were made on node ${there}`
  if (findPair(store, record)?.standbyNodeId === other.nodeId) {
    const advice = `once ${here} and ${there} are connected, they choose one and keep the other`
    return { reason, advice }
  }
  return {
    reason,
    advice:
      `to keep the data on ${here}: skein service accept-volumes ${service.spec.Name}; to switch, ` +
      `scale to 0 and run: ${acceptCommand(service, record)(`--node ${nodeReference(store, other.nodeId)}`)}`,
  }
}

/** Only the younger of two partners is reported. */
export function splitTrouble(
  store: StoreView,
  service: Service,
  record: SlotVolumes,
): VolumeTrouble | undefined {
  const split = splitPartners(store, record).find((other) => {
    return other.service.meta.createdVersion < service.meta.createdVersion
  })
  if (split === undefined) return undefined
  const [name, otherName] = [service.spec.Name, split.service.spec.Name]
  const { nodeId, hostname: there } = split.record.current
  const join = (mover: Pick<Sharer, 'service' | 'record'>, owner: string, id: string): string =>
    `to use the files of ${owner}, stop ${mover.service.spec.Name} and run: ` +
    acceptCommand(mover.service, mover.record)(`--node ${nodeReference(store, id)}`)
  const options = [
    `if that is intended: skein service accept-volumes ${name}`,
    allowsNode(store, service, nodeId) && join({ service, record }, otherName, nodeId),
    allowsNode(store, split.service, record.current.nodeId) &&
      join(split, name, record.current.nodeId),
  ]
  return {
    reason:
      `its ${formatVolumes(split.names)} is on node ${record.current.hostname}, but service ` +
      `${otherName} has other files under that name on node ${there}`,
    advice: options.filter(Boolean).join('; '),
  }
}

function acceptCommand({ spec }: Service, { slot, site }: SlotVolumes): (flags: string) => string {
  const slotFlag = hasOneSlot(spec) && site === undefined ? '' : ` --slot ${slot}`
  return (flags) => `skein service accept-volumes ${flags}${slotFlag} ${spec.Name}`
}
