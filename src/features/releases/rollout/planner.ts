/**
 * Decides the next step of a rollout. The functions are pure, and a new leader reaches the same
 * decisions from the store and the nodes' answers.
 *
 * One worker goes first, because a release that does not start at all then costs no vote. The
 * managers follow, so that a release that fails only on a manager is found before the other workers
 * have it. The leader hands its role to an upgraded manager before its own attempt, and so keeps
 * the old release if the new one cannot lead. The other workers go last.
 */
import { printableLine } from '../../../base/printable.ts'
import { byName, nameList, truncate } from '../../../base/wording.ts'
import { isAtLeast, isUnconfirmed, attemptLimitMs } from '../../../store/tables/release-rollout.ts'
import type { RolloutFailure } from '../../../store/tables/release-rollout.ts'
import { currentFetch, isActive, isOnTrial, isUnfinished } from './node-phase.ts'
import type { NodeProgress, Rollout } from './node-phase.ts'

export interface Situation {
  readonly rollout: Rollout
  readonly nodes: readonly NodeProgress[]
  readonly leaderId: string
  /** How long this leader has known of the current attempt. */
  readonly attemptAgeMs: number
  readonly areVotersChanging: boolean
  /** Why the trust repository no longer allows the release. */
  readonly trustProblem: string | undefined
}

export type Step =
  | { readonly type: 'idle' }
  | { readonly type: 'wait'; readonly reason: string }
  | { readonly type: 'beginAttempt'; readonly nodeId: string }
  | { readonly type: 'switch'; readonly nodeId: string; readonly attemptId: string }
  | { readonly type: 'endAttempt'; readonly isMissing?: boolean }
  | { readonly type: 'recordReturn'; readonly nodeId: string }
  | { readonly type: 'transferLeadership'; readonly nodeId: string }
  | { readonly type: 'stop'; readonly failure: RolloutFailure; readonly endsAttempt: boolean }
  | { readonly type: 'resume' }
  | { readonly type: 'succeed' }

/**
 * How long the first attempt waits for a node's fetch. A sender that still runs the old version can
 * compress against it, so early fetches are smaller.
 */
export const FETCH_HEAD_START_MS = 10 * 60_000

/** An unused attempt is kept this long, in case an earlier leader's request is still in transit. */
export const SWITCH_IN_TRANSIT_MS = 15_000

export const LEADERSHIP_TRANSFERS_MAX = 3

/** Maximum length of a stored reason, which may quote a worker. */
const REASON_LENGTH_MAX = 500

export function nextStep(situation: Situation): Step {
  const { rollout, nodes, trustProblem } = situation
  const returned = nodes.find(({ id, status }) => {
    return isUnconfirmed(rollout, id) && status !== undefined && !isOnTrial(status)
  })
  if (returned !== undefined) return { type: 'recordReturn', nodeId: returned.id }
  const hasWork = rollout.state === 'running' || nodes.some(isUnfinished)
  if (trustProblem !== undefined && isActive(rollout) && hasWork) {
    return { type: 'stop', failure: { reason: trustProblem }, endsAttempt: false }
  }
  if (rollout.turn !== undefined) return attemptStep(situation, rollout.turn)
  if (rollout.state === 'stopped') return stoppedStep(situation)
  if (rollout.state === 'cancelled' || !hasWork) return { type: 'idle' }
  return nodes.some(isUnfinished) ? pickStep(situation) : { type: 'succeed' }
}

/** Returns the nodes that still need an attempt, in the order in which they get one. */
export function upgradeOrder({
  nodes,
  leaderId,
}: Pick<Situation, 'nodes' | 'leaderId'>): readonly NodeProgress[] {
  const waiting = nodes.filter(isUnfinished).toSorted((a, b) => {
    return isSlow(a) - isSlow(b) || a.load - b.load || byName(a.name, b.name)
  })
  const managers = waiting.filter((node) => node.isManager || node.isVoter)
  const workers = waiting.filter((node) => !managers.includes(node))
  const isProven = nodes.some(isUpgraded)
  const canaries = isProven || workers[0]?.phase === 'fetching' ? 0 : 1
  return [
    ...workers.slice(0, canaries),
    ...managers.filter(({ id }) => id !== leaderId),
    ...managers.filter(({ id }) => id === leaderId),
    ...workers.slice(canaries),
  ]
}

/** Returns why restarting the node would endanger the quorum, if it would. */
export function quorumObstacle(
  { nodes, areVotersChanging }: Pick<Situation, 'nodes' | 'areVotersChanging'>,
  node: NodeProgress,
): string | undefined {
  if (areVotersChanging) return 'the set of managers is changing'
  if (!node.isVoter) return undefined
  const others = nodes.filter(({ id, isVoter }) => isVoter && id !== node.id)
  const absent = others.filter(({ canVote }) => !canVote)
  // One or two managers cannot keep their quorum through a restart.
  if (absent.length === 0 || 2 * (others.length - absent.length) > others.length + 1)
    return undefined
  const names = nameList(absent.map(({ name }) => name))
  return `restarting ${node.name} would lose the quorum; bring back or demote ${names}`
}

function pickStep(situation: Situation): Step {
  const { rollout, nodes, leaderId } = situation
  const onTrial = nodes.filter(({ phase }) => phase === 'on-trial')
  if (onTrial.length > 0) return waitFor(onTrial, 'to finish a trial')
  const unknown = nodes.filter(({ phase, status }) => phase === 'pending' && status === undefined)
  if (unknown.length > 0) return waitFor(unknown, 'to answer')
  const isFirstAttempt = !nodes.some(isUpgraded)
  const early = nodes.filter(({ phase, busyMs }) => {
    return phase === 'pending' || (phase === 'fetching' && busyMs < FETCH_HEAD_START_MS)
  })
  if (isFirstAttempt && early.length > 0) return waitFor(early, 'to fetch the release')
  const order = upgradeOrder(situation)
  const next = order.find((node) => node.phase === 'ready' || node.isManager || node.isVoter)
  if (next?.phase !== 'ready') return waitFor(next ? [next] : order, 'to fetch the release')
  const obstacle = quorumObstacle(situation, next)
  if (obstacle !== undefined) return { type: 'wait', reason: obstacle }
  const successor = nodes.find(({ phase, canVote }) => phase === 'upgraded' && canVote)
  if (next.id !== leaderId || successor === undefined)
    return { type: 'beginAttempt', nodeId: next.id }
  if (rollout.handovers < LEADERSHIP_TRANSFERS_MAX)
    return { type: 'transferLeadership', nodeId: successor.id }
  const reason =
    `no upgraded manager has stayed the leader after ${LEADERSHIP_TRANSFERS_MAX} attempts, so ` +
    `${next.name} keeps the old release; check the log of ${successor.name}`
  return { type: 'stop', failure: { reason }, endsAttempt: false }
}

function attemptStep(
  situation: Situation,
  { nodeId, attemptId }: NonNullable<Rollout['turn']>,
): Step {
  const { rollout, nodes, attemptAgeMs } = situation
  const node = nodes.find(({ id }) => id === nodeId)
  if (node === undefined) return { type: 'endAttempt' }
  const { status } = node
  const trial = status?.trial?.attemptId === attemptId ? status.trial : undefined
  if (status === undefined || trial?.state === 'running') {
    if (attemptAgeMs <= attemptLimitMs(rollout)) return { type: 'wait', reason: '' }
    const seconds = Math.round(attemptLimitMs(rollout) / 1000)
    const problem = status === undefined ? 'did not come back' : 'did not finish its trial'
    return fail(rollout, node, `${problem} within ${seconds} s`, { isMissing: true })
  }
  if (trial?.state === 'rolled-back') {
    const reason = trial.reason ?? 'the new daemon did not become healthy'
    return fail(rollout, node, `rolled back to ${status.version}: ${reason}`)
  }
  if (isAtLeast(status.version, rollout.version)) return { type: 'endAttempt' }
  if (trial !== undefined) return fail(rollout, node, `runs ${status.version} after its upgrade`)
  return unusedAttemptStep(situation, node, attemptId)
}

/** Handles an attempt whose node has not begun its trial. */
function unusedAttemptStep(situation: Situation, node: NodeProgress, attemptId: string): Step {
  const { rollout, attemptAgeMs } = situation
  const isReady = node.status && currentFetch(rollout, node.status)?.state === 'ready'
  if (!isActive(rollout) || rollout.skipped.includes(node.id) || isReady !== true) {
    return { type: 'endAttempt' }
  }
  if (node.problem !== undefined) return fail(rollout, node, `did not switch: ${node.problem}`)
  const obstacle = quorumObstacle(situation, node)
  if (obstacle !== undefined) {
    return attemptAgeMs > SWITCH_IN_TRANSIT_MS
      ? { type: 'endAttempt' }
      : { type: 'wait', reason: obstacle }
  }
  if (attemptAgeMs > attemptLimitMs(rollout)) return fail(rollout, node, 'did not begin its trial')
  return { type: 'switch', nodeId: node.id, attemptId }
}

/** A rollout resumes by itself only if its failure has turned out not to be one, or is moot. */
function stoppedStep({ rollout, nodes, trustProblem }: Situation): Step {
  if (trustProblem !== undefined) return { type: 'idle' }
  const { failure } = rollout
  const hasReturned =
    failure?.isMissing === true &&
    nodes.some((node) => node.id === failure.nodeId && isUpgraded(node))
  if (hasReturned || nodes.every(isUpgraded)) return { type: 'resume' }
  return { type: 'idle' }
}

function fail(
  rollout: Rollout,
  { id, name }: NodeProgress,
  problem: string,
  extra: Pick<RolloutFailure, 'isMissing'> = {},
): Step {
  if (rollout.state === 'cancelled') return { type: 'endAttempt', ...extra }
  const reason = truncate(printableLine(`${name} ${problem}`), REASON_LENGTH_MAX).toWellFormed()
  return { type: 'stop', failure: { ...extra, nodeId: id, reason }, endsAttempt: true }
}

function waitFor(nodes: readonly NodeProgress[], action: string): Step {
  return {
    type: 'wait',
    reason: `waiting for ${nameList(nodes.map(({ name }) => name).toSorted(byName))} ${action}`,
  }
}

/** Returns the record after a step, or undefined if the step is not a decision. */
export function afterStep(rollout: Rollout, step: Step, newId: () => string): Rollout | undefined {
  const { failure: _failure, ...withoutFailure } = rollout
  switch (step.type) {
    case 'idle':
    case 'wait':
    case 'switch':
      return undefined
    case 'beginAttempt':
      return { ...rollout, turn: { nodeId: step.nodeId, attemptId: newId() } }
    case 'endAttempt':
      return withoutAttempt(rollout, step)
    case 'recordReturn':
      return {
        ...rollout,
        unconfirmed: (rollout.unconfirmed ?? []).filter((id) => id !== step.nodeId),
      }
    case 'transferLeadership':
      return { ...rollout, handovers: rollout.handovers + 1 }
    case 'stop': {
      const { failure, endsAttempt } = step
      return {
        ...(endsAttempt ? withoutAttempt(rollout, failure) : rollout),
        state: 'stopped',
        failure,
      }
    }
    case 'resume':
      return { ...withoutFailure, state: 'running', handovers: 0 }
    case 'succeed':
      return { ...rollout, state: 'succeeded', handovers: 0 }
    default:
      return step satisfies never
  }
}

function withoutAttempt(
  { turn, ...rest }: Rollout,
  { isMissing }: Pick<RolloutFailure, 'isMissing'>,
): Rollout {
  if (turn === undefined || isMissing !== true) return rest
  return { ...rest, unconfirmed: [...(rest.unconfirmed ?? []), turn.nodeId] }
}

function isSlow({ phase }: NodeProgress): number {
  return Number(phase === 'fetching')
}

function isUpgraded({ phase }: NodeProgress): boolean {
  return phase === 'upgraded'
}
