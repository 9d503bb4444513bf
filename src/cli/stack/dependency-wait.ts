/**
 * Waits until what a service depends on runs, and never for ever: when the time is over, or the
 * user presses Ctrl-C, the deployment goes on.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { printableLine } from '../../base/printable.ts'
import type { Dependency } from '../../compose/start-order.ts'
import type { CommandContext } from '../parser/command.ts'
import { filterQuery } from '../client/swarm-api.ts'
import type { ServiceJson, SwarmApi, TaskJson } from '../client/swarm-api.ts'

/** Longest wait for one service, in milliseconds: an image may have to cross a slow link first. */
const WAIT_MS_MAX = 120_000

/** How often the daemon is asked, in milliseconds. */
const POLL_MS = 250

/** The waits of one deployment. */
export class DependencyWait {
  readonly #context: CommandContext
  readonly #api: SwarmApi
  readonly #signal: AbortSignal
  /** What is there already, or was waited for in vain: a service and a condition. */
  readonly #settled = new Set<string>()

  constructor(context: CommandContext, api: SwarmApi) {
    this.#context = context
    this.#api = api
    this.#signal = context.interruption()
  }

  /** Until one task of the service's present version runs, or has completed. */
  async until(id: string, condition: Dependency['condition'], dependent: string): Promise<void> {
    const key = `${id} ${condition}`
    if (this.#settled.has(key) || this.#signal.aborted) return
    this.#settled.add(key)
    const service = await this.#api.service(id)
    // Who wants no replicas waits for none.
    if (service.Spec.Mode?.Replicated?.Replicas === 0) return
    const endMs = this.#context.now() + WAIT_MS_MAX
    for (let isSaid = false; ; isSaid = true) {
      const tasks = await this.#api.tasks(filterQuery({ service: [id], '_up-to-date': ['true'] }))
      if (isReady(service, tasks, condition)) return
      if (!isSaid) this.#say(`Waiting for service ${service.Spec.Name}: ${dependent} depends on it`)
      if (this.#context.now() >= endMs) return this.#giveUp(service, tasks, dependent)
      const isStopped = await sleep(POLL_MS, false, { signal: this.#signal }).catch(() => true)
      if (isStopped) return this.#say('Not waiting any longer')
    }
  }

  #say(line: string): void {
    this.#context.console.write(`${line}\n`)
  }

  #giveUp({ Spec }: ServiceJson, tasks: readonly TaskJson[], dependent: string): void {
    const reason = tasks.map((task) => task.Status.Err ?? '').find((text) => text !== '')
    this.#context.console.writeError(
      `Service ${Spec.Name} is not ready after ${WAIT_MS_MAX / 1000} s` +
        `${reason === undefined ? '' : ` (${printableLine(reason)})`}; going on with ${dependent}. ` +
        `\`skein service ps ${Spec.Name}\` shows its tasks.\n`,
    )
  }
}

/** One task is enough to go on; of a job that is to be over, all are needed. */
function isReady(
  { Spec: { Mode: mode } }: ServiceJson,
  tasks: readonly TaskJson[],
  condition: Dependency['condition'],
): boolean {
  const complete = tasks.filter((task) => task.Status.State === 'complete').length
  if (condition !== 'service_completed_successfully') {
    return complete > 0 || tasks.some((task) => task.Status.State === 'running')
  }
  const { ReplicatedJob: job, GlobalJob: everywhere } = mode ?? {}
  const wanted =
    everywhere === undefined ? job?.TotalCompletions || job?.MaxConcurrent : tasks.length
  return complete >= Math.max(1, wanted ?? 1)
}
