/**
 * The one loop that waits for services. The CLI, the gates of a deployment, the leader and channels
 * all decide from its observations.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { hasFailed, isJob } from '../../api/problems/task-history.ts'
import { SwarmApi } from '../../client/swarm-api.ts'
import type { Dependency } from '../../compose/start-order.ts'
import type { DeployContext } from '../deploy-context.ts'
import { needsPromotion } from './canary-progress.ts'
import { fetchProgress, monitorMs } from './progress-state.ts'
import type { ProgressOptions, ProgressSnapshot, ServiceProgress } from './progress-state.ts'
import { ProgressTimeout } from './progress-timeout.ts'

const POLL_INTERVAL_MS = 100

/** Makes polls less frequent once each one lists more than 500 tasks and nodes. */
const POLLED_OBJECTS_PER_MS = 5

export interface WatchRules extends ProgressOptions {
  readonly ids: readonly string[]
  /** How long the services may go without progress. Zero means no limit. */
  readonly timeoutMs: number
  /** What to wait for. By default, the services must converge. */
  readonly condition?: Dependency['condition'] | undefined
  /** See `DeploymentSettings.Unattended`. */
  readonly isUnattended?: boolean | undefined
}

export interface Observation extends ProgressSnapshot {
  /** `unpromoted` means that nothing more happens until an operator acts. */
  readonly state: 'waiting' | 'verifying' | 'ready' | 'unpromoted' | 'failed' | 'timed-out'
  /** While verifying, how much longer the tasks must stay up. */
  readonly remainingMs: number
  /** Whether the wait is taking long because a Compose service has not become healthy. */
  readonly isSlowStart: boolean
}

export type WatchContext = Pick<DeployContext, 'client' | 'now' | 'pause'>

/**
 * @yields an observation after each poll, and at least one, until `signal` aborts
 * @throws ApiError, or CommandError if a service has been removed
 */
export async function* watchServices(
  context: WatchContext,
  rules: WatchRules,
  signal: AbortSignal,
): AsyncGenerator<Observation> {
  const api = new SwarmApi(context.client)
  const judge = new Judge(rules, context.now())
  do {
    const snapshot = await fetchProgress(api, rules.ids, rules)
    const { services, tasks, nodes } = snapshot
    const areMet = services.every((each) => isMet(each, rules))
    const verdict = judge.observe(snapshot, areMet, context.now())
    yield { ...snapshot, ...verdict }
    const delayMs = Math.max(
      POLL_INTERVAL_MS,
      (tasks.length + nodes.length) / POLLED_OBJECTS_PER_MS,
    )
    const limitMs = verdict.remainingMs > 0 ? verdict.remainingMs : Infinity
    await (context.pause?.(delayMs, limitMs) ?? sleep(delayMs))
  } while (!signal.aborted)
}

function isMet(progress: ServiceProgress, { condition }: WatchRules): boolean {
  if (condition === undefined) return progress.isConverged || needsPromotion(progress.service)
  return progress.failure === undefined && progress.state.Conditions[condition]
}

/** Times the monitor period and the timeout. */
class Judge {
  readonly #rules: WatchRules
  #timeout: ProgressTimeout
  /** The tasks with which the services became ready, and since when they have been unchanged. */
  #stable: { readonly taskIds: string; readonly sinceMs: number } | undefined

  constructor(rules: WatchRules, nowMs: number) {
    this.#rules = rules
    this.#timeout = new ProgressTimeout(nowMs, rules.timeoutMs)
  }

  observe(
    snapshot: ProgressSnapshot,
    areMet: boolean,
    nowMs: number,
  ): Pick<Observation, 'state' | 'remainingMs' | 'isSlowStart'> {
    if (!areMet) this.#stable = undefined
    const remainingMs = areMet ? this.#remainingMs(snapshot.services, nowMs) : Infinity
    const state = this.#state(snapshot, remainingMs, nowMs)
    if (state === 'unpromoted') this.#timeout = new ProgressTimeout(nowMs, this.#rules.timeoutMs)
    return { state, remainingMs, isSlowStart: this.#timeout.isSlowStart }
  }

  #state(snapshot: ProgressSnapshot, remainingMs: number, nowMs: number): Observation['state'] {
    const { condition, isUnattended = false } = this.#rules
    const isGate = condition !== undefined
    const services = snapshot.services.map(({ service }) => service)
    const failures = snapshot.services.flatMap(({ failure }) => failure ?? [])
    if (failures.length > 0 && failures.every(({ isSettled }) => isSettled)) return 'failed'
    const isUnpromoted = services.some(needsPromotion)
    if (remainingMs <= 0) return isUnpromoted && !isGate ? 'unpromoted' : 'ready'
    if (remainingMs < Infinity && !isGate) return 'verifying'
    const isBlocked = services.some(({ SkeinCanary }) =>
      ['offline', 'unmatched'].includes(SkeinCanary?.State ?? ''),
    )
    if ((isUnpromoted && (isGate || isUnattended)) || (isBlocked && isUnattended))
      return 'unpromoted'
    // A running job uses up the time, so that a migration that hangs fails the deployment.
    const tasks = snapshot.tasks.filter(
      ({ Status }) => !(isGate || isUnattended) || Status.State !== 'running',
    )
    const done = snapshot.services.reduce((sum, progress) => sum + progress.done, 0)
    return this.#timeout.hasExpired(nowMs, { services, tasks, done }) ? 'timed-out' : 'waiting'
  }

  #remainingMs(services: readonly ServiceProgress[], nowMs: number): number {
    const { condition } = this.#rules
    // A service in a crash loop runs now and then, so a gate needs it to stay up after a failure.
    const monitored = services.filter(
      ({ service, tasks }) =>
        condition === undefined ||
        (condition === 'service_healthy' && !isJob(service) && tasks.some(hasFailed)),
    )
    const ids = services.flatMap(({ slots }) => slots.map(({ ID }) => ID))
    const taskIds = ids.toSorted().join(' ')
    if (this.#stable?.taskIds !== taskIds) this.#stable = { taskIds, sinceMs: nowMs }
    return Math.max(0, ...monitored.map(monitorMs)) - (nowMs - this.#stable.sinceMs)
  }
}
