/**
 * Decides which roles change to maintain the swarm's number of managers. `role-steps.ts` then moves
 * the votes. One repair runs at a time, and is recorded in the candidate's `promotion` field, so
 * that any leader can finish it:
 *
 *   promote a candidate ──► it has its vote ──► demote the manager that it replaces
 *                       └─► it is down or late, or is no longer needed ──► demote it again
 *
 * A replacement is undone in the same way once the lost manager or its site is back: a candidate is
 * promoted, and another manager steps down after the candidate has its vote. This only happens if a
 * service needs it or the managers end up spread more evenly, so roles cannot flap.
 *
 * No working node loses a role that a service depends on.
 */
import type { ManagerTarget } from '../../store/specs/manager-target.ts'
import { growthStep, isAvailableCandidate } from '../../store/specs/manager-target.ts'
import { CANDIDATE, MANAGER_LABEL, isMetered, siteOf } from '../../store/specs/node-labels.ts'
import { versionOfSpec } from '../../store/specs/spec-version.ts'
import { isManager, type Node } from '../../store/tables/nodes.ts'

export interface RepairFacts {
  readonly nodes: readonly Node[]
  readonly target: ManagerTarget | undefined
  readonly voters: ReadonlySet<string>
  /** Whether the node is connected, can read the log and has nearly all of it. */
  readonly isFollowing: (node: Node) => boolean
  /** Whether a manager has been down, or a returned candidate up, for the target's timeout. */
  readonly hasLasted: (node: Node) => boolean
  /** Whether a service depends on these nodes having the role. */
  readonly isNeededAs: (role: Node['spec']['Role'], nodes: readonly Node[]) => boolean
  /** Whether a service could lose its data if this lost manager were demoted. */
  readonly risksData: (node: Node) => boolean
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
  const { nodes, target, voters } = facts
  const pending = nodes.filter(({ promotion }) => promotion !== undefined)
  if (pending.length > 0) return continueRepair(facts, pending)
  // A demotion that is in progress changes the size of the quorum.
  if (target === undefined || nodes.some((node) => !isManager(node) && voters.has(node.id)))
    return undefined
  const managers = nodes.filter(isManager)
  const working = workingManagers(facts)
  const lost = lostManager(facts)
  if (lost !== undefined) return replace(facts, lost, target)
  if (managers.length !== voters.size) return undefined
  const isHealthy = working.length === managers.length
  if (managers.length >= target.count) return isHealthy ? restore(facts, working) : undefined
  const count = growthStep(managers.length)
  if (!facts.mayGrow || (count > 1 && !isHealthy)) return undefined
  return promote(facts, { working, count })
}

function replace(facts: RepairFacts, lost: Node, target: ManagerTarget): Repair | undefined {
  const { nodes, voters, isFollowing } = facts
  const working = workingManagers(facts)
  // A successor to a manager without a vote must not make the number of voters even.
  const isSpare = !voters.has(lost.id) && voters.size % 2 === 1
  if (isSpare || working.length >= target.count) return { type: 'retire', nodes: [replaced(lost)] }
  // A user may have promoted a replacement that is about to get its vote.
  if (nodes.some((node) => isManager(node) && !voters.has(node.id) && isFollowing(node)))
    return undefined
  return promote(facts, { working, count: 1, lost })
}

function lostManager(facts: RepairFacts): Node | undefined {
  const { nodes, voters, isFollowing, hasLasted, risksData } = facts
  // No voter is added while one is down, so a service would have to wait for the timeout.
  const isUrgent = (): boolean => returnedCandidates(nodes).some((node) => isAwaited(facts, node))
  const overdue = nodes
    .filter((node) => isManager(node) && isDown(node) && !isFollowing(node))
    .filter((node) => (hasLasted(node) || isUrgent()) && !risksData(node))
  return overdue.find(({ id }) => voters.has(id)) ?? overdue[0]
}

/** Returns the available candidates at the sites where the swarm has demoted a manager. */
export function returnedCandidates(nodes: readonly Node[]): Node[] {
  const sites = new Set(nodes.filter((node) => node.wasManager && !isManager(node)).map(siteOf))
  return nodes.filter((node) => isAvailableCandidate(node) && sites.has(siteOf(node)))
}

function restore(facts: RepairFacts, working: readonly Node[]): Repair | undefined {
  const evensSpread = (node: Node): boolean =>
    working.some(
      (other) => countAt(other, working) > countAt(node, working) + 1 && mayStepDown(facts, other),
    )
  const candidates = returnedCandidates(facts.nodes).filter(
    (node) => isAwaited(facts, node) || (facts.hasLasted(node) && evensSpread(node)),
  )
  return promote(facts, { working, count: 1 }, candidates)
}

/** Whether a service waits for a former manager to get its role back. */
function isAwaited({ isNeededAs }: RepairFacts, node: Node): boolean {
  return node.wasManager === true && isNeededAs('manager', [node])
}

function mayStepDown({ isNeededAs }: RepairFacts, node: Node): boolean {
  return node.spec.Labels?.[MANAGER_LABEL] === CANDIDATE && !isNeededAs('manager', [node])
}

/** Returns the manager that makes way for a restored one, unless none of them may step down. */
function surplus(facts: RepairFacts): Node[] {
  const managers = facts.nodes.filter(isManager)
  if (managers.length <= (facts.target?.count ?? Infinity)) return []
  const working = workingManagers(facts)
  const order = byCosts([
    (node) => Number(working.includes(node)),
    (node) => -countAt(node, managers),
    // The node whose role changed last is usually the lost manager's successor.
    (node) => -versionOfSpec(node),
  ])
  return managers
    .filter((node) => mayStepDown(facts, node) || (isDown(node) && !facts.voters.has(node.id)))
    .toSorted(order)
    .slice(0, 1)
}

function continueRepair(facts: RepairFacts, pending: readonly Node[]): Repair | undefined {
  const { nodes, target, isLate } = facts
  const lost = nodes.filter(
    (node) => isManager(node) && pending.some(({ promotion }) => promotion?.replaces === node.id),
  )
  const working = workingManagers(facts)
  if (pending.every((node) => working.includes(node))) {
    const absent = lost.filter((node) => !working.includes(node))
    const leaving = (absent.length > 0 ? absent : surplus(facts)).map(replaced)
    const staying = pending.filter((node) => leaving.every(({ id }) => id !== node.id))
    return { type: 'complete', nodes: [...staying.map(settled), ...leaving] }
  }
  const hasFailed = pending.some((node) => !isManager(node) || isDown(node) || isLate(node))
  if (!hasFailed && target !== undefined && lost.every(isDown)) return undefined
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

function promote(
  facts: RepairFacts,
  { working, count, lost }: Vacancy,
  nodes = facts.nodes,
): Repair | undefined {
  const candidates = nodes.filter(
    (node) => isAvailableCandidate(node) && facts.isFollowing(node) && !facts.isLate(node),
  )
  const chosen: Node[] = []
  while (chosen.length < count) {
    const next = candidates
      .toSorted(byPreference(facts, [...working, ...chosen], lost))
      .find((node) => !chosen.includes(node) && !facts.isNeededAs('worker', [...chosen, node]))
    if (next === undefined) return undefined
    chosen.push(next)
  }
  const promotion = lost === undefined ? {} : { replaces: lost.id }
  return {
    type: 'promote',
    nodes: chosen.map((node) => ({ ...node, spec: { ...node.spec, Role: 'manager' }, promotion })),
  }
}

/** The lost manager's site is preferred, because that keeps the layout that the operator chose. */
function byPreference(facts: RepairFacts, managers: readonly Node[], lost?: Node): Comparator {
  return byCosts([
    (node) => Number(!isAwaited(facts, node)),
    (node) => Number(isMetered(node)),
    (node) => Number(lost !== undefined && siteOf(node) !== siteOf(lost)),
    (node) => countAt(node, managers),
    (node) => Number(node.spec.Availability !== 'active'),
    (node) => Number(node.wasManager !== true),
    (node) => node.meta.createdVersion,
  ])
}

type Comparator = (a: Node, b: Node) => number

function byCosts(costs: readonly ((node: Node) => number)[]): Comparator {
  return (a, b) => costs.map((cost) => cost(a) - cost(b)).find(Boolean) ?? 0
}

/** Counts the managers at the node's site. */
function countAt(node: Node, managers: readonly Node[]): number {
  return managers.filter((manager) => siteOf(manager) === siteOf(node)).length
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

/** A replaced manager becomes a candidate, so that it can get its role back. */
function replaced(node: Node): Node {
  const Labels = { ...node.spec.Labels, [MANAGER_LABEL]: CANDIDATE }
  return demoted({ ...node, spec: { ...node.spec, Labels } })
}
