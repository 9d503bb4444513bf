/** Says what keeps a slot's volumes from being copied or moved, and what the user can do. */
import { MOVE_SETTING, dataPolicy } from '../../store/specs/data-policy.ts'
import { VOLUMES_LABEL, VOLUME_COPY_LABEL } from '../../store/specs/service-labels.ts'
import type { Service } from '../../store/tables/services.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import { lacksData, slotKey } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { isJob, replicasOf, serviceMode } from '../model/service-mode.ts'
import { isCopiedOnlyByPair } from './pair-volumes.ts'
import { shouldRun, withoutStandbys } from '../model/task-state.ts'
import { completeCopies } from './copy-records.ts'
import { copyText, hostnameOf, moveText } from './move-text.ts'
import { sharersOf } from './partners.ts'
import { formatVolumes } from '../model/task-volumes.ts'
import { dataNotice } from './volume-notices.ts'
import { volumeView } from './volume-records.ts'

export interface VolumeTrouble {
  readonly reason: string
  readonly advice: string
}

export function moveTrouble(
  store: StoreView,
  { spec }: Service,
  record: SlotVolumes,
): VolumeTrouble | undefined {
  const { move, current } = record
  if (move?.error === undefined || move.phase === 'checking') return undefined
  const isDrained = store.get('nodes', current.nodeId)?.spec.Availability === 'drain'
  const cancel = isDrained
    ? `skein node update --availability active ${current.hostname}`
    : `skein service rollback ${spec.Name}`
  const fix =
    occupiedAdvice(store, record, move.toNodeId) ?? 'the move continues once the cause is fixed'
  const giveUp =
    `; to give up ${MOVE_SETTING} and the newest data: ` +
    `skein service update --label-rm ${VOLUMES_LABEL} ${spec.Name}`
  // Without the label, the volumes may move for the sake of a partner, which has its own problem.
  const hasLabel = dataPolicy(spec).waitsBecause === MOVE_SETTING
  const advice = hasLabel ? `${fix}; to cancel it: ${cancel}${giveUp}` : fix
  return { reason: moveText(store, record), advice }
}

/** A job has no task to carry its notice between two runs, unless a partner's task does. */
export function idleNotice(
  store: StoreView,
  { spec }: Service,
  record: SlotVolumes,
): VolumeTrouble | undefined {
  if (!isJob(spec)) return undefined
  const noticeOf = (data: SlotVolumes) => dataNotice(store, data, data.current.nodeId)
  const isReported = sharersOf(volumeView(store), spec, record).some((sharer) => {
    return (
      serviceMode(sharer.service.spec) === 'replicated' &&
      replicasOf(sharer.service.spec) > 0 &&
      noticeOf(sharer.record)
    )
  })
  const notice = isReported ? undefined : noticeOf(record)
  const advice = `to accept: skein service accept-volumes ${spec.Name}`
  return notice && { reason: notice.message, advice }
}

export function copyTrouble(
  store: StoreView,
  { spec }: Service,
  record: SlotVolumes,
): VolumeTrouble | undefined {
  const { copyError, current, occupiedNodeIds = [] } = record
  if (copyError === undefined || dataPolicy(spec).copySchedule === undefined) return undefined
  if (isCopiedOnlyByPair(store, record)) return undefined
  const tasks = withoutStandbys(store.find('tasks', 'slot', slotKey(record)))
  // If the volume is missing, that is reported as the problem.
  if (tasks.length === 0 || tasks.some((task) => shouldRun(task) && lacksData(task)))
    return undefined
  const [newest] = completeCopies(record)
  const fallback = newest
    ? `the newest is ${copyText(store, record, newest.nodeId)}`
    : 'there is no copy'
  const subject = `${formatVolumes(current.volumes)} from ${current.hostname}`
  const fix =
    occupiedAdvice(store, record, occupiedNodeIds.at(-1)) ?? 'the copy is retried automatically'
  const stop = `skein service update --label-rm ${VOLUME_COPY_LABEL} ${spec.Name}`
  return {
    reason: `cannot copy ${subject}: ${copyError}; ${fallback}`,
    advice: `${fix}; to stop copying: ${stop}`,
  }
}

function occupiedAdvice(store: StoreView, record: SlotVolumes, nodeId = ''): string | undefined {
  if (record.occupiedNodeIds?.includes(nodeId) !== true) return undefined
  if (record.copies?.some((copy) => copy.nodeId === nodeId) === true) {
    const { hostname } = record.current
    return `compare the copy with the data on ${hostname}, which may have been lost, before you remove either`
  }
  const command = `skein volume rm ${record.current.volumes.join(' ')}`
  return `if ${hostnameOf(store, nodeId)} does not need its data, run there: ${command}`
}
