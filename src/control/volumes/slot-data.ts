/**
 * The one view of a slot's data: where it is, the partners that share it, the policy that applies
 * to all of them, its copies and its move. The rules, the placement, the transfers, the start check
 * and the notices all read it. A view describes one state of a plan or a store.
 */
import { features } from '../../store/features.ts'
import { dataPolicy, type DataPolicy } from '../../store/specs/data-policy.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { findPair, partnerOf } from '../../store/specs/standby.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type {
  SlotData,
  SlotVolumes,
  VolumeLocation,
  VolumeMove,
} from '../../store/tables/slot-volumes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { isDrained, isUsable } from '../model/node-condition.ts'
import { ownersOf } from '../model/shared-volumes.ts'
import { siteOfSlot, storeOf } from '../model/site-slots.ts'
import { hasPersistentMounts } from '../model/task-volumes.ts'
import { claimsOf, startsAfresh } from './claims.ts'
import { completeCopies, type CompleteCopy } from './copy-records.ts'
import { knowsOnlyNames } from './older-formats.ts'
import { allowsNode, canGather, partnersOf, type Partner } from './partners.ts'
import { allowedStandbyDelayMs } from './standby-rules.ts'
import { findSlotData, tasksOfSlot, type View } from './volume-records.ts'

/** `T` is `SlotData` if the data was found for a task, and so may not have been recorded yet. */
export class SlotDataView<T extends SlotData = SlotVolumes> {
  readonly store: StoreView
  readonly service: Service
  readonly slot: number
  readonly record: T
  readonly current: VolumeLocation
  readonly move: VolumeMove | undefined
  /** The node that has the data. Undefined if it has been removed. */
  readonly node: Node | undefined
  readonly #view: View
  #sharers: readonly SlotDataView[] | undefined
  #policy: DataPolicy | undefined

  constructor(view: View, service: Service, slot: number, record: T) {
    this.#view = view
    this.store = storeOf(view)
    this.service = service
    this.slot = slot
    this.record = record
    this.current = record.current
    this.move = record.move
    this.node = view.get('nodes', record.current.nodeId)
  }

  get isNodeUsable(): boolean {
    return isUsable(this.node)
  }

  get site(): string | undefined {
    return siteOfSlot(this.#view, this.service, this.slot)
  }

  /** The complete copies, newest first. */
  get copies(): CompleteCopy[] {
    return completeCopies(this.record)
  }

  /** The slot's stored tasks, without its standbys. */
  get tasks(): Task[] {
    return tasksOfSlot(this.store, { serviceId: this.service.id, slot: this.slot })
  }

  /** Whether nodes hold back a task that lacks this data, so that a user can choose other data. */
  get isChecked(): boolean {
    return !knowsOnlyNames(this.store)
  }

  /** Whether an operator's choice of other data has yet to be carried out. */
  get hasChoice(): boolean {
    return claimsOf(this.record).some(({ choice }) => choice)
  }

  /** The partners that share volumes on the same node, directly or through each other. */
  get sharers(): readonly SlotDataView[] {
    if (this.#sharers !== undefined) return this.#sharers
    const sharers = new Map<string, SlotDataView>()
    // Names that are added during the loop are visited too.
    const names = new Set(this.current.volumes)
    for (const name of names) {
      for (const { service, slot, record } of this.#partners([name])) {
        if (record?.current.nodeId !== this.current.nodeId) continue
        if (!record.current.volumes.includes(name)) continue
        sharers.set(service.id, new SlotDataView(this.#view, service, slot, record))
        for (const other of record.current.volumes) names.add(other)
      }
    }
    return (this.#sharers = [...sharers.values()])
  }

  /** Partners have the same policy, so that they decide alike. */
  get policy(): DataPolicy {
    if (this.#policy !== undefined) return this.#policy
    if (startsAfresh(this.record)) return dataPolicy({})
    // A restored partner has no record until it is resumed.
    const held = this.#partners(this.current.volumes).filter(
      ({ service }) => service.awaitedVolumes,
    )
    const partners = [...this.sharers, ...held].map(({ service }) => service.spec)
    const policy = policyOf(this.store, this.service, partners)
    return (this.#policy = this.#mustGather() ? { ...policy, onDrain: 'move' } : policy)
  }

  /** Whether the service, or a partner, asks for the volumes to be taken along. */
  get isMovable(): boolean {
    if (this.record.isMissing === true || !hasPersistentMounts(this.service)) return false
    return this.policy.onDrain === 'move'
  }

  /** Whether the standby's node is the only one that could take a scheduled copy. */
  get isCopiedOnlyByPair(): boolean {
    const { store, current } = this
    const owners = ownersOf(store, current.nodeId, current.volumes)
    const [pair] = owners.flatMap((owner) => findPair(store, owner) ?? [])
    if (pair === undefined) return false
    return store.list('nodes').every(({ id }) => partnerOf(pair, id) || !this.canRunOn(id))
  }

  /** Whether the node suits the slot's constraints and site, and is not drained. It may be down. */
  canRunOn(nodeId: string): boolean {
    return !isDrained(this.#view, nodeId) && allowsNode(this.#view, this.service, nodeId, this.site)
  }

  /** Whether the node has confirmed the copy to which the slot is failing over. */
  isFailingOverTo(nodeId: string): boolean {
    return this.move?.phase === 'checked' && this.move.toNodeId === nodeId
  }

  /** Returns the view that the slot would have with other fields in its record. */
  with(fields: Partial<SlotData>): SlotDataView<T> {
    return new SlotDataView(this.#view, this.service, this.slot, { ...this.record, ...fields })
  }

  #partners(names: readonly string[]): Partner[] {
    return partnersOf(this.#view, this.service.spec, names, this.record.site)
  }

  /**
   * Whether the volumes move, without any label, because a new partner cannot run on their node and
   * another node suits all. The order in which a stack's services are created then does not matter.
   */
  #mustGather(): boolean {
    if (!this.isNodeUsable) return false
    const { nodeId } = this.current
    const members = [this, ...this.sharers]
    const newcomers = members.filter(({ record }) => record.isNewcomer)
    if (newcomers.every(({ service }) => allowsNode(this.#view, service, nodeId))) return false
    const others = members.filter((member) => !newcomers.includes(member))
    const isPinned = others.some(({ service }) => dataPolicy(service.spec).onDrain === 'wait')
    const specs = members.map(({ service }) => service.spec)
    return others.length > 0 && !isPinned && canGather(this.store, specs, this.record.site)
  }
}

/** The data that a task should start on (`findSlotData`). */
export type TaskData = SlotDataView<SlotData>

export function dataOfTask(
  view: View,
  task: Task,
  service = view.get('services', task.serviceId),
): TaskData | undefined {
  const data = findSlotData(view, task)
  return service && data && new SlotDataView(view, service, task.slot, data)
}

/** Returns undefined if the record is missing, or if its service has been removed. */
export function dataOfRecord(view: View, record?: SlotVolumes): SlotDataView | undefined {
  const service = record && view.get('services', record.serviceId)
  return record && service && new SlotDataView(view, service, record.slot, record)
}

/** Returns the recorded data of a service's slots, the lowest first. */
export function dataOfService(store: StoreView, service: Service): SlotDataView[] {
  return store
    .find('slotVolumes', 'serviceId', service.id)
    .map((record) => new SlotDataView(store, service, record.slot, record))
    .toSorted((a, b) => a.slot - b.slot)
}

export function dataOnNode(store: StoreView, nodeId: string): SlotDataView[] {
  return store
    .find('slotVolumes', 'nodeId', nodeId)
    .flatMap((each) => dataOfRecord(store, each) ?? [])
}

/** Returns the policy of a slot that has no data yet, unless `partners` are given. */
export function policyOf(
  store: StoreView,
  { spec }: Service,
  partners: ServiceSpec[] = [],
): DataPolicy {
  const waitsForVolumes = store.cluster()?.spec.WaitForVolumes
  // Sealed options cannot be checked here, and to wait for the data is the safe choice.
  const allowsStandby = (each: ServiceSpec): boolean =>
    each.TaskTemplate.ContainerSpec.SealedOptions === undefined
      ? allowedStandbyDelayMs(store, each) !== undefined
      : features(store).standbys
  return dataPolicy(spec, { partners, waitsForVolumes, allowsStandby })
}
