/** Finds a service's missing or conflicting data, and copies and moves that make no progress. */
import { isGlobal } from '../../control/model/service-mode.ts'
import { siteOfSlot } from '../../control/model/site-slots.ts'
import { persistentMounts } from '../../control/model/task-volumes.ts'
import {
  divergedTrouble,
  missingTrouble,
  splitTrouble,
} from '../../control/volumes/data-conflicts.ts'
import { globalLosses, globalWaits } from '../../control/volumes/global-volumes.ts'
import { offSiteTrouble } from '../../control/volumes/off-site-data.ts'
import { allowsNode } from '../../control/volumes/partners.ts'
import {
  copyTrouble,
  idleNotice,
  moveTrouble,
  type VolumeTrouble,
} from '../../control/volumes/volume-status.ts'
import type { Service } from '../../store/tables/services.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import type { StoreView } from '../../store/view.ts'
import type { Problem } from './problem.ts'
import type { TracedProblem } from './traced-problems.ts'

type TracedTrouble = VolumeTrouble & Pick<TracedProblem, 'dependsOn'>

const CHECKS = [
  { Kind: 'volume-missing', State: 'waiting', check: missingTrouble },
  { Kind: 'volume-moved', State: 'idle', check: idleNotice },
  { Kind: 'volume-diverged', State: 'at risk', check: divergedTrouble },
  { Kind: 'volume-split', State: 'at risk', check: splitTrouble },
  { Kind: 'volume-off-site', State: 'at risk', check: offSiteTrouble },
  { Kind: 'volume-move-stuck', State: 'moving', check: ofTransfer(moveTrouble) },
  { Kind: 'volume-copy-failing', State: 'at risk', check: ofTransfer(copyTrouble) },
] as const

const GLOBAL_CHECKS = [
  { Kind: 'volume-missing', State: 'waiting', check: globalWaits },
  { Kind: 'volume-moved', State: 'at risk', check: globalLosses },
] as const

/** Reports each affected slot, the lowest first. */
export function volumeProblems(store: StoreView, service: Service): TracedProblem[] {
  const subject = { SubjectID: service.id, Subject: service.spec.Name }
  return troubles(store, service).flatMap(({ Kind, State, found }) =>
    found.map(({ reason: Reason, advice: Advice, dependsOn = [] }) => {
      return { Kind, ...subject, State, Reason, Advice, dependsOn }
    }),
  )
}

function troubles(
  store: StoreView,
  service: Service,
): (Pick<Problem, 'Kind' | 'State'> & { readonly found: readonly TracedTrouble[] })[] {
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

/** A transfer needs its source, and then its destination or any node that could become it. */
function ofTransfer(check: typeof copyTrouble) {
  return (store: StoreView, service: Service, record: SlotVolumes): TracedTrouble | undefined => {
    const trouble = check(store, service, record)
    if (trouble === undefined) return undefined
    const { nodeId: from } = record.current
    if (store.get('nodes', from)?.status.state === 'down') return { ...trouble, dependsOn: [from] }
    if (record.move?.toNodeId) return { ...trouble, dependsOn: [record.move.toNodeId] }
    const others = store
      .list('nodes')
      .filter(({ id, spec }) => id !== from && spec.Availability !== 'drain')
      .map(({ id }) => id)
    const site = siteOfSlot(store, service, record.slot)
    return { ...trouble, dependsOn: others.filter((id) => allowsNode(store, service, id, site)) }
  }
}
