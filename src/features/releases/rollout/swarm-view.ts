/** Combines the store, the links and the nodes' answers into the state of each node. */
import type { NodeProgressJson, RolloutJson } from '../api-types.ts'
import { byName } from '../../../base/wording.ts'
import { votersOf } from '../../../cluster/roles/votes.ts'
import type { Node } from '../../../store/tables/nodes.ts'
import type { StoreView } from '../../../store/view.ts'
import { isActive, isUnfinished, nodeProgress } from './node-phase.ts'
import type { NodeProgress, NodeReport, Rollout } from './node-phase.ts'
import type { RolloutMember } from './interfaces.ts'
import { shownTasks } from '../../../store/specs/standby.ts'

/** A voter that lacks more entries than this would hold up commits while another one restarts. */
const VOTER_BEHIND_MAX = 256

/** A task with a partition contract is stopped by a long trial, and other tasks are not. */
const CONTRACT_LOAD = 1_000

export const NO_REPORT: NodeReport = { busyMs: 0, stalledMs: 0 }

export function viewNodes(
  member: RolloutMember,
  rollout: Rollout,
  reportOf: (nodeId: string) => NodeReport,
): readonly NodeProgress[] {
  const { store, mesh, formats, nodeId: self } = member
  const voters = new Set(votersOf(member))
  return store.list('nodes').map(({ id, spec, description, status }) => {
    const isLinked = id === self || mesh.peer(id)?.reachable === true
    const isBehind = id !== self && formats.isBehind(id)
    return nodeProgress(rollout, {
      ...reportOf(id),
      id,
      name: spec.Name ?? description.hostname,
      isManager: spec.Role === 'manager',
      isVoter: voters.has(id),
      recordedVersion: recordedVersion(description),
      isLinked,
      isDown: status.state === 'down',
      isBehind,
      canVote: voters.has(id) && isLinked && !isBehind && keepsUp(member, id),
      load: loadOf(store, id),
    })
  })
}

/** The store does not check this field of a worker's description. */
function recordedVersion({ engineVersion }: Node['description']): string {
  const reported: unknown = engineVersion
  return typeof reported === 'string' ? reported.slice(0, 64) : ''
}

/** Only the leader knows, so a plan that another manager makes goes by the links. */
function keepsUp({ raft, nodeId }: RolloutMember, id: string): boolean {
  if (id === nodeId || raft.leader !== nodeId) return true
  const progress = raft.progressOf(id)
  if (progress === undefined || progress.mode === 'snapshot') return false
  return progress.recentActive && progress.behind <= VOTER_BEHIND_MAX
}

function loadOf(store: StoreView, nodeId: string): number {
  return shownTasks(store.find('tasks', 'nodeId', nodeId))
    .filter(({ desiredState }) => desiredState === 'running')
    .reduce((sum, { partition }) => sum + (partition === undefined ? 1 : CONTRACT_LOAD), 0)
}

/** @param waiting what the rollout is waiting for, if anything */
export function rolloutJson(
  rollout: Rollout,
  nodes: readonly NodeProgress[],
  { leaderId, waiting = '' }: { readonly leaderId: string | undefined; readonly waiting?: string },
): RolloutJson {
  const isBusy = rollout.state === 'running' || (isActive(rollout) && nodes.some(isUnfinished))
  const nodeJson = (node: NodeProgress): NodeProgressJson => ({
    ID: node.id,
    Name: node.name,
    Role: node.id === leaderId ? 'leader' : node.isManager ? 'manager' : 'worker',
    Version: node.status?.version ?? node.recordedVersion,
    Phase: node.phase,
    Detail: node.detail,
  })
  return {
    Version: rollout.version,
    State: rollout.state,
    Reason: rollout.failure?.reason ?? waiting,
    Settled: !isBusy && rollout.turn === undefined,
    Nodes: nodes.map(nodeJson),
  }
}

export function sortedByName(nodes: readonly NodeProgress[]): readonly NodeProgress[] {
  return nodes.toSorted((a, b) => byName(a.name, b.name))
}
