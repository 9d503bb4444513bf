/**
 * Chooses which replicas to relocate, and where. The nodes that the service may use form a tree,
 * with one level for each spread preference and the nodes as leaves. The service is *uneven* where
 * one branch has at least two replicas more than a sibling, which the scheduler never brings about
 * while it has a choice. A replica goes from the fullest branch to such a sibling, at the highest
 * level that allows it, so no replica is relocated twice.
 *
 * Each step lowers the sum of the squared replica counts at its level and leaves the levels above
 * unchanged. Rebalancing therefore ends, and since only the service's own replicas count, services
 * cannot push each other back and forth.
 */
import type { Node } from '../../store/tables/nodes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Plan } from '../plan/plan.ts'
import type { ServiceContext } from '../plan/service-work.ts'
import type { PropertyReader } from '../model/constraints.ts'
import { passes, rejectionReason } from '../scheduler/filters.ts'
import { NodeUsage } from '../plan/node-usage.ts'
import { STATIC_FILTERS } from '../scheduler/node-filters.ts'
import { emptyRanking, spreadReaders } from '../scheduler/ranking.ts'
import { nodesAt } from '../model/site-slots.ts'
import { type TaskRequirements, buildRequirements } from '../scheduler/requirements.ts'

/** A replica and the node that should get it. */
export interface ChosenReplica {
  readonly task: Task
  readonly nodeId: string
}

/** A node and the service's replicas on it, as they will be after the choices so far. */
interface Leaf {
  readonly node: Node
  /** The replicas that have not been chosen. */
  readonly staying: Task[]
  arriving: number
  /** Measured on first use, because a balanced service needs no measurements. */
  usage?: NodeUsage
}

type Branch = readonly Leaf[]

/** Chooses the replicas of one batch. */
export class ReplicaChooser {
  /** Node → why it gets no replica although it has too few. */
  readonly obstacles = new Map<Node, string>()
  readonly #plan: Plan
  readonly #requirements: TaskRequirements
  readonly #objection: (node: Node) => string | undefined
  readonly #root: Branch
  readonly #readers: readonly PropertyReader[]

  /**
   * `replicas` has the current task of each slot, and `replacement` is a task with the service's
   * current spec. `objection` returns a reason if a node must not receive replicas.
   */
  constructor(
    { plan, service }: ServiceContext,
    options: {
      readonly replicas: readonly Task[]
      readonly replacement: Task
      readonly objection: (node: Node) => string | undefined
    },
  ) {
    const { replicas, replacement, objection } = options
    this.#plan = plan
    this.#requirements = buildRequirements(replacement, service, plan.store)
    this.#objection = objection
    const byNode = Map.groupBy(replicas, ({ nodeId }) => nodeId)
    this.#root = nodesAt(plan, replacement.site)
      .filter((node) => passes(STATIC_FILTERS, this.#requirements, new NodeUsage(node)))
      .map((node) => ({ node, staying: byNode.get(node.id) ?? [], arriving: 0 }))
    this.#readers = spreadReaders(replacement)
  }

  /** @yields replicas for as long as relocating another one makes the service more even */
  *choices(): Generator<ChosenReplica, undefined> {
    for (let next; (next = this.#chooseWithin(this.#root, 0));) yield next
  }

  #chooseWithin(branch: Branch, level: number): ChosenReplica | undefined {
    const children = this.#children(branch, level)
    const source = fullest(children)
    if (source === undefined) return undefined
    const limit = replicaCount(source) - 2
    const target = this.#chooseTarget(children.filter((child) => replicaCount(child) <= limit))
    const task = target && this.#takeReplica(source, level + 1)
    if (target !== undefined && task !== undefined) return this.#sendTo(target, task)
    if (level === this.#readers.length) return undefined
    for (const child of children) {
      const chosen = this.#chooseWithin(child, level + 1)
      if (chosen !== undefined) return chosen
    }
    return undefined
  }

  #children(branch: Branch, level: number): Branch[] {
    const read = this.#readers[level]
    if (read === undefined) return branch.map((leaf) => [leaf])
    return [...Map.groupBy(branch, ({ node }) => read(node) ?? '').values()]
  }

  /** Removes a replica from the branch, following the fullest child at each level. */
  #takeReplica(branch: Branch, level: number): Task | undefined {
    if (level > this.#readers.length) return branch[0]?.staying.pop()
    return this.#takeReplica(fullest(this.#children(branch, level)) ?? [], level + 1)
  }

  /** Returns the node that the scheduler prefers among those in `branches`. */
  #chooseTarget(branches: readonly Branch[]): Leaf | undefined {
    const leaves = branches.flat()
    const excluded = leaves.filter((leaf) => {
      const obstacle =
        rejectionReason(this.#requirements, this.#usageOf(leaf)) ?? this.#objection(leaf.node)
      if (obstacle !== undefined) this.obstacles.set(leaf.node, obstacle)
      return obstacle !== undefined
    })
    const ranking = emptyRanking(this.#plan, this.#requirements)
    for (const leaf of leaves) ranking.update(this.#usageOf(leaf))
    const chosen = ranking.bestExcept(excluded.map(({ node }) => node.id))
    return leaves.find(({ node }) => node === chosen?.node)
  }

  #sendTo(target: Leaf, task: Task): ChosenReplica {
    const { task: replacement, resources } = this.#requirements
    const usage = this.#usageOf(target)
    usage.add({ ...replacement, genericResources: usage.free.grant(resources) ?? [] })
    target.arriving += 1
    return { task, nodeId: target.node.id }
  }

  #usageOf(leaf: Leaf): NodeUsage {
    leaf.usage ??= NodeUsage.of(leaf.node, this.#plan.tasksOfNode(leaf.node.id))
    return leaf.usage
  }
}

function replicaCount(branch: Branch): number {
  return branch.reduce((sum, { staying, arriving }) => sum + staying.length + arriving, 0)
}

/** Returns the branch with the most replicas, among those that have a replica to give. */
function fullest(branches: readonly Branch[]): Branch | undefined {
  let best: { readonly branch: Branch; readonly count: number } | undefined
  for (const branch of branches) {
    const count = replicaCount(branch)
    const canGive = branch.some(({ staying }) => staying.length > 0)
    if (canGive && count > (best?.count ?? 0)) best = { branch, count }
  }
  return best?.branch
}
