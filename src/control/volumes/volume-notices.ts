/**
 * Notices about services with node-local data. When a slot moves to another node and
 * leaves its data behind, a notice is shown until the user accepts the move.
 */
import { shellWord } from '../../base/wording.ts'
import type { AbandonedLocation, SlotData } from '../../store/tables/slot-volumes.ts'
import { compareTaskStates, isTerminal, type Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { isGone } from '../model/node-condition.ts'
import { ageText, timeText } from './move-text.ts'
import { hasStarted, formatVolumes } from '../model/task-volumes.ts'
import { findSlotData, volumeView } from './volume-records.ts'
import { findPair } from '../../store/specs/standby.ts'

/** Tells the user that a task started without its slot's previous data. */
interface MoveNotice {
  readonly message: string
  /** The first node on which the slot left data, or empty if it cannot return to any. */
  readonly nodeId: string
  /** The commands that remove the volumes that were set aside. */
  readonly removals: readonly string[]
}

/** Returns a notice if the task is current, has started, and its slot has data on another node. */
export function moveNotice(store: StoreView, task: Task): MoveNotice | undefined {
  if (!hasStarted(task) || compareTaskStates(task.desiredState, 'complete') > 0) return undefined
  const data = findSlotData(volumeView(store), task)
  // The record does not describe a takeover until the leader has adopted it.
  if (data !== undefined && findPair(store, task)?.standbyNodeId === task.nodeId) return undefined
  // A job's earlier run may have ended before the slot moved.
  if (isTerminal(task.status.state) && task.nodeId !== data?.current.nodeId) return undefined
  return data && dataNotice(store, data, task.nodeId)
}

/** Returns the notice for a task on the given node. */
export function dataNotice(
  store: StoreView,
  data: SlotData,
  homeId: string,
): MoveNotice | undefined {
  // A task that is still running on a lost node gets no notice: its successor moved, but the task
  // itself still has its data.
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
  const parts = [
    start,
    replaced.length > 0 &&
      `started on empty or older data after the loss of ${formatVolumes(replaced)}`,
    others.length > 0 && `the ${usedCopy ? 'original' : 'old'} data is on ${where(others)}`,
    renamed.length > 0 && `earlier data was set aside on ${where(renamed)}`,
  ]
  const { nodeId = '' } = others.find((other) => !isGone(store, other.nodeId)) ?? {}
  const removals = renamed.filter((kept) => !isGone(store, kept.nodeId)).map(removalCommand)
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
