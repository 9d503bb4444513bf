/**
 * Waits for a service's dependencies. `service_healthy` and `service_completed_successfully` are
 * gates: a failure, a timeout or Ctrl-C stops the deployment. `service_started` only sets the
 * order, so the deployment continues in those cases.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { at } from '../base/assert.ts'
import { printableLine } from '../base/printable.ts'
import { nameList } from '../base/wording.ts'
import type { Dependency } from '../compose/start-order.ts'
import { CommandError } from '../base/command-error.ts'
import type { DeployContext } from './deploy-context.ts'
import type { SwarmApi } from '../client/swarm-api.ts'
import { meetsCondition } from './progress/conditions.ts'
import { fetchProgress, monitorMs, progressLine } from './progress/progress-state.ts'
import type { Failure, ServiceProgress } from './progress/progress-state.ts'
import { ProgressTimeout, ProgressTimeoutError } from './progress/progress-timeout.ts'
import { hasFailed, isJob, latestTask } from '../api/problems/task-history.ts'
import {
  EXIT_AWAITING_PROMOTION,
  needsPromotion,
  promotionLines,
} from './progress/canary-progress.ts'

/** How long to wait for `service_started`. The image may have to cross a slow link first. */
const START_TIMEOUT_MS = 120_000

/** Interval between polls of the daemon. */
const POLL_INTERVAL_MS = 250

interface Wait {
  /** The ID of the service to wait for. */
  readonly id: string
  readonly condition: Dependency['condition']
  readonly dependent: string
  /** The services that have yet to be deployed, including `dependent`. */
  readonly remaining: readonly string[]
}

/** Tracks the dependency waits of one deployment. */
export class DependencyWaiter {
  readonly #context: DeployContext
  readonly #api: SwarmApi
  readonly #timeoutMs: number
  readonly #signal: AbortSignal
  /** The waits that are over. A gate is checked again for each dependent. */
  readonly #settled = new Set<string>()
  /** When each task of a dependency was first seen ready, by task ID. */
  readonly #readySinceMs = new Map<string, number>()

  constructor(context: DeployContext, api: SwarmApi, timeoutMs: number) {
    this.#context = context
    this.#api = api
    this.#timeoutMs = timeoutMs
    this.#signal = context.interruption()
  }

  /** @throws CommandError if the deployment must stop */
  async waitFor(wait: Wait): Promise<void> {
    const isGate = wait.condition !== 'service_started'
    const key = isGate ? `${wait.id} ${wait.dependent}` : wait.id
    if (this.#settled.has(key)) return
    await (isGate ? this.#waitAtGate(wait) : this.#waitForStart(wait))
    this.#settled.add(key)
  }

  /** @yields the dependency's progress for as long as the caller keeps waiting. */
  async *#poll({ id, dependent }: Wait): AsyncGenerator<ServiceProgress> {
    for (let isAnnounced = false; ; isAnnounced = true) {
      const progress = at((await fetchProgress(this.#api, [id])).services, 0)
      yield progress
      const { Name: name } = progress.service.Spec
      if (!isAnnounced)
        this.#context.print(`Waiting for service ${name}: ${dependent} depends on it`)
      await sleep(POLL_INTERVAL_MS)
    }
  }

  async #waitForStart(wait: Wait): Promise<void> {
    const isInterrupted = (): boolean => this.#signal.aborted
    if (isInterrupted()) return
    const deadlineMs = this.#context.now() + START_TIMEOUT_MS
    for await (const progress of this.#poll(wait)) {
      // A failure is reported at the end of the deployment.
      if (progress.failure?.isSettled ?? (await this.#meetsCondition(progress, wait))) return
      if (isInterrupted())
        return this.#context.print('Interrupted; no longer waiting for dependencies')
      if (this.#context.now() < deadlineMs) continue
      const { Name: name } = progress.service.Spec
      return this.#context.warn(
        `${this.#notReadyText(progress, START_TIMEOUT_MS)}; continuing with ${wait.dependent}. ` +
          `Use \`skein service ps ${name}\` to see its tasks.`,
      )
    }
  }

  async #waitAtGate(wait: Wait): Promise<void> {
    const timeout = new ProgressTimeout(this.#context.now(), this.#timeoutMs)
    for await (const progress of this.#poll(wait)) {
      const { service, failure, done } = progress
      const { Name: name } = service.Spec
      const stopped = (...reasons: string[]): CommandError => gateError(wait, progress, reasons)
      if (this.#signal.aborted) throw stopped(`Interrupted; ${name} continues in the background.`)
      if (failure?.isSettled === true)
        throw stopped(`${name}: ${failure.summary}`, ...(await this.#describe(progress, failure)))
      if (service.SkeinSchedule !== undefined) {
        const reason = `Job ${name} runs only on its schedule or on request`
        return this.#context.warn(
          `${reason}, so ${wait.dependent} is deployed without waiting for it`,
        )
      }
      if (failure === undefined && (await this.#meetsCondition(progress, wait))) return
      if (needsPromotion(service)) throw stopped(...promotionLines(service))
      const { SkeinHold: hold } = service
      if (hold !== undefined) throw stopped(`${name}: ${hold.Reason}; ${hold.Advice}`)
      // A running job uses up the time, so that a migration that hangs fails the deployment.
      const tasks = progress.tasks.filter(({ Status }) => Status.State !== 'running')
      if (!timeout.hasExpired(this.#context.now(), { services: [service], tasks, done })) continue
      const taskId = latestTask(tasks.filter(hasFailed))?.ID
      const { message, exitCode } = stopped(
        `Timed out. ${this.#notReadyText(progress, this.#timeoutMs)}.`,
        'It continues in the background. To wait longer, use --timeout.',
        ...(await this.#describe(progress, { taskId, hasNoTask: taskId === undefined })),
      )
      throw new ProgressTimeoutError(message, { exitCode })
    }
  }

  async #meetsCondition(progress: ServiceProgress, { condition }: Wait): Promise<boolean> {
    if (!(await meetsCondition(this.#api, progress, condition))) return false
    return condition !== 'service_healthy' || isJob(progress.service) || this.#isStable(progress)
  }

  /** A service in a crash loop runs now and then, so after a failure its tasks must stay up. */
  #isStable(progress: ServiceProgress): boolean {
    if (!progress.tasks.some(hasFailed)) return true
    const nowMs = this.#context.now()
    const times = progress.slots.map(({ ID }) => {
      const sinceMs = this.#readySinceMs.get(ID) ?? nowMs
      this.#readySinceMs.set(ID, sinceMs)
      return sinceMs
    })
    return nowMs - Math.max(...times) >= monitorMs(progress)
  }

  async #describe(
    { service }: ServiceProgress,
    failure: Pick<Failure, 'taskId' | 'hasNoTask'>,
  ): Promise<string[]> {
    const { describeFailedTask } = await import('./progress/progress-failure.ts')
    return await describeFailedTask(this.#api, service, failure)
  }

  #notReadyText(progress: ServiceProgress, waitedMs: number): string {
    const reason = printableLine(progressLine(progress, this.#context.now()))
    return `Service ${progress.service.Spec.Name} is not ready after ${waitedMs / 1000} s (${reason})`
  }
}

/** Whether a service has failed, and may have no restart attempts left. */
export function needsForcedRetry({ service, slots }: ServiceProgress): boolean {
  const { Condition, MaxAttempts = 0 } = service.Spec.TaskTemplate.RestartPolicy ?? {}
  return !isJob(service) && (Condition === 'none' || MaxAttempts > 0) && slots.some(hasFailed)
}

function gateError(
  { dependent, remaining }: Wait,
  progress: ServiceProgress,
  reasons: readonly string[],
): CommandError {
  const { Name: dependency } = progress.service.Spec
  const lines = [
    ...reasons,
    `The deployment stopped before ${dependent}, which depends on ${dependency}.`,
    `Not deployed: ${nameList(remaining, 10)}. To continue, deploy the stack again.`,
  ]
  if (needsForcedRetry(progress))
    lines.push(
      `To retry ${dependency} unchanged, first run: skein service update --force ${dependency}`,
    )
  const exitCode = needsPromotion(progress.service) ? EXIT_AWAITING_PROMOTION : 1
  return new CommandError(lines.map(printableLine).join('\n'), { exitCode })
}
