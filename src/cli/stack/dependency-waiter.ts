/**
 * Waits for a service's dependencies to run. The wait is bounded: after a timeout or Ctrl-C, the
 * deployment continues.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { printableLine } from '../../base/printable.ts'
import type { Dependency } from '../../compose/start-order.ts'
import type { CommandContext } from '../parser/command.ts'
import { filterQuery } from '../client/swarm-api.ts'
import type { ServiceJson, SwarmApi, TaskJson } from '../client/swarm-api.ts'

/**
 * Timeout for one service. It is generous because the image may have to be downloaded over a slow
 * link first.
 */
const WAIT_TIMEOUT_MS = 120_000

/** Interval between polls of the daemon. */
const POLL_INTERVAL_MS = 250

/** Tracks the dependency waits of one deployment. */
export class DependencyWaiter {
  readonly #context: CommandContext
  readonly #api: SwarmApi
  readonly #signal: AbortSignal
  /** Pairs of service and condition that have already been waited for, successfully or not. */
  readonly #settled = new Set<string>()

  constructor(context: CommandContext, api: SwarmApi) {
    this.#context = context
    this.#api = api
    this.#signal = context.interruption()
  }

  /** Waits until a task of the service's current spec is running or has completed. */
  async waitFor(id: string, condition: Dependency['condition'], dependent: string): Promise<void> {
    const key = `${id} ${condition}`
    if (this.#settled.has(key) || this.#signal.aborted) return
    this.#settled.add(key)
    const service = await this.#api.service(id)
    // A service with no replicas has nothing to wait for.
    if (service.Spec.Mode?.Replicated?.Replicas === 0) return
    const deadlineMs = this.#context.now() + WAIT_TIMEOUT_MS
    for (let isAnnounced = false; ; isAnnounced = true) {
      const tasks = await this.#api.tasks(filterQuery({ service: [id], '_up-to-date': ['true'] }))
      if (isReady(service, tasks, condition)) return
      if (!isAnnounced)
        this.#print(`Waiting for service ${service.Spec.Name}: ${dependent} depends on it`)
      if (this.#context.now() >= deadlineMs) return this.#reportTimeout(service, tasks, dependent)
      const isInterrupted = await sleep(POLL_INTERVAL_MS, false, { signal: this.#signal }).catch(
        () => true,
      )
      if (isInterrupted) return this.#print('Interrupted; no longer waiting for dependencies')
    }
  }

  #print(line: string): void {
    this.#context.console.write(`${line}\n`)
  }

  #reportTimeout({ Spec }: ServiceJson, tasks: readonly TaskJson[], dependent: string): void {
    const reason = tasks.map((task) => task.Status.Err ?? '').find((text) => text !== '')
    this.#context.console.writeError(
      `Service ${Spec.Name} is not ready after ${WAIT_TIMEOUT_MS / 1000} s` +
        `${reason === undefined ? '' : ` (${printableLine(reason)})`}; continuing with ${dependent}. ` +
        `Use \`skein service ps ${Spec.Name}\` to see its tasks.\n`,
    )
  }
}

/**
 * Whether a dependency meets its condition. One running or completed task is enough, except that
 * `service_completed_successfully` needs every task of the job to complete.
 */
function isReady(
  { Spec: { Mode: mode } }: ServiceJson,
  tasks: readonly TaskJson[],
  condition: Dependency['condition'],
): boolean {
  const complete = tasks.filter((task) => task.Status.State === 'complete').length
  if (condition !== 'service_completed_successfully') {
    return complete > 0 || tasks.some((task) => task.Status.State === 'running')
  }
  const { ReplicatedJob: job, GlobalJob: globalJob } = mode ?? {}
  const required =
    globalJob === undefined ? job?.TotalCompletions || job?.MaxConcurrent : tasks.length
  return complete >= Math.max(1, required ?? 1)
}
