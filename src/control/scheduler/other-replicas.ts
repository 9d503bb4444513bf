/**
 * Keeps a replica that has no home away from the data of the other replicas. If they all use one
 * volume name, a copy takes up a node that the replica would otherwise have had to itself. It must
 * neither start on that copy, nor be pushed onto a node where another replica is using the volume.
 */
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { listSlots } from '../state/slots.ts'
import type { Plan } from '../plan/plan.ts'
import { pairedSlot } from '../state/pair-state.ts'
import { isUnassigned } from '../model/task-state.ts'
import { overlaps } from '../model/shared-volumes.ts'
import { formatVolumes } from '../model/task-volumes.ts'
import { claimsOf } from '../volumes/claims.ts'
import { findSlotData, hasLocalData, locationOf } from '../volumes/volume-records.ts'

const NONE: ReadonlyMap<string, string> = new Map()

/** Returns the nodes that the task must not use, each with a description of the data there. */
export function nodesOfOtherReplicas(plan: Plan, task: Task): ReadonlyMap<string, string> {
  if (!hasLocalData(plan, task) || !hasCopies(plan, task.serviceId)) return NONE
  const { volumes } = locationOf(plan, task)
  const describe = (slot: number, names: readonly string[]): string =>
    `${formatVolumes(names.filter((name) => volumes.includes(name)))} of ${task.serviceName}.${slot}`
  const records = plan.store
    .find('slotVolumes', 'serviceId', task.serviceId)
    .filter(({ site }) => task.site === undefined || site === task.site)
    .filter(({ slot, current }) => slot !== task.slot && overlaps(current.volumes, volumes))
  const nodes = new Map<string, string>()
  for (const record of records) {
    const text = `has a copy of ${describe(record.slot, record.current.volumes)}`
    for (const { nodeId } of copiesOf(record)) nodes.set(nodeId, text)
  }
  const service = plan.get('services', task.serviceId)
  if (nodes.size === 0 || service === undefined) return NONE
  for (const { slot, current } of records)
    nodes.set(current.nodeId, `has ${describe(slot, current.volumes)}`)
  // A replica has no record until its first task has started.
  for (const other of listSlots(plan, service).flatMap(({ live }) => live)) {
    if (other.slot === task.slot || isUnassigned(other)) continue
    const { volumes: names } = locationOf(plan, other)
    if (overlaps(names, volumes)) nodes.set(other.nodeId, `has ${describe(other.slot, names)}`)
  }
  return nodes
}

function copiesOf({ copies = [], abandoned }: SlotVolumes): readonly { readonly nodeId: string }[] {
  return [...copies, ...abandoned.filter(({ isCopy }) => isCopy)]
}

/** The answers for each plan, so that placing many replicas reads the records only once. */
const answers = new WeakMap<Plan, Map<string, boolean>>()

function hasCopies(plan: Plan, serviceId: string): boolean {
  const byService = answers.get(plan) ?? new Map<string, boolean>()
  const answer =
    byService.get(serviceId) ??
    plan.store
      .find('slotVolumes', 'serviceId', serviceId)
      .some((record) => copiesOf(record).length > 0)
  answers.set(plan, byService.set(serviceId, answer))
  return answer
}

/** A standby's node lets no other task use the volumes of its pair. */
export function nodesOfStandbyCopies(plan: Plan, task: Task): ReadonlyMap<string, string> {
  if (plan.indexes.standbys.size === 0 || !hasLocalData(plan, task)) return NONE
  const nodes = new Map<string, string>()
  for (const name of locationOf(plan, task).volumes) {
    for (const record of plan.store.find('slotVolumes', 'name', name)) {
      const paired = record.current.volumes.includes(name) && pairedSlot(plan, record)
      if (paired) nodes.set(paired.standby.nodeId, `has a standby's copy of volume ${name}`)
    }
  }
  return nodes
}

/** A task that is to start empty would rename the volume of another slot on its new node. */
export function nodesOfOtherOwners(plan: Plan, task: Task): ReadonlyMap<string, string> {
  const nodes = new Map<string, string>()
  for (const { name, choice } of findSlotData(plan, task)?.claims ?? []) {
    for (const record of choice === 'empty' ? plan.store.find('slotVolumes', 'name', name) : []) {
      const owner = plan.get('services', record.serviceId)?.spec.Name
      if (owner && claimsOf(record).some((claim) => claim.name === name && !claim.choice))
        nodes.set(record.current.nodeId, `has volume ${name} of ${owner}.${record.slot}`)
    }
  }
  return nodes
}
