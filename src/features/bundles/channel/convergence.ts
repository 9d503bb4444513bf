/** Waits for the services of a stack, and decides whether its version works. */
import { hasFailed, latestTask, taskError } from '../../../api/problems/task-history.ts'
import { delay } from '../../../base/clock.ts'
import { needsPromotion } from '../../../stack/progress/canary-progress.ts'
import { fetchProgress, monitorMs, progressLine } from '../../../stack/progress/progress-state.ts'
import type { ProgressSnapshot, ServiceProgress } from '../../../stack/progress/progress-state.ts'
import { ProgressTimeout } from '../../../stack/progress/progress-timeout.ts'
import type { Session } from './session.ts'

const POLL_INTERVAL_MS = 500

export interface Failure {
  readonly reason: string
  readonly isTimeout: boolean
}

/**
 * Resolves to the reason why the services do not work, or to undefined once they are stable.
 * @throws CommandError if one has been removed
 */
export async function awaitServices(
  session: Session,
  ids: readonly string[],
  { isRollback }: { readonly isRollback: boolean },
): Promise<Failure | undefined> {
  const { clock, signal } = session.components
  const newTimeout = () => new ProgressTimeout(clock.monotonicMs(), session.channel.spec.TimeoutMs)
  let timeout = newTimeout()
  let stable = { key: '', sinceMs: 0 }
  while (ids.length > 0) {
    const snapshot = await fetchProgress(session.api, ids, { isRollback })
    const { services } = snapshot
    const nowMs = clock.monotonicMs()
    const failed = services.find(({ failure }) => failure !== undefined)
    if (failed !== undefined)
      return { reason: `${failed.failure?.summary}${lastError(failed)}`, isTimeout: false }
    const canary = services.find(awaitsCanaries)
    session.progress = progressOf(services, { canary, isRollback })
    const key = canary === undefined ? convergedTasks(services) : ''
    if (key !== stable.key) stable = { key, sinceMs: nowMs }
    if (key !== '' && nowMs - stable.sinceMs >= Math.max(...services.map(monitorMs))) break
    if (canary !== undefined) timeout = newTimeout()
    else if (key === '' && hasExpired(timeout, nowMs, snapshot)) {
      const late = services.filter(({ isConverged }) => !isConverged)
      const lines = late.map((each) => progressLine(each, clock.wallMs()))
      const reason = `no progress for ${timeout.limitMs / 1000} s: ${lines.join('; ')}`
      return { reason, isTimeout: true }
    }
    await delay(clock, POLL_INTERVAL_MS, signal)
  }
  return undefined
}

/** Whether the update may need the operator. That wait is neither a success nor a failure. */
function awaitsCanaries({ service }: ServiceProgress): boolean {
  return (
    needsPromotion(service) || ['offline', 'unmatched'].includes(service.SkeinCanary?.State ?? '')
  )
}

/** Identifies the tasks with which the services have converged. It is empty until they have. */
function convergedTasks(services: readonly ServiceProgress[]): string {
  if (!services.every(({ isConverged }) => isConverged)) return ''
  return JSON.stringify(services.flatMap(({ slots }) => slots.map(({ ID }) => ID)).toSorted())
}

/** A running job uses up the time, so that a migration that hangs fails the update. */
function hasExpired(timeout: ProgressTimeout, nowMs: number, snapshot: ProgressSnapshot): boolean {
  return timeout.hasExpired(nowMs, {
    services: snapshot.services.map(({ service }) => service),
    tasks: snapshot.tasks.filter(({ Status }) => Status.State !== 'running'),
    done: snapshot.services.reduce((sum, { done }) => sum + done, 0),
  })
}

function lastError({ tasks }: ServiceProgress): string {
  const task = latestTask(tasks.filter(hasFailed))
  return task === undefined ? '' : `: ${taskError(task)}`
}

function progressOf(
  services: readonly ServiceProgress[],
  {
    canary,
    isRollback,
  }: { readonly canary: ServiceProgress | undefined; readonly isRollback: boolean },
): Session['progress'] {
  if (canary !== undefined) {
    const { Name: name } = canary.service.Spec
    const status = needsPromotion(canary.service)
      ? `Waiting for: skein service promote ${name}`
      : `Waiting for the canaries of ${name}; see: skein status`
    return { status, awaitsPromotion: true }
  }
  const ready = services.filter(({ isConverged }) => isConverged).length
  const verb = isRollback ? 'Rolling back' : 'Deploying'
  return { status: `${verb}: ${ready} of ${services.length} services are ready` }
}
