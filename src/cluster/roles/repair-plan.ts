/**
 * Decides which roles change to maintain the swarm's number of managers. `role-steps.ts` then moves
 * the votes. One repair runs at a time, and is recorded in the candidate's `promotion` field, so
 * that any leader can finish it:
 *
 *   promote a candidate ──► it has its vote ──► demote the manager that it replaces
 *                       └─► it is down or late, or is no longer needed ──► demote it again
 */
import type { ManagerTarget } from '../../store/specs/manager-target.ts'
import { growthStep, isAvailableCandidate } from '../../store/specs/manager-target.ts'
import { SITE_LABEL, isMetered } from '../../store/specs/node-labels.ts'
import type { Node } from '../../store/tables/nodes.ts'

export interface RepairFacts {
  readonly nodes: readonly Node[]
  readonly target: ManagerTarget | undefined
  readonly voters: ReadonlySet<string>
  /** Whether the node is connected, can read the log and has nearly all of it. */
  readonly isFollowing: (node: Node) => boolean
  /** Whether the manager has been down for the target's timeout. */
  readonly isOverdue: (node: Node) => boolean
  /** Whether the node's promotion is taking too long, or recently did. */
  readonly isLate: (node: Node) => boolean
  /** Whether a shortage of managers has lasted long enough not to be part of a user's change. */
  readonly mayGrow: boolean
}

export interface Repair {
  readonly type: 'promote' | 'complete' | 'cancel' | 'retire'
  /** The new records, which must be written together. */
  readonly nodes: readonly Node[]
}

export function planRepair(facts: RepairFacts): Repair | undefined {
  const { nodes, target, voters, isFollowing, isOverdue } = facts
  const pending = nodes.filter(({ promotion }) => promotion !== undefined)
  if (pending.length > 0) return continueRepair(facts, pending)
  // A demotion that is in progress changes the size of the quorum.
  if (target === undefined || nodes.some((node) => !isManager(node) && voters.has(node.id)))
    return undefined
  const managers = nodes.filter(isManager)
  const working = workingManagers(facts)
  const overdue = managers.filter((node) => isOverdue(node) && !isFollowing(node))
  const lost = overdue.find(({ id }) => voters.has(id)) ?? overdue[0]
  if (lost !== undefined) {
    // A successor to a manager without a vote must not make the number of voters even.
    const isSpare = !voters.has(lost.id) && voters.size % 2 === 1
    if (isSpare || working.length >= target.count) return { type: 'retire', nodes: [demoted(lost)] }
    // A user may have promoted a replacement that is about to get its vote.
    if (managers.some((node) => !voters.has(node.id) && isFollowing(node))) return undefined
    return promote(facts, { working, count: 1, lost })
  }
  if (managers.length >= target.count || managers.length !== voters.size || !facts.mayGrow)
    return undefined
  const count = growthStep(managers.length)
  if (count > 1 && working.length < managers.length) return undefined
  return promote(facts, { working, count })
}

function continueRepair(facts: RepairFacts, pending: readonly Node[]): Repair | undefined {
  const { nodes, target, isLate } = facts
  const replaced = nodes.filter(
    (node) => isManager(node) && pending.some(({ promotion }) => promotion?.replaces === node.id),
  )
  const working = workingManagers(facts)
  if (pending.every((node) => working.includes(node))) {
    return { type: 'complete', nodes: [...pending.map(settled), ...replaced.map(demoted)] }
  }
  const hasFailed = pending.some((node) => !isManager(node) || isDown(node) || isLate(node))
  if (!hasFailed && target !== undefined && replaced.every(isDown)) return undefined
  // A user may have forced a new cluster on a candidate, or demoted the other managers.
  const kept = working.every((node) => pending.includes(node)) ? working : []
  const ended = pending.map((node) => (kept.includes(node) ? settled(node) : demoted(node)))
  return { type: 'cancel', nodes: ended }
}

function workingManagers({ nodes, voters, isFollowing }: RepairFacts): readonly Node[] {
  return nodes.filter((node) => isManager(node) && voters.has(node.id) && isFollowing(node))
}

interface Vacancy {
  readonly working: readonly Node[]
  readonly count: number
  readonly lost?: Node
}

function promote(facts: RepairFacts, { working, count, lost }: Vacancy): Repair | undefined {
  const candidates = facts.nodes.filter(
    (node) => isAvailableCandidate(node) && facts.isFollowing(node) && !facts.isLate(node),
  )
  if (candidates.length < count) return undefined
  const chosen: Node[] = []
  while (chosen.length < count) {
    candidates.sort(byPreference([...working, ...chosen], lost))
    chosen.push(...candidates.splice(0, 1))
  }
  const promotion = lost === undefined ? {} : { replaces: lost.id }
  return {
    type: 'promote',
    nodes: chosen.map((node) => ({ ...node, spec: { ...node.spec, Role: 'manager' }, promotion })),
  }
}

/** The lost manager's site is preferred, because that keeps the layout that the operator chose. */
function byPreference(managers: readonly Node[], lost?: Node): (a: Node, b: Node) => number {
  const costs: readonly ((node: Node) => number)[] = [
    (node) => Number(isMetered(node)),
    (node) => Number(lost !== undefined && siteOf(node) !== siteOf(lost)),
    (node) => managers.filter((manager) => siteOf(manager) === siteOf(node)).length,
    (node) => Number(node.spec.Availability !== 'active'),
    (node) => node.meta.createdVersion,
  ]
  return (a, b) => costs.map((cost) => cost(a) - cost(b)).find(Boolean) ?? 0
}

function siteOf({ spec }: Node): string | undefined {
  return spec.Labels?.[SITE_LABEL]
}

function isManager({ spec }: Node): boolean {
  return spec.Role === 'manager'
}

function isDown({ status }: Node): boolean {
  return status.state === 'down'
}

function settled({ promotion: _ended, ...node }: Node): Node {
  return node
}

/** Unlike a user's demotion, this keeps the candidate label. */
function demoted(node: Node): Node {
  return { ...settled(node), spec: { ...node.spec, Role: 'worker' }, wasManager: true }
}
