/**
 * Makes a record follow a slot that has run on another node without the leader's knowledge: after a
 * takeover in a pair that was removed before it could report, or when a new cluster was forced on
 * an old replica. The old volumes are kept, and are reported if they may have other writes.
 */
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { SlotVolumes, VolumeCopy } from '../../store/tables/slot-volumes.ts'
import { lacksData } from '../../store/tables/tasks.ts'
import { isUnchangedCopy } from '../../store/tables/volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { isUp } from '../model/node-condition.ts'
import { isJob } from '../model/service-mode.ts'
import type { Plan } from '../plan/plan.ts'
import { pairAt } from '../state/pair-state.ts'
import { isUnassigned } from '../model/task-state.ts'
import { claimsOf, findLaterNodeId, reportOf } from './claims.ts'
import { withFields, withoutCopies } from './copy-records.ts'
import { sharersOf } from './partners.ts'
import { locationOn } from './reported-volumes.ts'
import { withCurrentLocation } from './volume-records.ts'

/** Returns the new records of the slot and its partners, or none if they stay on their node. */
export function recordsAfterMissedRun(plan: Plan, record: SlotVolumes): SlotVolumes[] {
  const nodeId = laterNodeId(plan.store, record)
  if (nodeId === undefined || pairAt(plan, record.current) !== undefined) return []
  const service = plan.get('services', record.serviceId)
  const sharers = service ? sharersOf(plan, service.spec, record) : []
  const isAgreed = sharers.every((sharer) => {
    return isJob(sharer.service.spec) || laterNodeId(plan.store, sharer.record) === nodeId
  })
  const group = [record, ...sharers.map((sharer) => sharer.record)]
  if (!isAgreed || group.some((each) => isInUse(plan, each))) return []
  return group.map((each) => relocated(plan, each, nodeId))
}

function laterNodeId(store: StoreView, record: SlotVolumes): string | undefined {
  const nodeIds = claimsOf(record).map((claim) => {
    return findLaterNodeId(store, record, claim, reportOf(store, record.current.nodeId, claim.name))
  })
  return new Set(nodeIds).size === 1 ? nodeIds[0] : undefined
}

/** A task that has a node may be writing, unless it has reported that it waits for its data. */
function isInUse(plan: Plan, { serviceId, slot }: SlotVolumes): boolean {
  const { live = [] } = plan.slots.get(serviceId, slot) ?? {}
  return live.some((task) => !isUnassigned(task) && !lacksData(task))
}

/** If the new node never returns, the slot fails over to the copies that it has made. */
function relocated(plan: Plan, record: SlotVolumes, nodeId: string): SlotVolumes {
  const { store } = plan
  const { nodeId: oldId, volumes } = record.current
  const reports = volumes.flatMap((name) => reportOf(store, oldId, name) ?? [])
  const left = reports.filter(isUnchangedCopy).map(({ name, state, takenMs = 0 }): VolumeCopy => {
    const copy = { nodeId: oldId, volume: name, sourceNodeId: nodeId, takenMs, index: store.index }
    return state === 'leftover' ? { ...copy, isLeftover: true } : copy
  })
  const claims = claimsOf(record).map(({ name, version: claimed }) => {
    const version = reports.find((report) => report.name === name)?.version ?? claimed
    return { name, ...withoutUndefined({ version }) }
  })
  // A node that is down may have written more since its last report.
  const isKnown = (isUp(plan, oldId) ? reports : left).length === volumes.length
  const { current, abandoned } = withCurrentLocation(record, locationOn(store, nodeId, volumes))
  const { copies = [] } = withoutCopies(record, nodeId, volumes)
  return withFields<SlotVolumes>(
    { ...record, current, claims, abandoned: isKnown ? record.abandoned : abandoned },
    { copies: [...copies, ...left], move: undefined, copyError: undefined, isMissing: undefined },
  )
}
