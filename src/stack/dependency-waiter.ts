/**
 * Waits for a service's dependencies to run. The wait is bounded: after a timeout or Ctrl-C, the
 * deployment continues. It stops only if a dependency fails for good.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { at } from '../base/assert.ts'
import { printableLine } from '../base/printable.ts'
import type { Dependency } from '../compose/start-order.ts'
import { CommandError } from '../base/command-error.ts'
import type { DeployContext } from './deploy-context.ts'
import type { SwarmApi } from '../client/swarm-api.ts'
import { fetchProgress, progressLine } from './progress/progress-state.ts'
import type { Failure, ServiceProgress } from './progress/progress-state.ts'
import { isJob } from '../api/problems/task-history.ts'

/**
 * Timeout for one service. It is generous because the image may have to be downloaded over a slow
 * link first.
 */
const WAIT_TIMEOUT_MS = 120_000

/** Interval between polls of the daemon. */
const POLL_INTERVAL_MS = 250

/** Tracks the dependency waits of one deployment. */
export class DependencyWaiter {
  readonly #context: DeployContext
  readonly #api: SwarmApi
  readonly #signal: AbortSignal
  /** Pairs of service and condition that have already been waited for, successfully or not. */
  readonly #settled = new Set<string>()

  constructor(context: DeployContext, api: SwarmApi) {
    this.#context = context
    this.#api = api
    this.#signal = context.interruption()
  }

  /**
   * Waits until a task of the service's current spec is running or has completed.
   * @throws CommandError if the service can no longer become healthy or complete as required
   */
  async waitFor(id: string, condition: Dependency['condition'], dependent: string): Promise<void> {
    const key = `${id} ${condition}`
    if (this.#settled.has(key) || this.#signal.aborted) return
    this.#settled.add(key)
    const deadlineMs = this.#context.now() + WAIT_TIMEOUT_MS
    for (let isAnnounced = false; ; isAnnounced = true) {
      const progress = at((await fetchProgress(this.#api, [id])).services, 0)
      const { service, failure } = progress
      if (failure?.isSettled === true) {
        // The failure is reported at the end of the deployment in any case.
        if (condition === 'service_started') return
        throw await this.#dependencyError(progress, failure, dependent)
      }
      if (failure === undefined && isReady(progress, condition)) return
      if (!isAnnounced)
        this.#context.print(`Waiting for service ${service.Spec.Name}: ${dependent} depends on it`)
      if (this.#context.now() >= deadlineMs) return this.#reportTimeout(progress, dependent)
      const isInterrupted = await sleep(POLL_INTERVAL_MS, false, { signal: this.#signal }).catch(
        () => true,
      )
      if (isInterrupted)
        return this.#context.print('Interrupted; no longer waiting for dependencies')
    }
  }

  async #dependencyError(
    { service }: ServiceProgress,
    failure: Failure,
    dependent: string,
  ): Promise<CommandError> {
    const { describeFailedTask } = await import('./progress/progress-failure.ts')
    const lines = [
      `${service.Spec.Name}: ${failure.summary}`,
      ...(await describeFailedTask(this.#api, service, failure)),
      `The deployment stopped before ${dependent}, which depends on ${service.Spec.Name}.`,
    ]
    return new CommandError(lines.map(printableLine).join('\n'))
  }

  #reportTimeout(progress: ServiceProgress, dependent: string): void {
    const { Name: name } = progress.service.Spec
    const reason = printableLine(progressLine(progress, this.#context.now()))
    this.#context.warn(
      `Service ${name} is not ready after ${WAIT_TIMEOUT_MS / 1000} s (${reason}); ` +
        `continuing with ${dependent}. Use \`skein service ps ${name}\` to see its tasks.`,
    )
  }
}

/**
 * Whether a dependency meets its condition. One running or completed task is enough, except that
 * `service_completed_successfully` needs every task of a job to complete.
 */
function isReady(
  { service, tasks, done, desired }: ServiceProgress,
  condition: Dependency['condition'],
): boolean {
  // A service with no replicas has nothing to wait for.
  if (desired === 0 || (isJob(service) && done >= desired)) return true
  const has = (state: string): boolean => tasks.some(({ Status }) => Status.State === state)
  if (condition !== 'service_completed_successfully') return has('complete') || has('running')
  return !isJob(service) && has('complete')
}
