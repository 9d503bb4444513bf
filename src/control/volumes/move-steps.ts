/**
 * The work that the phases of a move ask for (`planner/move-planner.ts`), and what its success or
 * failure does to the records. The leader's volume loop does the work, and a dry run imitates it.
 */
import { at } from '../../base/assert.ts'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { truncate } from '../../base/wording.ts'
import { withoutFileNames } from '../../store/report-limits.ts'
import type { SlotVolumes, VolumeCopy, VolumeMove } from '../../store/tables/slot-volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { ownersOf, sharingGroups, usersOf, volumesOf } from '../model/shared-volumes.ts'
import {
  locationOn,
  recordsAfterCopy,
  withFields,
  withoutCopies,
  type FinishedCopy,
  type Route,
} from './copy-records.ts'
import { awaitedNodeId } from './lagging-reports.ts'
import { hostnameOf } from './move-text.ts'
import { dataOfRecord } from './slot-data.ts'

/** Each attempt may cost a download, so a move tries at most this many nodes in a row. */
export const FAILED_NODES_MAX = 8

/** With the volume loop's delays, the other nodes are tried again after at most a minute. */
const ATTEMPTS_PER_ROUND = 7

/** An error can come from a worker, and is stored in the log. */
const ERROR_LENGTH_MAX = 300

/** Volumes that have to be copied or checked, and the slots that they belong to. */
export interface Work extends Route {
  /** Identifies the work for as long as it is needed. */
  readonly key: string
  readonly records: readonly SlotVolumes[]
}

export interface MoveStep extends Work {
  readonly phase: 'first-copy' | 'final-copy' | 'checking'
}

/** Returns the steps that can be taken now for the slots whose data is on the node. */
export function readySteps(store: StoreView, fromNodeId: string): MoveStep[] {
  const moving = store.find('slotVolumes', 'nodeId', fromNodeId).filter(({ move }) => move)
  return sharingGroups(moving).flatMap((group) => {
    const byMove = Map.groupBy(group, ({ move }) => `${move?.phase} ${move?.toNodeId}`)
    return [...byMove.values()].flatMap((records): MoveStep[] => {
      const { phase = 'blocked', toNodeId = '' } = at(records, 0).move ?? {}
      if (phase === 'blocked' || phase === 'checked') return []
      const volumes = volumesOf(records)
      const key = [phase, fromNodeId, toNodeId, ...volumes, ...records.map(({ id }) => id)].join(
        ' ',
      )
      const step = { key, phase, records, fromNodeId, toNodeId, volumes }
      return phase === 'checking' || canCopy(store, step) ? [step] : []
    })
  })
}

function canCopy(store: StoreView, step: MoveStep): boolean {
  if (step.records.some((record) => awaitedNodeId(store, record))) return false
  // The planner may need several passes to write the records of a large group.
  if (otherOwners(store, step).some((each) => dataOfRecord(store, each)?.isMovable)) return false
  return step.phase === 'first-copy' || usersOf(store, step.fromNodeId, step.volumes).length === 0
}

function otherOwners(store: StoreView, { fromNodeId, volumes, records }: MoveStep): SlotVolumes[] {
  return ownersOf(store, fromNodeId, volumes).filter((owner) => {
    return !records.some(({ id }) => id === owner.id)
  })
}

/** Whether the step leaves the old volumes to no slot, so that they become a mere copy. */
export function releasesSource(store: StoreView, step: MoveStep): boolean {
  return step.phase === 'final-copy' && otherOwners(store, step).length === 0
}

/** Returns the records that change once a step has succeeded. */
export function recordsAfterStep(
  store: StoreView,
  step: MoveStep,
  result: Pick<FinishedCopy, 'takenMs' | 'keptAs'>,
): SlotVolumes[] {
  const { phase, toNodeId } = step
  if (phase === 'checking')
    return step.records.map((record) => ({ ...record, move: { phase: 'checked', toNodeId } }))
  const isReleased = releasesSource(store, step)
  return recordsAfterCopy(store, { ...step, ...result, isLeftover: true }).map((record) => {
    if (!step.records.some(({ id }) => id === record.id)) return record
    if (phase === 'first-copy') return { ...record, move: { phase: 'final-copy', toNodeId } }
    const { nodeId, volumes } = record.current
    const leftover = { nodeId, sourceNodeId: toNodeId, takenMs: result.takenMs, index: store.index }
    const { copies: others = [] } = withoutCopies(record, toNodeId, volumes)
    const left = volumes.map((volume): VolumeCopy => ({ ...leftover, volume, isLeftover: true }))
    const copies = isReleased ? [...others, ...left] : others
    const current = locationOn(store, toNodeId, volumes)
    return withFields({ ...record, current }, { copies, move: undefined })
  })
}

/** A reason not to go ahead with a move, as opposed to an error during a copy. */
export class FailedCheck extends SwarmError {
  readonly side: 'source' | 'destination'

  constructor(side: FailedCheck['side'], message: string) {
    super('FAILED_PRECONDITION', message)
    this.side = side
  }
}

export function rejectedTask(store: StoreView, nodeId: string, reason: string): FailedCheck {
  const message = `node ${hostnameOf(store, nodeId)} cannot run the task: ${reason}`
  return new FailedCheck('destination', message.replace(/:\n\s*/, ': ').replaceAll(/\n\s*/g, '; '))
}

export function storableError(cause: unknown): string {
  const text = errorText(cause)
  return truncate(cause instanceof FailedCheck ? text : withoutFileNames(text), ERROR_LENGTH_MAX)
}

/**
 * If the destination is at fault, the planner goes on to a node that has not failed yet. Once there
 * is none, the move stays with the last one for a while, and then gives the others another chance.
 * `attempts` counts the consecutive failures of the current step, including this one.
 */
export function moveAfterFailure(move: VolumeMove, cause: unknown, attempts = 1): VolumeMove {
  const { phase, toNodeId, failedNodeIds: before } = move
  const isCheck = cause instanceof FailedCheck
  const isDestination = isCheck ? cause.side === 'destination' : isSwarmError(cause, 'STORAGE_FULL')
  const earlier = attempts < ATTEMPTS_PER_ROUND ? (before ?? []) : []
  const failedNodeIds = isDestination
    ? [...new Set([...earlier, toNodeId])].slice(-FAILED_NODES_MAX)
    : before
  const next = { phase, toNodeId, error: storableError(cause) }
  return {
    ...next,
    ...(isCheck && { isCheckError: true }),
    ...(failedNodeIds && { failedNodeIds }),
  }
}
