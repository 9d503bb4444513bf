/**
 * Decides which slots change nodes together with their data, and to which node. The decision is the
 * `move` field of the slot's record. The leader's volume loop (`transfers/`) carries out each phase
 * and records its end, so a new leader continues by repeating the current phase.
 *
 *   The node is up (skein.volumes=move):
 *     blocked ◄─► first-copy ─► final-copy ─► (the record names the new node)
 *                 tasks run     tasks are stopped, and the copy waits until they have ended
 *
 *   The node is lost, and another one has a copy:
 *     checking ─► checked ─► (a task starts there, and the record follows it)
 *
 * No write is lost because no task of the slot is assigned during the first three phases
 * (`scheduler/volume-placement.ts`), and because the new location is written only if the record has
 * not changed since the final copy was found to be current. Cancelling a move changes the record.
 */
import { isDeepStrictEqual } from 'node:util'
import { at } from '../../base/assert.ts'
import { setMember } from '../../base/set-member.ts'
import { slotVolumesId } from '../../store/tables/slot-volumes.ts'
import type { SlotVolumes, VolumeMove } from '../../store/tables/slot-volumes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Change, StoreView } from '../../store/view.ts'
import { hasStopped, isDrained, isUp } from '../model/node-condition.ts'
import { overlaps, sharingGroups, usersOf } from '../model/shared-volumes.ts'
import { isPending, shouldRun } from '../model/task-state.ts'
import { formatVolumes } from '../model/task-volumes.ts'
import type { NodeUsage } from '../plan/node-usage.ts'
import type { Plan } from '../plan/plan.ts'
import { Destinations } from '../scheduler/destinations.ts'
import { findFailover, mustMove } from '../scheduler/volume-placement.ts'
import { changedRecords, withFields } from '../volumes/copy-records.ts'
import { FAILED_NODES_MAX } from '../volumes/move-steps.ts'
import { returnWait } from '../volumes/returning-nodes.ts'
import { dataOfRecord } from '../volumes/slot-data.ts'
import { liveTasks, strayTasks } from '../volumes/volume-records.ts'

/** Examines only the nodes whose slots may have to move. */
export class MovePlanner {
  readonly #store: StoreView
  readonly #marked = new Set<string>()
  /** Nodes with slots that are moving or waiting. Any commit can change where those should go. */
  readonly #active = new Set<string>()

  constructor(store: StoreView) {
    this.#store = store
  }

  get hasWork(): boolean {
    return this.#marked.size > 0
  }

  get activeNodeIds(): ReadonlySet<string> {
    return this.#active
  }

  mark(nodeIds: Iterable<string>): void {
    for (const nodeId of nodeIds)
      if (!this.#marked.has(nodeId) && this.#recordsOn(nodeId).length > 0) this.#marked.add(nodeId)
  }

  onChanges(changes: readonly Change[]): void {
    for (const nodeId of this.#active) this.#marked.add(nodeId)
    for (const change of changes) {
      const { table, id, before, after } = change
      if (table === 'nodes') this.mark([id])
      if (table === 'tasks') this.#onTask(after ?? before)
      // A slot's policy also depends on its partners, so any record of the node may be affected.
      this.mark(changedRecords(this.#store, change).map(({ current }) => current.nodeId))
    }
  }

  #onTask(task: Task | undefined): void {
    const record =
      task && this.#store.get('slotVolumes', slotVolumesId(task.serviceName, task.slot))
    if (record && this.#isRelevant(record)) this.#marked.add(record.current.nodeId)
  }

  /** Returns the IDs of the nodes that it has examined. */
  plan(plan: Plan): readonly string[] {
    if (!this.hasWork) return []
    const nodeIds = [...this.#marked.union(this.#active)].toSorted()
    this.#marked.clear()
    const pass = new MovePass(plan)
    for (const id of nodeIds) setMember(this.#active, id, pass.addNode(this.#recordsOn(id)))
    if (!plan.fitsAll(() => pass.planMoves())) this.mark(nodeIds)
    return nodeIds
  }

  #recordsOn(nodeId: string): SlotVolumes[] {
    return this.#store
      .find('slotVolumes', 'nodeId', nodeId)
      .filter((each) => this.#isRelevant(each))
  }

  #isRelevant(record: SlotVolumes): boolean {
    if ((record.move ?? record.copies ?? record.isNewcomer) !== undefined) return true
    return dataOfRecord(this.#store, record)?.isMovable === true
  }
}

/** Rules out the most common changes, which are those of ordinary tasks without mounts. */
export function mayAffectVolumes({ table, before, after }: Change): boolean {
  if (table !== 'tasks') return true
  // A slot's data stays on its node while it has any standby.
  const task = before ?? after
  return task?.spec.ContainerSpec.Mounts !== undefined || task?.standby !== undefined
}

/** The moves of one pass. Earlier moves keep the capacity and the names that they have claimed. */
class MovePass {
  readonly #plan: Plan
  readonly #leaving: (readonly SlotVolumes[])[] = []
  readonly #others: SlotVolumes[] = []
  readonly #claims = new Map<string, { usage: NodeUsage; volumes: readonly string[] }>()

  constructor(plan: Plan) {
    this.#plan = plan
  }

  /** Takes the records of one node, and returns whether any of them is moving or waiting. */
  addNode(records: readonly SlotVolumes[]): boolean {
    const movable = records.filter((record) => dataOfRecord(this.#plan.store, record)?.isMovable)
    const leaving = sharingGroups(movable).filter((group) => this.#mustLeave(group))
    const isLeaving = new Set(leaving.flat())
    this.#leaving.push(...leaving)
    this.#others.push(...records.filter((record) => !isLeaving.has(record)))
    const isWaiting = (record: SlotVolumes): boolean =>
      record.move !== undefined || liveTasks(this.#plan, record).some(isPending)
    return leaving.length > 0 || records.some(isWaiting)
  }

  planMoves(): void {
    for (const record of this.#others) this.#write(record, this.#failover(record))
    const inProgress = this.#leaving.filter((group) => group.some(isCopying))
    for (const group of new Set([...inProgress, ...this.#leaving])) {
      const move = this.#nextMove(group)
      for (const record of group) if (!this.#write(record, move)) break
    }
  }

  #mustLeave(group: readonly SlotVolumes[]): boolean {
    const { nodeId } = at(group, 0).current
    if (!isUp(this.#plan, nodeId) || group.some((record) => this.#hasStandby(record))) return false
    // A task that failed over while the node was down may be writing newer data.
    if (group.some((record) => strayTasks(this.#plan, record).length > 0)) return false
    if (isDrained(this.#plan, nodeId)) return true
    const tasks = group.flatMap((record) => liveTasks(this.#plan, record))
    return tasks.some((task) => isPending(task) && mustMove(this.#plan, task))
  }

  /** A retired standby counts until it has stopped, because its node is the best destination. */
  #hasStandby({ serviceId, slot }: SlotVolumes): boolean {
    const { standbys = [] } = this.#plan.slots.get(serviceId, slot) ?? {}
    return standbys.some((task) => shouldRun(task) || !hasStopped(this.#plan, task))
  }

  #failover(record: SlotVolumes): VolumeMove | undefined {
    const { move } = record
    const task = liveTasks(this.#plan, record).findLast((live) => {
      return move?.phase === 'checked' || isPending(live)
    })
    const toNodeId = task && findFailover(this.#plan, task)?.nodeId
    if (task === undefined || toNodeId === undefined) return undefined
    if (returnWait(this.#plan, task, toNodeId) !== undefined) return undefined
    const isSame = move?.toNodeId === toNodeId && !isCopying(record)
    return isSame ? move : { phase: 'checking', toNodeId }
  }

  #nextMove(group: readonly SlotVolumes[]): VolumeMove {
    const plan = this.#plan
    const destinations = new Destinations(plan, group, 'move')
    const { volumes } = destinations
    const { nodeId } = at(group, 0).current
    const isMember = (task: Task): boolean =>
      group.some(({ serviceId, slot }) => serviceId === task.serviceId && slot === task.slot)
    const users = usersOf(plan.store, nodeId, volumes).filter(shouldRun)
    const outsider = users.find((task) => !isMember(task))
    if (outsider !== undefined && !isDrained(plan, nodeId))
      return blocked(`service ${outsider.serviceName} also uses ${formatVolumes(volumes)}`)
    const earlier = group.filter(isCopying).flatMap(({ move }) => move ?? [])
    const { toNodeId: earlierId, failedNodeIds } = earlier[0] ?? {}
    const toNodeId = this.#claimNode(destinations, earlierId, failedNodeIds)
    if (toNodeId === undefined) return blocked(destinations.obstacle(plan.allocations.usages()))
    const same = earlier.filter((move) => move.toNodeId === toNodeId)
    const final = same.find(({ phase }) => phase === 'final-copy')
    if (final !== undefined) return final
    const next = { toNodeId, ...(failedNodeIds && { failedNodeIds }) }
    if (!users.some(isMember)) return { phase: 'final-copy', ...next }
    return same[0] ?? { phase: 'first-copy', ...next }
  }

  /** Keeps the earlier destination unless it no longer qualifies, has refused or has failed. */
  #claimNode(
    destinations: Destinations,
    earlierId: string | undefined,
    failedIds: readonly string[] = [],
  ): string | undefined {
    const { allocations } = this.#plan
    const available = (usage: NodeUsage | undefined): NodeUsage | undefined => {
      const claim = usage && this.#claims.get(usage.node.id)
      if (claim === undefined) return usage
      return overlaps(claim.volumes, destinations.volumes) ? undefined : claim.usage
    }
    const loadOf = (nodeId = ''): NodeUsage | undefined => {
      const usage = available(allocations.usageOf(nodeId))
      return usage && destinations.loadWithGroup(usage)
    }
    let usage = loadOf(earlierId)
    const isBad = (id = ''): boolean => destinations.hasRefused(id) || failedIds.includes(id)
    if (usage === undefined || (isBad(earlierId) && failedIds.length < FAILED_NODES_MAX)) {
      const all = allocations.usages().flatMap((u) => available(u) ?? [])
      const untried = all.filter(({ node }) => !failedIds.includes(node.id))
      const bestId = destinations.forMove(untried) ?? destinations.forMove(all)
      if (usage === undefined || !isBad(bestId)) usage = loadOf(bestId)
    }
    if (usage === undefined) return undefined
    const { id } = usage.node
    const volumes = [...(this.#claims.get(id)?.volumes ?? []), ...destinations.volumes]
    this.#claims.set(id, { usage, volumes })
    return id
  }

  #write(record: SlotVolumes, move: VolumeMove | undefined): boolean {
    if (isDeepStrictEqual(record.move, move)) return true
    return this.#plan.maybePut('slotVolumes', withFields(record, { move }))
  }
}

function isCopying({ move }: SlotVolumes): boolean {
  return move?.phase === 'first-copy' || move?.phase === 'final-copy'
}

function blocked(error: string): VolumeMove {
  return { phase: 'blocked', toNodeId: '', error }
}
