/**
 * The one list of notices about a service's local data, which `status` and `explain` both print. A
 * notice about a slot that has started without its latest data stays until a user accepts it.
 */
import { shellWord } from '../../base/wording.ts'
import { MOVE_SETTING, dataPolicy } from '../../store/specs/data-policy.ts'
import { byKeptTime } from '../../store/specs/local-volume.ts'
import { VOLUMES_LABEL, VOLUME_COPY_LABEL } from '../../store/specs/service-labels.ts'
import { findPair } from '../../store/specs/standby.ts'
import type { Service } from '../../store/tables/services.ts'
import type { AbandonedLocation, SlotData } from '../../store/tables/slot-volumes.ts'
import { compareTaskStates, isTerminal, lacksData, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { isGone } from '../model/node-condition.ts'
import { isGlobal, isJob, replicasOf } from '../model/service-mode.ts'
import { shouldRun } from '../model/task-state.ts'
import { formatVolumes, hasStarted, persistentMounts } from '../model/task-volumes.ts'
import {
  awayTrouble,
  divergedTrouble,
  missingTrouble,
  offSiteTrouble,
  splitTrouble,
  type VolumeTrouble,
} from './data-conflicts.ts'
import { globalLosses, globalWaits } from './global-volumes.ts'
import {
  KEPT_SHOWN_MAX,
  olderKeptText,
  ageText,
  copyText,
  hostnameOf,
  moveText,
  timeText,
  nodeReference,
} from './move-text.ts'
import { dataOfService, type SlotDataView } from './slot-data.ts'
import { findSlotData } from './volume-records.ts'
import { hasOnlyAnchors, isGroupAnchor } from '../../store/specs/single-host.ts'

/** `explain` shows the notices that say why a task waits or lacks a copy. */
const CHECKS = [
  { kind: 'volume-missing', state: 'waiting', for: 'both', find: missingTrouble },
  { kind: 'volume-missing', state: 'waiting', for: 'explain', find: awayTrouble },
  { kind: 'volume-moved', state: 'idle', for: 'status', find: idleTrouble },
  { kind: 'volume-diverged', state: 'at risk', for: 'status', find: divergedTrouble },
  { kind: 'volume-split', state: 'at risk', for: 'status', find: splitTrouble },
  { kind: 'volume-off-site', state: 'at risk', for: 'status', find: offSiteTrouble },
  { kind: 'volume-move-stuck', state: 'moving', for: 'both', find: moveTrouble },
  { kind: 'volume-copy-failing', state: 'at risk', for: 'both', find: copyTrouble },
] as const

export interface VolumeNotice extends VolumeTrouble {
  readonly kind: (typeof CHECKS)[number]['kind']
  readonly state: (typeof CHECKS)[number]['state']
  /** 0 for a global service. */
  readonly slot: number
}

/** Returns the notices in the order of their kinds, and then of their slots. */
export function volumeNotices(
  store: StoreView,
  service: Service,
  audience: 'status' | 'explain',
): VolumeNotice[] {
  if (isGlobal(service.spec)) {
    if (audience === 'explain' || persistentMounts(service.spec.TaskTemplate).length === 0)
      return []
    const [waits, losses] = [globalWaits(store, service), globalLosses(store, service)]
    return [
      ...waits.map((t) => ({ ...t, kind: 'volume-missing', state: 'waiting', slot: 0 }) as const),
      ...losses.map((t) => ({ ...t, kind: 'volume-moved', state: 'at risk', slot: 0 }) as const),
    ]
  }
  const slots = dataOfService(store, service)
  const checks = CHECKS.filter((check) => check.for === 'both' || check.for === audience)
  return checks.flatMap(({ kind, state, find }) => {
    return slots.flatMap((data) => {
      const trouble = find(data)
      return trouble ? { ...trouble, kind, state, slot: data.slot } : []
    })
  })
}

const RESUMES = 'the move continues once the cause is fixed'

function moveTrouble(data: SlotDataView): VolumeTrouble | undefined {
  const { move, node } = data
  if (move?.error === undefined || move.phase === 'checking') return undefined
  const { spec } = data.service
  const cancel =
    node?.spec.Availability === 'drain'
      ? `skein node update --availability active ${nodeReference(data.store, node.id)}`
      : `skein service rollback ${spec.Name}`
  const fix = occupiedAdvice(data, move.toNodeId)
  const lastResort =
    `to give up ${MOVE_SETTING} and the newest data: ` +
    `skein service update --label-rm ${VOLUMES_LABEL} ${spec.Name}`
  // Without the label, the volumes may move for the sake of a partner, which has its own problem.
  const hasLabel = dataPolicy(spec).waitsBecause === MOVE_SETTING
  const found = { reason: moveText(data.store, data.record), dependsOn: transferNodeIds(data) }
  if (!hasLabel) return { ...found, advice: fix ?? RESUMES }
  const undo = `to cancel the move: ${cancel}`
  return fix === undefined
    ? { ...found, advice: `${RESUMES}; ${undo}`, lastResort }
    : { ...found, advice: fix, lastResort: `${undo}; ${lastResort}` }
}

function copyTrouble(data: SlotDataView): VolumeTrouble | undefined {
  const [{ store, record, current }, { spec }] = [data, data.service]
  const { copyError, occupiedNodeIds = [] } = record
  if (copyError === undefined || dataPolicy(spec).copySchedule === undefined) return undefined
  if (data.isCopiedOnlyByPair || data.tasks.length === 0) return undefined
  // If the volume is missing, that is reported as the problem.
  if (data.tasks.some((task) => shouldRun(task) && lacksData(task))) return undefined
  const [newest] = data.copies
  const fallback = newest
    ? `the newest is ${copyText(store, record, newest.nodeId)}`
    : 'there is no copy'
  const subject = `${formatVolumes(current.volumes)} from ${current.hostname}`
  const fix = occupiedAdvice(data, occupiedNodeIds.at(-1))
  const stop = `to stop copying: skein service update --label-rm ${VOLUME_COPY_LABEL} ${spec.Name}`
  const reason = `cannot copy ${subject}: ${copyError}; ${fallback}`
  const found = { reason, dependsOn: transferNodeIds(data) }
  return fix === undefined
    ? { ...found, advice: `the copy is retried automatically; ${stop}` }
    : { ...found, advice: fix, lastResort: stop }
}

/** A transfer needs its source, and then its destination or any node that could become it. */
function transferNodeIds(data: SlotDataView): string[] {
  const { store, current, move, node } = data
  if (node?.status.state === 'down') return [node.id]
  if (move?.toNodeId) return [move.toNodeId]
  return store
    .list('nodes')
    .flatMap(({ id }) => (id !== current.nodeId && data.canRunOn(id) ? id : []))
}

function occupiedAdvice({ store, record }: SlotDataView, nodeId = ''): string | undefined {
  const { current, occupiedNodeIds = [], copies = [] } = record
  if (!occupiedNodeIds.includes(nodeId)) return undefined
  const command = `skein volume rm ${current.volumes.join(' ')}`
  return copies.some((copy) => copy.nodeId === nodeId)
    ? `compare the copy with the data on ${current.hostname}, which may have been lost, ` +
        'before you remove either'
    : `if ${hostnameOf(store, nodeId)} does not need its data, run there: ${command}`
}

/** A job has no task to carry its notice between two runs, unless a partner's task does. */
function idleTrouble(data: SlotDataView): VolumeTrouble | undefined {
  const { store, service } = data
  const noticeOf = ({ record, current }: SlotDataView) => dataNotice(store, record, current.nodeId)
  const notice = isJob(service.spec) ? noticeOf(data) : undefined
  const serving = data.sharers.filter(
    ({ service: { spec } }) => !isJob(spec) && replicasOf(spec) > 0,
  )
  if (notice === undefined || serving.some(noticeOf)) return undefined
  const advice = `to accept: skein service accept-volumes ${service.spec.Name}`
  return { reason: notice.message, advice }
}

/** Tells the user that a task started without its slot's previous data. */
interface StartNotice {
  readonly message: string
  /** The first node on which the slot left data, or empty if it cannot return to any. */
  readonly nodeId: string
  /** The commands that remove the volumes that were set aside. */
  readonly removals: readonly string[]
}

/** Returns a notice if the task is current, has started, and its slot has data on another node. */
export function startNotice(store: StoreView, task: Task): StartNotice | undefined {
  if (!hasStarted(task) || compareTaskStates(task.desiredState, 'complete') > 0) return undefined
  const data = findSlotData(store, task)
  // The record does not describe a takeover until the leader has adopted it.
  if (data !== undefined && findPair(store, task)?.standbyNodeId === task.nodeId) return undefined
  // A job's earlier run may have ended before the slot changed nodes.
  if (isTerminal(task.status.state) && task.nodeId !== data?.current.nodeId) return undefined
  return data && dataNotice(store, data, task.nodeId)
}

/** Returns the notice for a task on the given node. */
export function dataNotice(
  store: StoreView,
  data: SlotData,
  homeId: string,
): StartNotice | undefined {
  // A group's anchor has no files to lose.
  if (hasOnlyAnchors(data.current)) return undefined
  const replaced = data.replaced?.filter((name) => !isGroupAnchor(name)) ?? []
  const renamed = data.renamed?.filter((location) => !hasOnlyAnchors(location)) ?? []
  return describeStart(store, { ...data, replaced, renamed }, homeId)
}

function describeStart(store: StoreView, data: SlotData, homeId: string): StartNotice | undefined {
  // A task that is still running on a lost node gets no notice: its successor has started
  // elsewhere, but the task itself still has its data.
  const isOnAbandonedNode = data.abandoned.some(({ nodeId }) => nodeId === homeId)
  const others = [...data.abandoned, data.current].filter(({ nodeId }) => nodeId !== homeId)
  const { usedCopy, renamed = [], replaced = [] } = data
  const isUnchanged = others.length + renamed.length + replaced.length === 0 && !usedCopy
  if (isOnAbandonedNode || isUnchanged) return undefined
  const where = (locations: readonly AbandonedLocation[]): string =>
    locations.map((location) => formatLocation(store, location)).join(' and ')
  const start = usedCopy
    ? `started on a copy from ${timeText(usedCopy.takenMs)}, ` +
      `which was ${ageText(usedCopy.ageMs)} old`
    : others.length > 0 && replaced.length === 0 && 'started on a different volume'
  // A site that was offline reports its nodes' volumes in any order.
  const newest = renamed
    .toSorted((a, b) => byKeptTime(a.volumes[0] ?? '', b.volumes[0] ?? ''))
    .slice(-KEPT_SHOWN_MAX)
  const parts = [
    start,
    replaced.length > 0 &&
      `started on empty or older data after the loss of ${formatVolumes(replaced)}`,
    others.length > 0 && `the ${usedCopy ? 'original' : 'old'} data is on ${where(others)}`,
    renamed.length > 0 && `earlier data was set aside on ${where(newest)}${olderKeptText(renamed)}`,
  ]
  const { nodeId = '' } = others.find((other) => !isGone(store, other.nodeId)) ?? {}
  const removals = newest.filter((kept) => !isGone(store, kept.nodeId)).map(removalCommand)
  return { message: parts.filter(Boolean).join('; '), nodeId, removals }
}

function removalCommand({ hostname, volumes }: AbandonedLocation): string {
  return `skein volume rm --node ${[hostname, ...volumes].map((word) => shellWord(word)).join(' ')}`
}

function formatLocation(store: StoreView, location: AbandonedLocation): string {
  const { nodeId, hostname, volumes, isCopy } = location
  const node = store.get('nodes', nodeId) === undefined ? 'removed node' : 'node'
  return `${node} ${hostname} (${isCopy ? 'a copy of ' : ''}${formatVolumes(volumes)})`
}
