/** Finds a service's missing or conflicting data, and copies and moves that make no progress. */
import { isGlobal } from '../../control/orchestrator/service-mode.ts'
import {
  divergedTrouble,
  missingTrouble,
  splitTrouble,
} from '../../control/volumes/data-conflicts.ts'
import { globalLosses, globalWaits } from '../../control/volumes/global-volumes.ts'
import { isMovable } from '../../control/volumes/move-steps.ts'
import { persistentMounts } from '../../control/volumes/task-volumes.ts'
import { copyTrouble, idleNotice, moveTrouble } from '../../control/volumes/volume-status.ts'
import type { VolumeTrouble } from '../../control/volumes/volume-status.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { StoreView } from '../../store/view.ts'
import type { Problem } from './problem.ts'

const CHECKS = [
  { Kind: 'volume-missing', State: 'waiting', check: missingTrouble },
  { Kind: 'volume-moved', State: 'idle', check: idleNotice },
  { Kind: 'volume-diverged', State: 'at risk', check: divergedTrouble },
  { Kind: 'volume-split', State: 'at risk', check: splitTrouble },
  { Kind: 'volume-move-stuck', State: 'moving', check: moveTrouble },
  { Kind: 'volume-copy-failing', State: 'at risk', check: copyTrouble },
] as const

const GLOBAL_CHECKS = [
  { Kind: 'volume-missing', State: 'waiting', check: globalWaits },
  { Kind: 'volume-moved', State: 'at risk', check: globalLosses },
] as const

/** Reports the lowest affected slot for each kind of problem, and counts the others. */
export function volumeProblems(store: StoreView, service: Service): Problem[] {
  return troubles(store, service).flatMap(({ Kind, State, found: [first, ...others] }) => {
    if (first === undefined) return []
    const more = others.length === 0 ? '' : ` (and ${others.length} more)`
    const subject = { SubjectID: service.id, Subject: service.spec.Name }
    return { Kind, ...subject, State, Reason: `${first.reason}${more}`, Advice: first.advice }
  })
}

function troubles(
  store: StoreView,
  service: Service,
): (Pick<Problem, 'Kind' | 'State'> & { readonly found: readonly VolumeTrouble[] })[] {
  if (isGlobal(service.spec)) {
    const checks = persistentMounts(service.spec.TaskTemplate).length > 0 ? GLOBAL_CHECKS : []
    return checks.map(({ check, ...kind }) => ({ ...kind, found: check(store, service) }))
  }
  const records = store
    .find('slotVolumes', 'serviceId', service.id)
    .toSorted((a, b) => a.slot - b.slot)
  return CHECKS.map(({ check, ...kind }) => {
    return { ...kind, found: records.flatMap((record) => check(store, service, record) ?? []) }
  })
}

export function isMovingVolumes(store: StoreView, { id, spec }: Node): boolean {
  if (spec.Availability !== 'drain') return false
  return store.find('slotVolumes', 'nodeId', id).some((record) => isMovable(store, record))
}
