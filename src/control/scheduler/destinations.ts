/** Chooses the node to which a group of slots that share volumes is copied or moved. */
import { at } from '../../base/assert.ts'
import { SITE_LABEL } from '../../store/specs/node-labels.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isOnTrial } from '../model/canaries.ts'
import { sourceOfSlot } from '../state/slot-spec.ts'
import { buildTask } from '../state/slots.ts'
import type { Plan } from '../plan/plan.ts'
import { propertyReader } from '../model/constraints.ts'
import { LOAD_FILTERS, explainNoSuitableNode, passes } from './filters.ts'
import { NodeUsage } from '../plan/node-usage.ts'
import { STATIC_FILTERS } from './node-filters.ts'
import { rankNodes } from './ranking.ts'
import { isUnassigned } from '../model/task-state.ts'
import { completeCopies } from '../volumes/copy-records.ts'
import { overlaps, ownersOf, usersOf, volumesOf } from '../model/shared-volumes.ts'
import { formatVolumes } from '../model/task-volumes.ts'
import { isAtSite } from '../model/site-slots.ts'
import { buildRequirements, type TaskRequirements } from './requirements.ts'

interface Member {
  readonly requirements: TaskRequirements
  /** The slot's next task. Undefined if the slot has been scaled away. */
  readonly task: Task | undefined
}

/** Judges nodes for one group, against one state of the plan. */
export class Destinations {
  readonly volumes: readonly string[]
  readonly #plan: Plan
  readonly #records: readonly SlotVolumes[]
  readonly #fromNodeId: string
  readonly #members: readonly Member[]

  /** The records must be on one node, and their services must exist. */
  constructor(plan: Plan, records: readonly SlotVolumes[], purpose: 'copy' | 'move') {
    this.volumes = volumesOf(records)
    this.#plan = plan
    this.#records = records
    this.#fromNodeId = at(records, 0).current.nodeId
    this.#members = records.flatMap(({ id, serviceId, slot: number }) => {
      const service = plan.get('services', serviceId)
      if (service === undefined) return []
      const source = sourceOfSlot(plan.store, service, number)
      const { tasks = [], live = [] } = plan.slots.get(serviceId, number) ?? {}
      // A waiting canary decides where the data moves, because it would leave any other node again.
      // Copies are for the promoted spec, which is still running.
      const canary = live.findLast((each) => isUnassigned(each) && isOnTrial(service, each))
      const task =
        (purpose === 'move' ? canary : undefined) ??
        buildTask(plan, source, { id, number, nodeId: '', desiredState: 'running' })
      const requirements = buildRequirements(task, service, plan.store)
      return { requirements, task: tasks.length > 0 ? task : undefined }
    })
  }

  /** Returns the node's load with the group's tasks, or undefined if it cannot take the group. */
  loadWithGroup(before: NodeUsage): NodeUsage | undefined {
    const usage = this.#withTasks(before)
    return usage && !this.#isNameTaken(usage.node.id) ? usage : undefined
  }

  /** Whether the node has refused a copy, because it has other data under the same name. */
  hasRefused(nodeId: string): boolean {
    return this.#records.some(({ occupiedNodeIds = [] }) => occupiedNodeIds.includes(nodeId))
  }

  /** Prefers a node that needs only the changes, and then follows the scheduler's ranking. */
  forMove(usages: readonly NodeUsage[]): string | undefined {
    const suitable = usages.filter((usage) => this.loadWithGroup(usage) !== undefined)
    const ranked = rankNodes(at(this.#members, 0).requirements, suitable, () => 0)
    return best(
      ranked.map(({ usage }) => usage.node),
      ({ id }) => [this.hasRefused(id), this.#hasOtherCopy(id), ...this.#dataRank(id)],
    )
  }

  /** Stays with the node of the newest copy, and otherwise prefers another failure domain. */
  forCopy(usages: readonly NodeUsage[]): string | undefined {
    const { store } = this.#plan
    const nodes = usages
      .filter((usage) => this.loadWithGroup(usage) && !this.#hasOtherCopy(usage.node.id))
      .toSorted((a, b) => a.tasks - b.tasks || (a.node.id < b.node.id ? -1 : 1))
      .map(({ node }) => node)
    return best(nodes, (node) => [
      this.hasRefused(node.id),
      ...this.#dataRank(node.id),
      this.#sharedDomains(node),
      store.find('slotVolumes', 'copyNodeId', node.id).length,
    ])
  }

  /** Explains why no node was chosen. */
  obstacle(usages: readonly NodeUsage[]): string {
    const { site } = at(this.#members, 0).requirements.task
    const others = usages.filter(({ node }) => node.id !== this.#fromNodeId && isAtSite(node, site))
    if (others.length === 0) return `${site ? `site ${site}` : 'the swarm'} has no other node`
    if (others.some((usage) => this.#withTasks(usage) !== undefined)) {
      return `every suitable node already uses ${formatVolumes(this.volumes)} for other data`
    }
    if (this.#members.length === 1)
      return explainNoSuitableNode(at(this.#members, 0).requirements, others)
    return `no other node can run all the tasks that share ${formatVolumes(this.volumes)}`
  }

  #withTasks(before: NodeUsage): NodeUsage | undefined {
    if (before.node.id === this.#fromNodeId) return undefined
    const usage = new NodeUsage(before.node, before)
    for (const { requirements, task } of this.#members) {
      if (!passes(STATIC_FILTERS, requirements, usage)) return undefined
      if (task === undefined) continue
      if (!passes(LOAD_FILTERS, requirements, usage)) return undefined
      usage.add({ ...task, genericResources: usage.free.grant(requirements.resources) ?? [] })
    }
    return usage
  }

  #isNameTaken(nodeId: string): boolean {
    const { store } = this.#plan
    const { volumes } = this
    if (ownersOf(store, nodeId, volumes).length + usersOf(store, nodeId, volumes).length > 0)
      return true
    // The node would replace an abandoned copy without asking, because it is still unchanged.
    return store
      .find('slotVolumes', 'copyNodeId', nodeId)
      .flatMap(({ abandoned }) => abandoned)
      .some((old) => old.isCopy && old.nodeId === nodeId && overlaps(old.volumes, volumes))
  }

  /** Whether the node keeps a copy of a different volume that has the same name. */
  #hasOtherCopy(nodeId: string): boolean {
    return this.#plan.store
      .find('slotVolumes', 'copyNodeId', nodeId)
      .filter(({ current }) => current.nodeId !== this.#fromNodeId)
      .flatMap(({ copies = [] }) => copies)
      .some((copy) => {
        return copy.nodeId === nodeId && !copy.isLeftover && this.volumes.includes(copy.volume)
      })
  }

  /** Nodes with newer copies come first, and those with data that the slots abandoned last. */
  #dataRank(nodeId: string): readonly [boolean, number] {
    const isHere = (location: { readonly nodeId: string }): boolean => location.nodeId === nodeId
    const copy = this.#records.flatMap(completeCopies).find(isHere)
    return [this.#records.some(({ abandoned }) => abandoned.some(isHere)), -(copy?.index ?? 0)]
  }

  /** Counts the labels that describe failure domains and have the same value on the source. */
  #sharedDomains(node: Node): number {
    const source = this.#plan.get('nodes', this.#fromNodeId)
    const { Preferences = [] } = at(this.#members, 0).requirements.task.spec.Placement ?? {}
    const descriptors = Preferences.flatMap(({ Spread }) => Spread?.SpreadDescriptor ?? [])
    return [`node.labels.${SITE_LABEL}`, ...descriptors]
      .map(propertyReader)
      .filter((read) => source !== undefined && read(source) === read(node)).length
  }
}

/** Returns the ID of the first node with the lowest criteria, of which earlier ones count more. */
function best(
  nodes: readonly Node[],
  criteria: (node: Node) => readonly (number | boolean)[],
): string | undefined {
  const scored = nodes.map((node) => ({ id: node.id, score: criteria(node).map(Number) }))
  return scored.toSorted((a, b) => {
    return a.score.map((value, index) => value - at(b.score, index)).find(Boolean) ?? 0
  })[0]?.id
}
