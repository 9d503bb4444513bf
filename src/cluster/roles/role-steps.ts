/**
 * Pure functions that compute the steps from Raft's membership to the nodes' desired roles. A
 * manager is a voter, and a worker is a learner in the same group:
 *
 *   new node ──► learner ──► (manager: certificate, caught up) ──► voter
 *   demoted voter ──► learner, no certificate      removed node ──► removed from the group
 *
 * Additions come before removals, so that the group does not shrink while members are being
 * replaced. A leader that is itself demoted or removed transfers leadership last.
 *
 * Two kinds of step wait until they are safe for the quorum. A voter that is dead or far behind
 * counts towards the quorum size without helping to reach it, so a learner is only promoted when it
 * is responding and has nearly the whole log. A voter is only removed when a majority of the
 * remaining voters is responding. Sources: swarmkit `manager/role_manager.go`; Ongaro §4.2.1.
 *
 * Nobody is watching when the leader promotes candidates (`repair-plan.ts`), so the quorum must
 * never depend on one of them. It would if the votes changed one at a time, at two voters on the
 * way from one to three, or at four voters of which one is dead. They therefore change together, by
 * joint consensus (Ongaro §4.3).
 */
import type { MemberProgress, Server } from '../../raft/index.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { PROMOTION_BEHIND_MAX } from '../limits.ts'

/** One step towards the desired membership. */
export type RoleStep =
  | { readonly type: 'certify' | 'uncertify'; readonly node: Node }
  | { readonly type: 'addLearner' | 'addVoter'; readonly node: Node }
  | { readonly type: 'demoteVoter' | 'removeServer'; readonly id: string }
  | { readonly type: 'transfer' }
  | VoterReplacement

/** Gives candidates their votes, and takes those of the managers that they replace. */
interface VoterReplacement {
  readonly type: 'replaceVoters'
  readonly to: readonly Node[]
  readonly from: readonly Node[]
}

/** The Raft group as its leader sees it. */
export interface Group {
  readonly servers: readonly Server[]
  /** The leader's ID. */
  readonly self: string
  readonly progressOf: (id: string) => MemberProgress | undefined
}

const ORDER: readonly RoleStep['type'][] = [
  'certify',
  'addLearner',
  'addVoter',
  'replaceVoters',
  'demoteVoter',
  'removeServer',
  'uncertify',
  'transfer',
]

/** Returns all necessary steps in the order in which they should run. */
export function roleSteps(
  nodes: readonly Node[],
  group: Pick<Group, 'servers' | 'self'>,
): RoleStep[] {
  // A swarm that is being initialised has no node records yet.
  if (nodes.length === 0) return []
  const suffrage = new Map(group.servers.map((server) => [server.id, server.suffrage]))
  const nodeIds = new Set(nodes.map((node) => node.id))
  const steps = [
    ...nodes.flatMap((node) => stepsForNode(node, suffrage.get(node.id))),
    ...voterReplacements(nodes, (id) => suffrage.get(id) === 'voter'),
    ...group.servers
      .filter(({ id }) => !nodeIds.has(id))
      .map(({ id }): RoleStep => ({ type: 'removeServer', id })),
  ]
  return steps
    .map((step) => ('id' in step && step.id === group.self ? TRANSFER : step))
    .toSorted((a, b) => ORDER.indexOf(a.type) - ORDER.indexOf(b.type))
}

/** Returns the first step that may run now, skipping those for which `isHeld` is true. */
export function nextRoleStep(
  nodes: readonly Node[],
  group: Group,
  isHeld: (step: RoleStep) => boolean = () => false,
): RoleStep | undefined {
  return roleSteps(nodes, group).find((step) => isAllowed(step, group) && !isHeld(step))
}

/** Returns the node that a step applies to, or undefined for a leadership transfer. */
export function targetNodeId(step: RoleStep): string | undefined {
  if ('node' in step) return step.node.id
  if (step.type === 'replaceVoters') return step.to[0]?.id
  return 'id' in step ? step.id : undefined
}

const TRANSFER: RoleStep = { type: 'transfer' }

function stepsForNode(node: Node, suffrage: Server['suffrage'] | undefined): RoleStep[] {
  const steps: RoleStep[] = []
  const isManager = node.spec.Role === 'manager'
  const isCertified = node.certificate !== undefined
  if (isManager && !isCertified) steps.push({ type: 'certify', node })
  if (suffrage === undefined) steps.push({ type: 'addLearner', node })
  if (isManager && isCertified && suffrage === 'learner' && node.promotion === undefined)
    steps.push({ type: 'addVoter', node })
  if (!isManager && suffrage === 'voter') steps.push({ type: 'demoteVoter', id: node.id })
  // Keep the certificate until the vote is gone. With it, the node is still shown as a manager,
  // which warns users not to shut it down yet.
  if (!isManager && isCertified && suffrage !== 'voter') steps.push({ type: 'uncertify', node })
  return steps
}

function voterReplacements(
  nodes: readonly Node[],
  isVoter: (id: string) => boolean,
): VoterReplacement[] {
  const to = nodes.filter(({ id, promotion }) => promotion !== undefined && !isVoter(id))
  if (to.length === 0) return []
  const replaced = new Set(to.map(({ promotion }) => promotion?.replaces))
  const from = nodes.filter(({ id }) => replaced.has(id) && isVoter(id))
  return [{ type: 'replaceVoters', to, from }]
}

function isAllowed(step: RoleStep, group: Group): boolean {
  switch (step.type) {
    case 'addVoter':
      return isCaughtUp(step.node, group.progressOf(step.node.id))
    case 'replaceVoters':
      return isSafeReplacement(step, group)
    case 'demoteVoter':
    case 'removeServer':
      return keepsQuorum(step.id, group)
    case 'certify':
    case 'uncertify':
    case 'addLearner':
    case 'transfer':
      return true
    default:
      return step satisfies never
  }
}

/**
 * Whether a learner is ready for promotion. Raft counts a member as active for a while after it
 * dies, and also counts a new member as active before its first message. The node must therefore
 * also have replicated the last change to its own record (its promotion or a later change), which
 * proves that it was alive at that point.
 */
function isCaughtUp(node: Node, progress: MemberProgress | undefined): boolean {
  if (progress === undefined || !progress.recentActive) return false
  const { mode, match, behind } = progress
  return mode !== 'snapshot' && match >= node.meta.version && behind <= PROMOTION_BEHIND_MAX
}

/** Whether the candidates are ready, and the new voters would have a quorum without any one. */
function isSafeReplacement({ to, from }: VoterReplacement, group: Group): boolean {
  const isReady = (node: Node): boolean =>
    node.spec.Role === 'manager' &&
    node.certificate !== undefined &&
    isCaughtUp(node, group.progressOf(node.id))
  if (!to.every(isReady) || from.some(({ id }) => isResponding(id, group))) return false
  const voters = group.servers.filter(({ suffrage }) => suffrage === 'voter')
  const active = voters.filter(({ id }) => isResponding(id, group))
  return (active.length + to.length - 1) * 2 > voters.length + to.length - from.length
}

function isResponding(id: string, { self, progressOf }: Group): boolean {
  return id === self || progressOf(id)?.recentActive === true
}

/** Whether a majority of the other voters is responding. */
function keepsQuorum(id: string, group: Group): boolean {
  const { servers } = group
  const leaving = servers.find((server) => server.id === id)
  if (leaving?.suffrage !== 'voter') return true
  const remaining = servers.filter((server) => server.suffrage === 'voter' && server.id !== id)
  const active = remaining.filter((server) => isResponding(server.id, group))
  return active.length * 2 > remaining.length
}
