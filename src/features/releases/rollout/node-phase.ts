/** Derives a node's phase in a rollout from what the leader knows about it. */
import type { NodePhase } from '../api-types.ts'
import { isAtLeast, isUnconfirmed, attemptLimitMs } from '../../../store/tables/release-rollout.ts'
import type { ReleaseRollout } from '../../../store/tables/release-rollout.ts'
import type { NodeStatus } from '../methods.ts'

export type Rollout = Omit<ReleaseRollout, 'meta'>

/** What a node has answered since its link last came up. A worker's answers are untrusted. */
export interface NodeReport {
  readonly status?: NodeStatus | undefined
  /** Why the leader has given up on the node, until it reconnects or the operator retries. */
  readonly problem?: string | undefined
  /** How long the node has been fetching the release, or on trial. */
  readonly busyMs: number
  /** How long its fetch has made no progress. */
  readonly stalledMs: number
}

export interface NodeFacts extends NodeReport {
  readonly id: string
  readonly name: string
  readonly isManager: boolean
  readonly isVoter: boolean
  /** The version in the store, which a node that is behind cannot update. */
  readonly recordedVersion: string
  readonly isLinked: boolean
  readonly isDown: boolean
  /** Whether the node is linked but cannot read the swarm's format. */
  readonly isBehind: boolean
  /** Whether the node is a voter that responds to the leader and has nearly all of the log. */
  readonly canVote: boolean
  /** How much a failed trial on the node would disturb. The lowest goes first. */
  readonly load: number
}

export interface NodeProgress extends NodeFacts {
  readonly phase: NodePhase
  readonly detail: string
}

type Standing = readonly [phase: NodePhase, detail?: string]

/** A fetch that makes no progress for this long no longer keeps the rollout from succeeding. */
export const FETCH_STALL_MS = 10 * 60_000

export function nodeProgress(rollout: Rollout, node: NodeFacts): NodeProgress {
  const [phase, detail = ''] = standing(rollout, node)
  return { ...node, phase, detail }
}

/** Whether the rollout still has to deal with a node in this phase. */
export function isUnfinished({ phase }: Pick<NodeProgress, 'phase'>): boolean {
  return ['pending', 'fetching', 'ready', 'restarting', 'on-trial'].includes(phase)
}

/** Whether nodes may still be asked to fetch the release and to switch to it. */
export function isActive({ state }: Rollout): boolean {
  return state === 'running' || state === 'succeeded'
}

/** Returns the node's fetch if it is for the rollout's executable. */
export function currentFetch(rollout: Rollout, status: NodeStatus): NodeStatus['fetch'] {
  return status.fetch?.digest === digestFor(rollout, status) ? status.fetch : undefined
}

function digestFor({ digests }: Rollout, { architecture }: NodeStatus): string | undefined {
  return Object.entries(digests).find(([name]) => name === architecture)?.[1]
}

function standing(rollout: Rollout, node: NodeFacts): Standing {
  const { id, status } = node
  const hasAnswered = status !== undefined
  const recordedVersion = isUnconfirmed(rollout, id) ? undefined : node.recordedVersion
  const hasRelease = isAtLeast(status?.version ?? recordedVersion, rollout.version)
  if (rollout.turn?.nodeId === id) return [hasAnswered && hasRelease ? 'on-trial' : 'restarting']
  if (hasAnswered && hasRelease && !isOnTrial(status)) return ['upgraded']
  return exclusion(rollout, node, hasRelease) ?? candidateStanding(rollout, node, hasRelease)
}

/** Returns why the node gets no attempt at the moment, if it gets none. */
function exclusion(rollout: Rollout, node: NodeFacts, hasRelease: boolean): Standing | undefined {
  if (rollout.failure?.nodeId === node.id) return ['failed']
  if (rollout.skipped.includes(node.id)) return [hasRelease ? 'upgraded' : 'skipped']
  if (node.problem !== undefined) return ['blocked', node.problem]
  // A node that is behind counts as down, but can still be upgraded.
  if (node.isDown && !node.isBehind) return [hasRelease ? 'upgraded' : 'offline']
  return undefined
}

function candidateStanding(rollout: Rollout, node: NodeFacts, hasRelease: boolean): Standing {
  const { status } = node
  if (status === undefined) {
    // While the rollout is running, a node with the new version may be on trial.
    const isSettled = hasRelease && !node.isBehind && rollout.state !== 'running'
    return isSettled ? ['upgraded'] : ['pending', node.isLinked ? '' : 'not connected']
  }
  if (!isOnTrial(status)) return fetchStanding(rollout, node, status)
  return node.busyMs > attemptLimitMs(rollout)
    ? ['blocked', 'its trial does not end']
    : ['on-trial']
}

export function isOnTrial({ trial }: NodeStatus): boolean {
  return trial?.state === 'running'
}

function fetchStanding(rollout: Rollout, node: NodeFacts, status: NodeStatus): Standing {
  if (status.obstacle !== undefined) return ['blocked', status.obstacle]
  if (digestFor(rollout, status) === undefined) {
    const problem = `the rollout has no executable for linux-${status.architecture}`
    return ['blocked', `${problem}; pass one to --release, or use skein machine upgrade`]
  }
  const fetch = currentFetch(rollout, status)
  if (fetch === undefined || fetch.state === 'failed') return ['pending', fetch?.error ?? '']
  if (fetch.state === 'ready') return ['ready']
  const error = fetch.error === undefined ? '' : ` (${fetch.error})`
  if (node.stalledMs > FETCH_STALL_MS) return ['blocked', `its transfer is stalled${error}`]
  return ['fetching', `${Math.floor(100 * fetch.fraction)}%${error}`]
}
