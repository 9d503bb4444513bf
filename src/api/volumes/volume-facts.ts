/** Collects what the store knows about the volumes of all nodes. */
import { unmergedVolumes } from '../../control/volumes/claims.ts'
import { UNKNOWN_TIME_MS } from '../../control/volumes/lagging-reports.ts'
import { hasStarted, localMounts, volumeNames } from '../../control/model/task-volumes.ts'
import { nameBeforeKept } from '../../store/specs/local-volume.ts'
import type { SlotVolumes, VolumeLocation } from '../../store/tables/slot-volumes.ts'
import { isTerminal, slotKey, type Task } from '../../store/tables/tasks.ts'
import type { StoredVolume } from '../../store/tables/volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { findPair, shownTasks, type TaskFilter } from '../../store/specs/standby.ts'
import { siteOfSlot, slotsAt } from '../../control/model/site-slots.ts'

/** How strongly a volume is tied to a service. The volumes with the lowest rank are live. */
export const RANKS = {
  /** A slot or a task of a service uses it, or will when the service is scaled up from 0. */
  current: 1,
  /** The slot has been scaled away. */
  scaledDown: 2,
  /** A finished task or a removed service has used it. */
  finished: 3,
  /** The node has reported that some task once wrote to the volume. */
  written: 4,
} as const

interface VolumeOnNode {
  readonly name: string
  readonly nodeId: string
  /** The name to show if the node has been removed. */
  readonly hostname?: string
}

export type VolumeFact = VolumeOnNode &
  (
    | { readonly type: 'used'; readonly rank: number; readonly service?: string | undefined }
    | { readonly type: 'abandoned' | 'exists' }
    | {
        readonly type: 'copy' | 'leftover'
        readonly takenMs: number | undefined
        readonly originalNodeId: string | undefined
      }
  )

/** Returns the facts by volume name. Of two facts about a copy, the first is more reliable. */
export function volumeFacts(
  store: StoreView,
  shown?: TaskFilter,
): ReadonlyMap<string, readonly VolumeFact[]> {
  const facts = [
    ...store.list('volumes').flatMap((volume) => reportFacts(store, volume)),
    ...store.list('slotVolumes').flatMap((record) => slotFacts(store, record, shown)),
    ...shownTasks(store.list('tasks'), shown).flatMap((task) => taskFacts(store, task)),
  ]
  // A removed node matters only while a service waits for its data.
  const relevant = facts.filter((fact) => {
    const isAwaited = fact.type === 'used' && fact.rank === RANKS.current
    return isAwaited || store.get('nodes', fact.nodeId) !== undefined
  })
  return Map.groupBy(relevant, ({ name }) => name)
}

function reportFacts(store: StoreView, volume: StoredVolume): VolumeFact[] {
  const { name, nodeId, state, takenMs, version, otherNodeId } = volume
  if (state === 'removed') return []
  if (nameBeforeKept(name) !== undefined) return [{ name, nodeId, type: 'abandoned' }]
  if (state === 'changed') return [{ name, nodeId, type: 'exists' }]
  if (state === 'live') return [{ name, nodeId, type: 'used', rank: RANKS.written }]
  if (volume.isLagging === true)
    return [{ name, nodeId, type: state, takenMs, originalNodeId: otherNodeId }]
  const [original] = store
    .find('volumes', 'volumeId', version.volumeId)
    .filter((other) => other.name === name && other.state === 'live')
    .toSorted((a, b) => b.version.generation - a.version.generation)
  return [{ name, nodeId, type: state, takenMs, originalNodeId: original?.nodeId ?? otherNodeId }]
}

function volumesAt({ volumes, nodeId, hostname }: VolumeLocation): VolumeOnNode[] {
  return volumes.map((name) => ({ name, nodeId, hostname }))
}

/** A standby takes over without a leader, which the record shows only later. */
function currentLocation(
  store: StoreView,
  record: SlotVolumes,
  shown?: TaskFilter,
): VolumeLocation {
  const { current } = record
  const nodeId = findPair(store, record)?.standbyNodeId
  if (nodeId === undefined) return current
  const tasks = shownTasks(store.find('tasks', 'slot', slotKey(record)), shown)
  const hasTakenOver = tasks.some(
    (task) => task.nodeId === nodeId && !isTerminal(task.status.state),
  )
  return hasTakenOver ? { ...current, nodeId } : current
}

function slotFacts(store: StoreView, record: SlotVolumes, shown?: TaskFilter): VolumeFact[] {
  const { abandoned, renamed = [], copies = [], slot } = record
  const current = currentLocation(store, record, shown)
  const service = store.get('services', record.serviceId)
  const spec = service?.spec
  const site = service && siteOfSlot(store, service, slot)
  const isScaledDown =
    service && site
      ? !slotsAt(store, service, site).includes(slot)
      : slot > Math.max(1, spec?.Mode?.Replicated?.Replicas ?? 1)
  const rank = spec === undefined ? RANKS.finished : RANKS[isScaledDown ? 'scaledDown' : 'current']
  const used = { type: 'used', rank, service: spec?.Name } as const
  const unmerged = unmergedVolumes(store, record).map(({ name, nodeId }) => ({ name, nodeId }))
  return [
    ...volumesAt(current).map((volume) => ({ ...volume, ...used })),
    ...[...[...abandoned, ...renamed].flatMap(volumesAt), ...unmerged].map(
      (volume): VolumeFact => ({ ...volume, type: 'abandoned' }),
    ),
    ...copies.map(({ volume: name, nodeId, takenMs, isLeftover }): VolumeFact => {
      const type = isLeftover ? 'leftover' : 'copy'
      const known = takenMs === UNKNOWN_TIME_MS ? undefined : takenMs
      return { name, nodeId, type, takenMs: known, originalNodeId: current.nodeId }
    }),
  ]
}

/** Tasks reveal the volumes that have no slot record, such as those of global services. */
function taskFacts(store: StoreView, task: Task): VolumeFact[] {
  const { nodeId, serviceName: service } = task
  const mounts = localMounts(task.spec)
  const node = store.get('nodes', nodeId)
  if (mounts.length === 0 || node === undefined || !hasStarted(task)) return []
  const isGlobal = store.get('services', task.serviceId)?.spec.Mode?.Global !== undefined
  const isRunning = task.desiredState === 'running' && task.status.state === 'running'
  const isCurrent = isRunning || (isGlobal && node.status.state === 'down')
  const rank = isCurrent ? RANKS.current : RANKS.finished
  return volumeNames(store, task, mounts).map((name) => {
    return { name, nodeId, type: 'used', rank, service }
  })
}
