/** Judges whether this daemon works well enough to keep a new release, or to try one. */
import { timingSafeEqual } from 'node:crypto'
import { errorText, isSwarmError } from '../../base/errors.ts'
import { ApiClient } from '../../client/connection.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import type { FormatLimit } from '../../cluster/upgrade/format-limit.ts'
import { readUnlockKey } from '../../identity/unlock-key.ts'
import { isSlowPathNote } from '../../network/plane/desired-peers.ts'
import type { TrialPlan } from './trial-plan.ts'
import type { DaemonOptions } from '../../setup/daemon-options.ts'
import type { RunningNode } from '../../daemon/wiring/swarm.ts'

/** Timeout for the leader's and the API's responses. */
const CHECK_TIMEOUT_MS = 30_000

/**
 * Returns the problems that the machine may cause, by a name that later releases must keep.
 * They count against a new release only if the old one did not have them.
 */
export function hostProblems({ host, engine, swarm }: RunningNode): ReadonlyMap<string, string> {
  const { isolation, needs, reason } = engine.runtimes.builtin
  const { choice } = host.kernel
  const network = swarm.attachment?.networkProblems().find((problem) => !isSlowPathNote(problem))
  const problems = new Map<string, string>()
  if (needs !== undefined) problems.set('tasks', `it cannot run tasks: ${reason}`)
  if (isolation !== 'container') problems.set('containers', `containers do not work: ${reason}`)
  if (choice.driver === 'userspace') {
    problems.set('balancer', `the kernel's load balancer does not work: ${choice.reason}`)
  }
  if (network !== undefined) problems.set('network', `its network has a problem: ${network}`)
  return problems
}

export interface TrialContext {
  readonly socketPath: string
  /** Undefined if the trial was not started over the mesh. */
  readonly plan: TrialPlan | undefined
  readonly limit: FormatLimit | undefined
}

/** Returns why a release on trial cannot be kept yet. */
export async function findTrialProblem(
  node: RunningNode,
  trial: TrialContext,
  signal: AbortSignal,
): Promise<string | undefined> {
  const { plan, socketPath } = trial
  const [, regression] =
    [...hostProblems(node)].find(([name]) => plan?.excused.includes(name) === false) ?? []
  return (
    (await swarmProblem(node, trial, signal)) ??
    regression ??
    (await apiProblem(socketPath, signal))
  )
}

/** The agent and the network are running whenever the membership is active. */
async function swarmProblem(
  { swarm }: RunningNode,
  { plan, limit }: TrialContext,
  signal: AbortSignal,
): Promise<string | undefined> {
  const { state, error } = swarm.status()
  const { member } = swarm
  if (plan === undefined && (state === 'inactive' || state === 'locked')) return undefined
  if (state !== 'active' || member === undefined) {
    return `it did not rejoin the swarm: ${error || `its membership is ${state}`}`
  }
  return await logProblem(member, limit, signal)
}

async function logProblem(
  member: SwarmMember,
  limit: FormatLimit | undefined,
  signal: AbortSignal,
): Promise<string | undefined> {
  const peers = member.mesh.peers()
  const isAlone = peers.length > 0 && !peers.some(({ reachable }) => reachable)
  if (isAlone && member.raft.leader !== member.nodeId) return 'it could not reach any other node'
  if (member.stepDowns.leader === undefined) return 'it found no leader'
  // The rest of the log has to wait until the release is confirmed.
  if (limit?.hasWithheld === true) return undefined
  try {
    await member.raft.read(() => undefined, { timeoutMs: CHECK_TIMEOUT_MS, signal })
    return undefined
  } catch (cause) {
    if (!isSwarmError(cause)) throw cause
    return 'it did not catch up with the leader'
  }
}

async function apiProblem(socketPath: string, signal: AbortSignal): Promise<string | undefined> {
  const client = new ApiClient(`unix://${socketPath}`, 'daemon')
  try {
    const limited = AbortSignal.any([signal, AbortSignal.timeout(CHECK_TIMEOUT_MS)])
    await client.call('GET', '/version', { signal: limited, hasOwnConnection: true })
    return undefined
  } catch (error) {
    return `its API did not answer: ${errorText(error)}`
  }
}

/** Returns why this manager would come back locked, which a rollback would not fix. */
export async function lockObstacle(
  { swarm }: RunningNode,
  { unlockKeyFile }: DaemonOptions,
): Promise<string | undefined> {
  const key = swarm.member?.unlockKey
  if (key === undefined || swarm.status().tpm?.state === 'sealed') return undefined
  let detail = ''
  try {
    const stored = await readUnlockKey(unlockKeyFile)
    if (stored?.length === key.length && timingSafeEqual(stored, key)) return undefined
  } catch (error) {
    detail = ` (--unlock-key-file: ${errorText(error)})`
  }
  return (
    `this manager would be locked after a restart${detail}; give it --unlock-tpm or ` +
    '--unlock-key-file, or upgrade it with skein machine upgrade and then unlock it'
  )
}
