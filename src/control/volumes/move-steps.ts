/**
 * The work that the phases of a move ask for (`planner/move-planner.ts`), and what its completion
 * does to the records. The leader's volume loop does the work, and a dry run assumes that it
 * succeeds.
 */
import { at } from '../../base/assert.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { recordsAfterCopy, withFields, withoutCopies } from './copy-records.ts'
import type { FinishedCopy, Route } from './copy-records.ts'
import { ownersOf, sharingGroups, usersOf, volumesOf } from '../model/shared-volumes.ts'
import { hasPersistentMounts } from '../model/task-volumes.ts'
import { policyOf } from './volume-policy.ts'
import { volumeView } from './volume-records.ts'

export interface MoveStep extends Route {
  readonly phase: 'first-copy' | 'final-copy' | 'checking'
  readonly records: readonly SlotVolumes[]
}

/** Whether the slot's service, or a partner, asks for its volumes to be taken along. */
export function isMovable(store: StoreView, record: SlotVolumes): boolean {
  const service = store.get('services', record.serviceId)
  if (service === undefined || record.isMissing === true) return false
  if (!hasPersistentMounts(service)) return false
  return policyOf(volumeView(store), service, record).onDrain === 'move'
}

/** Returns the steps that can be taken now for the slots whose data is on the node. */
export function readySteps(store: StoreView, fromNodeId: string): MoveStep[] {
  const moving = store.find('slotVolumes', 'nodeId', fromNodeId).filter(({ move }) => move)
  return sharingGroups(moving).flatMap((group) => {
    const byMove = Map.groupBy(group, ({ move }) => `${move?.phase} ${move?.toNodeId}`)
    return [...byMove.values()].flatMap((records): MoveStep[] => {
      const { phase = 'blocked', toNodeId = '' } = at(records, 0).move ?? {}
      if (phase === 'blocked' || phase === 'checked') return []
      const step = { phase, records, fromNodeId, toNodeId, volumes: volumesOf(records) }
      return phase === 'checking' || canCopy(store, step) ? [step] : []
    })
  })
}

function canCopy(store: StoreView, step: MoveStep): boolean {
  // The planner may need several passes to write the records of a large group.
  if (otherOwners(store, step).some((record) => isMovable(store, record))) return false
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
  if (phase === 'checking') {
    return step.records.map((record) => ({ ...record, move: { phase: 'checked', toNodeId } }))
  }
  const isReleased = releasesSource(store, step)
  return recordsAfterCopy(store, { ...step, ...result, isLeftover: true }).map((record) => {
    if (!step.records.some(({ id }) => id === record.id)) return record
    if (phase === 'first-copy') return { ...record, move: { phase: 'final-copy', toNodeId } }
    const { nodeId, volumes } = record.current
    const leftover = { nodeId, sourceNodeId: toNodeId, takenMs: result.takenMs, index: store.index }
    const hostname = store.get('nodes', toNodeId)?.description.hostname ?? toNodeId
    const copies = [
      ...(withoutCopies(record, toNodeId, volumes).copies ?? []),
      ...(isReleased ? volumes : []).map((volume) => {
        return { ...leftover, volume, isLeftover: true as const }
      }),
    ]
    const current = { nodeId: toNodeId, hostname, volumes }
    return withFields({ ...record, current }, { copies, move: undefined })
  })
}
