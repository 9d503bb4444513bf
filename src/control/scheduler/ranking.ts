/**
 * Ranks the nodes for a group of identical tasks. Each spread preference adds a level to a tree,
 * with one branch for each value of its label, and the nodes are the leaves. The children of each
 * branch form a heap, so choosing a node or recording a change of its load takes logarithmic time.
 *
 * Among the branches with capacity, the one with the fewest tasks of the service is chosen. Nodes
 * in that branch are ordered by {@link Score}, and then by ID to keep the result
 * deterministic. The behaviour follows SwarmKit's `manager/scheduler/{nodeset,decision_tree}.go`.
 */
import { Heap, NOT_IN_HEAP } from '../../base/heap.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { propertyReader, type PropertyReader } from '../model/constraints.ts'
import type { Plan } from '../plan/plan.ts'
import { LOAD_FILTERS, passes, relevantFilters } from './filters.ts'
import type { NodeUsage } from '../plan/node-usage.ts'
import { STATIC_FILTERS } from './node-filters.ts'
import type { Filter, TaskRequirements } from './requirements.ts'

/** Number of recent failures that makes a node the last choice (SwarmKit's `maxFailures`). */
export const NODE_FAILURES_MAX = 5

/** The criteria for comparing nodes, most important first. Lower is better. */
export interface Score {
  /** Recent failures of this version of the service, or 0 if below {@link NODE_FAILURES_MAX}. */
  readonly failures: number
  /** Tasks of the service. */
  readonly replicas: number
  /** Tasks of all services. */
  readonly tasks: number
}

/** A node that can run the task. */
export interface RankedNode {
  readonly usage: NodeUsage
  readonly score: Score
  /** For each spread preference, the node's value and the service's tasks on such nodes. */
  readonly branches: readonly { readonly value: string; readonly replicas: number }[]
}

/** Returns the number of recent failures of the tasks' service version on a node. */
export type FailuresOn = (nodeId: string) => number

/** The rank of a node or a branch. A branch is scored by its replicas alone. */
class Entry implements Score {
  /** The node ID, or the branch's label value. */
  readonly name: string
  /** Sorts like the start of `name`. Most comparisons are ties, and numbers compare faster. */
  readonly prefix: number
  readonly parent: Branch | undefined
  /** Undefined in a leaf. */
  readonly branch: Branch | undefined
  readonly node: Node | undefined
  usage: NodeUsage | undefined
  failures = 0
  replicas = 0
  tasks = 0
  position = NOT_IN_HEAP

  constructor(name: string, parent: Branch | undefined, subject: Branch | Node) {
    this.name = name
    this.prefix = (name.charCodeAt(0) || 0) * 0x1_00_00 + (name.charCodeAt(1) || 0)
    this.parent = parent
    this.branch = subject instanceof Branch ? subject : undefined
    this.node = subject instanceof Branch ? undefined : subject
  }
}

class Branch {
  readonly entry: Entry
  /** The children that may have capacity. A full one is removed until its load changes. */
  readonly candidates = new Heap<Entry>(isBetter)
  readonly branches = new Map<string, Branch>()

  constructor(value: string, parent: Branch | undefined) {
    this.entry = new Entry(value, parent, this)
  }
}

function isBetter(a: Entry, b: Entry): boolean {
  const difference =
    a.failures - b.failures || a.replicas - b.replicas || a.tasks - b.tasks || a.prefix - b.prefix
  return difference === 0 ? a.name < b.name : difference < 0
}

export class Ranking {
  readonly #requirements: TaskRequirements
  readonly #failuresOn: FailuresOn
  readonly #staticFilters: readonly Filter[]
  readonly #loadFilters: readonly Filter[]
  /** One for each spread preference. */
  readonly #readers: readonly PropertyReader[]
  readonly #root = new Branch('', undefined)
  /** Node ID → leaf, for the nodes that pass the static filters. */
  readonly #leaves = new Map<string, Entry>()

  /** Starts without any nodes. */
  constructor(requirements: TaskRequirements, failuresOn: FailuresOn) {
    this.#requirements = requirements
    this.#failuresOn = failuresOn
    this.#staticFilters = relevantFilters(STATIC_FILTERS, requirements)
    this.#loadFilters = relevantFilters(LOAD_FILTERS, requirements)
    this.#readers = spreadReaders(requirements.task)
  }

  /** Returns the node that the next task should go to, or undefined if none has capacity. */
  best(): NodeUsage | undefined {
    for (;;) {
      let { entry } = this.#root
      for (let next = entry.branch?.candidates.first; next; next = next.branch?.candidates.first)
        entry = next
      const { usage, parent } = entry
      if (parent === undefined) return undefined
      if (usage !== undefined && passes(this.#loadFilters, this.#requirements, usage)) return usage
      parent.candidates.remove(entry)
    }
  }

  /** Like {@link best}, but ignores the given nodes. */
  bestExcept(nodeIds: readonly string[]): NodeUsage | undefined {
    const leaves = nodeIds.flatMap((nodeId) => this.#leaves.get(nodeId) ?? [])
    for (const leaf of leaves) leaf.parent?.candidates.remove(leaf)
    const best = this.best()
    for (const { usage } of leaves) if (usage !== undefined) this.update(usage)
    return best
  }

  /** Whether the first node beats the second on failures or replicas. Other load is ignored. */
  spreadsBetter(nodeId: string, otherId: string): boolean {
    let [a, b] = [this.#leaves.get(nodeId), this.#leaves.get(otherId)]
    // The highest level at which they differ decides. Between equal branches, nothing is gained.
    while (a !== undefined && b !== undefined && a.parent !== b.parent)
      [a, b] = [a.parent?.entry, b.parent?.entry]
    if (a === undefined || b === undefined) return false
    return (a.failures - b.failures || a.replicas - b.replicas) < 0
  }

  /** Adds a node, or records a change of the node or its load. */
  update(usage: NodeUsage): void {
    const { node } = usage
    const existing = this.#leaves.get(node.id)
    if (existing?.node === node) {
      this.#score(existing, usage)
      return
    }
    if (existing !== undefined) this.remove(node.id)
    if (!passes(this.#staticFilters, this.#requirements, usage)) return
    const leaf = new Entry(node.id, this.#branchOf(usage), node)
    this.#leaves.set(node.id, leaf)
    this.#score(leaf, usage)
  }

  remove(nodeId: string): void {
    const leaf = this.#leaves.get(nodeId)
    if (leaf === undefined) return
    this.#leaves.delete(nodeId)
    addReplicas(leaf, -leaf.replicas)
    leaf.parent?.candidates.remove(leaf)
  }

  /** Removes and returns the best node. */
  take(): RankedNode | undefined {
    const usage = this.best()
    const leaf = usage && this.#leaves.get(usage.node.id)
    if (usage === undefined || leaf === undefined) return undefined
    leaf.parent?.candidates.remove(leaf)
    const branches: RankedNode['branches'][number][] = []
    for (let branch = leaf.parent?.entry; branch?.parent; branch = branch.parent.entry) {
      branches.unshift({ value: branch.name, replicas: branch.replicas })
    }
    const { failures, replicas, tasks } = leaf
    return { usage, score: { failures, replicas, tasks }, branches }
  }

  #branchOf({ node }: NodeUsage): Branch {
    let parent = this.#root
    for (const read of this.#readers) {
      const value = read(node) ?? ''
      const branch = parent.branches.get(value) ?? new Branch(value, parent)
      parent.branches.set(value, branch)
      parent = branch
    }
    return parent
  }

  #score(leaf: Entry, usage: NodeUsage): void {
    const added = usage.countOf(this.#requirements.task.serviceId) - leaf.replicas
    const recent = this.#failuresOn(leaf.name)
    const failures = recent >= NODE_FAILURES_MAX ? recent : 0
    leaf.usage = usage
    const isSame = added === 0 && failures === leaf.failures && usage.tasks === leaf.tasks
    if (isSame && leaf.position !== NOT_IN_HEAP) return
    leaf.failures = failures
    leaf.tasks = usage.tasks
    addReplicas(leaf, added)
  }
}

/** Changes the count of a leaf and of its branches, and makes each of them a candidate. */
function addReplicas(leaf: Entry, added: number): void {
  for (let entry = leaf; entry.parent !== undefined; entry = entry.parent.entry) {
    entry.replicas += added
    entry.parent.candidates.put(entry)
  }
}

/** Returns a ranking without nodes that knows the failures which the leader has observed. */
export function emptyRanking(
  { observations, context }: Plan,
  requirements: TaskRequirements,
): Ranking {
  const { task } = requirements
  return new Ranking(requirements, (id) => observations.recentFailures(id, task, context.nowMs))
}

/** Returns a function for each spread preference that reads a node's value. */
export function spreadReaders({ spec }: Task): PropertyReader[] {
  const preferences = spec.Placement?.Preferences ?? []
  return preferences.flatMap(({ Spread }) => Spread?.SpreadDescriptor ?? []).map(propertyReader)
}

/** Returns all nodes that can run the task, best first. */
export function rankNodes(
  requirements: TaskRequirements,
  usages: Iterable<NodeUsage>,
  failuresOn: FailuresOn,
): RankedNode[] {
  const ranking = new Ranking(requirements, failuresOn)
  for (const usage of usages) ranking.update(usage)
  const ranked: RankedNode[] = []
  for (let next = ranking.take(); next !== undefined; next = ranking.take()) ranked.push(next)
  return ranked
}
