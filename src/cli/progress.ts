/**
 * Waits for services to converge and shows their progress. As in the Docker CLI, running tasks must
 * then stay up for the update's monitor period (5 s by default). Waiting ends early if a service
 * can no longer converge. Ctrl-C stops waiting but leaves the services running.
 */
import { printableLine } from '../base/printable.ts'
import { SwarmApi } from '../client/swarm-api.ts'
import { fetchLines } from './fetch-text.ts'
import { progressBar } from './output/canvas.ts'
import { scheduleLine } from './output/schedule-text.ts'
import type { Arguments } from './parser/arguments.ts'
import type { CommandContext } from './parser/command.ts'
import { Screen } from './progress-screen.ts'
import { isRollingBack, progressLine } from '../stack/progress/progress-state.ts'
import type { ProgressOptions, ServiceProgress } from '../stack/progress/progress-state.ts'
import { SLOW_START_HINTS, keepsTryingText } from '../stack/progress/progress-timeout.ts'
import { watchServices, type Observation } from '../stack/progress/service-watch.ts'
import { convergenceResult, type DeploymentResult } from '../stack/result.ts'
import { progressTimeoutMs } from './progress-timeout.ts'
import { taskNotice, taskReason } from '../api/problems/task-history.ts'
import type { TaskJson } from '../api/services/task-json.ts'
import {
  EXIT_AWAITING_PROMOTION,
  canaryText,
  needsPromotion,
  promotionLines,
} from '../stack/progress/canary-progress.ts'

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
  /** Has the last word on the result, which is undefined while the wait continues. */
  judge?(own: DeploymentResult | undefined): Promise<DeploymentResult | undefined>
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
  /**
   * The description of each failed service's task, by service ID. It is fetched when the failure is
   * first seen, because the task may be deleted before a rollback ends.
   */
  readonly #failedTasks = new Map<string, readonly string[]>()
  #services: readonly ServiceProgress[] = []

  constructor(context: CommandContext, options: WaitOptions) {
    this.#context = context
    this.#options = options
    this.#api = new SwarmApi(context.client)
    this.#screen = new Screen(context.console, options.quiet)
  }

  /**
   * Resolves to 0 when the services are stable, and to 1 when one fails or there is no progress
   * within the timeout. An update that waits for a user's promotion has its own exit code.
   * After Ctrl-C, it resolves to 0 unless a service has already failed.
   */
  async run(): Promise<number> {
    const [context, options] = [this.#context, this.#options]
    const signal = context.interruption()
    try {
      for await (const observation of watchServices(context, options, signal)) {
        await this.#show(observation)
        const own = convergenceResult(observation, { ...options, nowMs: context.now() })
        const result = options.judge === undefined ? own : await options.judge(own)
        if (result !== undefined) return this.#report(result)
      }
    } catch (error) {
      this.#screen.finish()
      if (!signal.aborted) throw error
    }
    return this.#reportInterruption()
  }

  async #show(observation: Observation): Promise<void> {
    const { state, remainingMs, isSlowStart, services, tasks, nodes } = observation
    this.#services = services
    const nowMs = this.#context.now()
    // Scripts may read the progress lines, so only a terminal gets the hints while it waits.
    const hints = this.#context.console.isTerminal ? waitingHints(services) : []
    if (isSlowStart) hints.push(...SLOW_START_HINTS)
    this.#screen.show([...this.#options.lines(services, nowMs), ...hints])
    this.#screen.showFetches(fetchLines(tasks, nodes), nowMs)
    await this.#describeNewFailures()
    if (state !== 'verifying') return
    const seconds = Math.ceil(remainingMs / 1000)
    const text = `Waiting ${seconds} seconds to verify that tasks are stable...`
    this.#screen.showVerification(text, { isCountdown: true })
  }

  /** Prints a result, and returns its exit code. */
  #report({ Kind: kind, Reasons: reasons }: DeploymentResult): number {
    if (kind === 'ready' || kind === 'unpromoted') return this.#succeed(kind, reasons)
    this.#screen.finish()
    const hasFailures = this.#reportFailures()
    const incomplete = this.#services.filter(({ failure, isConverged }) => !failure && !isConverged)
    if (kind === 'failed' && hasFailures) {
      const nowMs = this.#context.now()
      this.#printErrors(incomplete.map((each) => `Still in progress: ${progressLine(each, nowMs)}`))
    } else this.#printErrors(reasons)
    if (kind === 'undelivered')
      this.#printErrors([
        `Stack ${this.#options.stack} is deployed, but does not work as its file says.`,
      ])
    if (kind === 'timed-out') {
      this.#printErrors([keepsTryingText(this.#tasksCommand()), ...waitingHints(incomplete)])
    }
    return 1
  }

  #reportInterruption(): number {
    this.#screen.finish()
    const hasFailed = this.#reportFailures()
    const { summary } = this.#screen
    this.#printErrors([
      `Operation continuing in background${summary === '' ? '' : ` (${summary})`}.`,
      `Use \`${this.#tasksCommand()}\` to check progress.`,
      ...waitingHints(this.#services),
    ])
    return hasFailed ? 1 : 0
  }

  async #describeNewFailures(): Promise<void> {
    for (const { service, failure } of this.#services) {
      if (failure === undefined || this.#failedTasks.has(service.ID)) continue
      const { describeFailedTask } = await import('../stack/progress/progress-failure.ts')
      this.#failedTasks.set(service.ID, await describeFailedTask(this.#api, service, failure))
    }
  }

  #succeed(kind: 'ready' | 'unpromoted', problems: readonly string[]): number {
    const services = this.#services
    const { stack } = this.#options
    const noun = services.length === 1 ? 'Service' : 'Services'
    const subject = stack === undefined ? `${noun} ${this.#serviceNames(', ')}` : `Stack ${stack}`
    const unpromoted = services.map(({ service }) => service).filter(needsPromotion)
    if (kind === 'unpromoted') {
      this.#screen.showVerification(`${subject} awaiting promotion`, { isCountdown: false })
    } else if (services.every(({ service }) => service.SkeinHold === undefined)) {
      this.#screen.showVerification(`${subject} converged`, { isCountdown: false })
    }
    this.#screen.finish()
    this.#printErrors([
      ...services.flatMap(warningLines),
      ...problems.map((problem) => `WARNING: ${problem}`),
      ...unpromoted.flatMap(promotionLines),
    ])
    return kind === 'unpromoted' ? EXIT_AWAITING_PROMOTION : 0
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
