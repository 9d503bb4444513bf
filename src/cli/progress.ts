/**
 * Waits for services to converge and shows their progress. As in the Docker CLI, running tasks must
 * then stay up for the update's monitor period (5 s by default). Waiting ends early if a service
 * can no longer converge. Ctrl-C stops waiting but leaves the services running.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { printableLine } from '../base/printable.ts'
import { SwarmApi } from '../client/swarm-api.ts'
import { fetchLines } from './fetch-text.ts'
import { progressBar } from './output/canvas.ts'
import { scheduleLine } from './output/schedule-text.ts'
import type { Arguments } from './parser/arguments.ts'
import type { CommandContext } from './parser/command.ts'
import { Screen } from './progress-screen.ts'
import {
  fetchProgress,
  isRollingBack,
  monitorMs,
  progressLine,
} from '../stack/progress/progress-state.ts'
import type { ProgressOptions, ServiceProgress } from '../stack/progress/progress-state.ts'
import { ProgressTimeout } from '../stack/progress/progress-timeout.ts'
import { progressTimeoutMs } from './progress-timeout.ts'
import { taskNotice, taskReason } from '../api/problems/task-history.ts'
import type { TaskJson } from '../api/services/task-json.ts'
import {
  EXIT_AWAITING_PROMOTION,
  canaryText,
  needsPromotion,
  promotionLines,
} from '../stack/progress/canary-progress.ts'

/** Interval between polls of the daemon. */
const POLL_INTERVAL_MS = 100

/** Makes polls less frequent once each one lists more than 500 tasks and nodes. */
const POLLED_OBJECTS_PER_MS = 5

/** Maximum number of tasks that are shown on separate lines. */
const TASK_LINES_MAX = 20

/** The states that a task passes through, in order. The progress bar is full at the last one. */
const PROGRESS_STATES =
  'new allocated pending assigned accepted preparing ready starting running'.split(' ')

/** The services to wait for, and how to present them. */
interface WaitOptions extends ProgressOptions {
  readonly ids: readonly string[]
  readonly quiet: boolean
  readonly timeoutMs: number
  /** The name of the stack, if the services are shown as one. */
  readonly stack?: string
  /** Returns the lines to display. The first is the summary. */
  lines(services: readonly ServiceProgress[], nowMs: number): readonly string[]
}

/** Waits for one service, as configured by `--quiet` and `--timeout`. Resolves to the exit code. */
export function waitForService(
  context: CommandContext,
  id: string,
  args: Arguments,
  options: ProgressOptions = {},
): Promise<number> {
  return new ConvergenceWait(context, {
    ...options,
    ids: [id],
    quiet: args.flag('quiet'),
    timeoutMs: progressTimeoutMs(args),
    lines: (services, nowMs) => services.flatMap((progress) => serviceLines(progress, nowMs)),
  }).run()
}

function serviceLines(progress: ServiceProgress, nowMs: number): string[] {
  const { service, slots, tasks, done, desired } = progress
  const { SkeinSchedule: schedule } = service
  if (schedule !== undefined && desired === 0) {
    return progress.isConverged ? [scheduleLine(service.Spec.Name, schedule, nowMs)] : []
  }
  const prefix = isRollingBack(service) ? 'rolling back update: ' : ''
  const summary = `overall progress: ${prefix}${done} out of ${desired} tasks`
  const phase = canaryText(service)
  if (phase !== undefined) {
    const canaries = slots.slice(0, TASK_LINES_MAX)
    const texts = canaries.map((task, at) => `canary ${at + 1}: ${taskText(task, tasks, nowMs)}`)
    return [summary, phase, ...texts]
  }
  const { Replicated, ReplicatedJob } = service.Spec.Mode ?? {}
  if ((Replicated ?? ReplicatedJob) === undefined || desired > TASK_LINES_MAX) return [summary]
  const lines = Array.from({ length: desired }, (_, index) => {
    const task = slots[index]
    return `${index + 1}/${desired}: ${task === undefined ? '' : taskText(task, tasks, nowMs)}`
  })
  return [summary, ...lines]
}

function taskText(task: TaskJson, tasks: readonly TaskJson[], nowMs: number): string {
  const { State: state } = task.Status
  const reason = state === 'running' ? '' : taskReason(task, tasks, nowMs)
  if (reason !== '') return reason
  const step = PROGRESS_STATES.indexOf(state) + 1
  return step === 0 ? state : `${state.padEnd(9)} ${progressBar(step / PROGRESS_STATES.length)}`
}

/** One wait for a service or for the services of a stack. */
export class ConvergenceWait {
  readonly #context: CommandContext
  readonly #options: WaitOptions
  readonly #api: SwarmApi
  readonly #screen: Screen
  readonly #timeout: ProgressTimeout
  /**
   * The description of each failed service's task, by service ID. It is fetched when the failure is
   * first seen, because the task may be deleted before a rollback ends.
   */
  readonly #failedTasks = new Map<string, readonly string[]>()
  #services: readonly ServiceProgress[] = []
  #pollIntervalMs = POLL_INTERVAL_MS
  /** The tasks with which the services converged, and since when they have been unchanged. */
  #stable: { readonly taskIds: string; readonly sinceMs: number } | undefined

  constructor(context: CommandContext, options: WaitOptions) {
    this.#context = context
    this.#options = options
    this.#api = new SwarmApi(context.client)
    this.#screen = new Screen(context.console, options.quiet)
    this.#timeout = new ProgressTimeout(context.now(), options.timeoutMs)
  }

  /**
   * Resolves to 0 when the services are stable, and to 1 when one fails or there is no progress
   * within the timeout. An update that waits for a user's promotion has its own exit code.
   * After Ctrl-C, it resolves to 0 unless a service has already failed.
   */
  async run(): Promise<number> {
    const signal = this.#context.interruption()
    try {
      for (;;) {
        signal.throwIfAborted()
        const exitCode = await this.#poll()
        if (exitCode !== undefined) return exitCode
        await sleep(this.#pollIntervalMs, undefined, { signal })
      }
    } catch (error) {
      this.#screen.finish()
      if (!signal.aborted) throw error
      const hasFailed = this.#reportFailures()
      const { summary } = this.#screen
      this.#printErrors([
        `Operation continuing in background${summary === '' ? '' : ` (${summary})`}.`,
        `Use \`${this.#tasksCommand()}\` to check progress.`,
        ...waitingHints(this.#services),
      ])
      return hasFailed ? 1 : 0
    }
  }

  /** Resolves to the exit code, or to undefined if the result is not final yet. */
  async #poll(): Promise<number | undefined> {
    const options = this.#options
    const { services, tasks, nodes } = await fetchProgress(this.#api, options.ids, options)
    this.#services = services
    const objects = tasks.length + nodes.length
    this.#pollIntervalMs = Math.max(POLL_INTERVAL_MS, objects / POLLED_OBJECTS_PER_MS)
    const nowMs = this.#context.now()
    // Scripts may read the progress lines, so only a terminal gets the hints while it waits.
    const hints = this.#context.console.isTerminal ? waitingHints(services) : []
    this.#screen.show([...options.lines(services, nowMs), ...hints])
    this.#screen.showFetches(fetchLines(tasks, nodes), nowMs)
    await this.#describeNewFailures()
    const failures = services.flatMap(({ failure }) => failure ?? [])
    if (failures.length > 0 && failures.every(({ isSettled }) => isSettled)) return this.#fail()
    if (services.every(({ service, isConverged }) => isConverged || needsPromotion(service)))
      return this.#verify(nowMs)
    this.#stable = undefined
    const done = services.reduce((sum, progress) => sum + progress.done, 0)
    const snapshot = { services: services.map(({ service }) => service), tasks, done }
    if (!this.#timeout.hasExpired(nowMs, snapshot)) return undefined
    this.#screen.finish()
    this.#reportFailures()
    const incomplete = services.filter(({ isConverged }) => !isConverged)
    const lines = incomplete.map((progress) => progressLine(progress, nowMs))
    this.#context.console.writeError(this.#timeout.message(lines, this.#tasksCommand()))
    this.#printErrors(waitingHints(incomplete))
    return 1
  }

  async #describeNewFailures(): Promise<void> {
    for (const { service, failure } of this.#services) {
      if (failure === undefined || this.#failedTasks.has(service.ID)) continue
      const { describeFailedTask } = await import('../stack/progress/progress-failure.ts')
      this.#failedTasks.set(service.ID, await describeFailedTask(this.#api, service, failure))
    }
  }

  /** Counts down the monitor period, and returns the exit code when it is over. */
  #verify(nowMs: number): number | undefined {
    const services = this.#services
    const taskIds = services.flatMap(({ slots }) => slots.map(({ ID }) => ID))
    const key = taskIds.toSorted().join(' ')
    if (this.#stable?.taskIds !== key) this.#stable = { taskIds: key, sinceMs: nowMs }
    const remainingMs = Math.max(...services.map(monitorMs)) - (nowMs - this.#stable.sinceMs)
    if (remainingMs > 0) {
      const seconds = Math.ceil(remainingMs / 1000)
      const text = `Waiting ${seconds} seconds to verify that tasks are stable...`
      this.#screen.showVerification(text, { isCountdown: true })
      return undefined
    }
    const { stack } = this.#options
    const noun = services.length === 1 ? 'Service' : 'Services'
    const subject = stack === undefined ? `${noun} ${this.#serviceNames(', ')}` : `Stack ${stack}`
    const unpromoted = services.map(({ service }) => service).filter(needsPromotion)
    if (unpromoted.length > 0) {
      this.#screen.showVerification(`${subject} awaiting promotion`, { isCountdown: false })
    } else if (services.every(({ service }) => service.SkeinHold === undefined)) {
      this.#screen.showVerification(`${subject} converged`, { isCountdown: false })
    }
    this.#screen.finish()
    this.#printErrors([...services.flatMap(warningLines), ...unpromoted.flatMap(promotionLines)])
    return unpromoted.length > 0 ? EXIT_AWAITING_PROMOTION : 0
  }

  #fail(): number {
    this.#screen.finish()
    this.#reportFailures()
    const nowMs = this.#context.now()
    const others = this.#services.filter(({ failure, isConverged }) => !failure && !isConverged)
    this.#printErrors(others.map((other) => `Still in progress: ${progressLine(other, nowMs)}`))
    return 1
  }

  /** Prints the failures and returns whether there were any. */
  #reportFailures(): boolean {
    const lines = this.#services.flatMap(({ service, failure }) => {
      if (failure === undefined) return []
      const prefix = this.#isSingleService() ? '' : `${service.Spec.Name}: `
      return [prefix + failure.summary, ...(this.#failedTasks.get(service.ID) ?? [])]
    })
    this.#printErrors(lines)
    return lines.length > 0
  }

  #printErrors(lines: readonly string[]): void {
    for (const line of lines) this.#context.console.writeError(`${printableLine(line)}\n`)
  }

  #isSingleService(): boolean {
    return this.#options.stack === undefined && this.#options.ids.length === 1
  }

  #serviceNames(separator: string): string {
    const names = this.#services.map(({ service }) => service.Spec.Name).toSorted()
    return (names.length > 0 ? names : this.#options.ids).join(separator)
  }

  #tasksCommand(): string {
    const { stack } = this.#options
    return stack === undefined
      ? `skein service ps --no-trunc ${this.#serviceNames(' ')}`
      : `skein stack ps ${stack}`
  }
}

/** Says which nodes the unconverged services are waiting for, and where to learn more. */
function waitingHints(services: readonly ServiceProgress[]): string[] {
  const outstanding = services.flatMap(({ service: { Spec, SkeinOutstanding }, isConverged }) => {
    if (isConverged || SkeinOutstanding === undefined) return []
    return printableLine(`${Spec.Name}: ${SkeinOutstanding.Message}`)
  })
  return [...outstanding, ...explainHints(services)]
}

/** Points to `skein explain` for the first service that has a task which cannot be placed. */
function explainHints(services: readonly ServiceProgress[]): string[] {
  const name = services.find(({ slots }) => {
    return slots.some(({ Status }) => Status.State === 'pending' && Status.Err !== undefined)
  })?.service.Spec.Name
  if (name === undefined) return []
  return [`Use \`skein explain ${name}\` to see why a task is pending and what would help.`]
}

/** Returns warnings about a service that has settled but does not work as intended. */
function warningLines({ service, slots }: ServiceProgress): string[] {
  const { SkeinHold: hold, Spec: spec } = service
  const notices = hold === undefined ? slots.map(taskNotice) : [`${hold.Reason}; ${hold.Advice}`]
  const absences = [service.SkeinOutstanding?.Message ?? '', service.SkeinSites?.Message ?? '']
  return [...new Set(notices), ...absences].flatMap((text) =>
    text === '' ? [] : `WARNING: ${spec.Name}: ${text}`,
  )
}
