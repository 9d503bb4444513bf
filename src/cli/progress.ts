/**
 * Waits for a service to converge and shows its progress. On a terminal the output is redrawn in
 * place; otherwise each change is printed as a new line. As in the Docker CLI, the tasks must then
 * stay up for the update's monitor period (5 s by default). Ctrl-C stops waiting but leaves the
 * service running.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { printableLine } from '../base/printable.ts'
import type { Arguments } from './parser/arguments.ts'
import { fetchLines } from './fetch-text.ts'
import { Canvas, progressBar } from './output/canvas.ts'
import type { CommandContext, Console } from './parser/command.ts'
import { ProgressTimeout, progressTimeoutMs, latestTaskError } from './progress-timeout.ts'
import { SwarmApi, filterQuery } from './client/swarm-api.ts'
import type { NodeJson, ServiceJson, TaskJson } from './client/swarm-api.ts'

/** Interval between polls of the daemon. */
export const POLL_INTERVAL_MS = 100

/** How long tasks must stay up if the service does not set a monitor period. */
const MONITOR_DEFAULT_MS = 5000

/** Maximum number of tasks that are shown on separate lines. */
const TASK_LINES_MAX = 20

/**
 * Maximum number of times the same line is printed without a terminal. A task in a restart loop
 * would otherwise repeat it forever.
 */
const LINE_REPETITIONS_MAX = 3

/** Without a terminal, image fetches are reported at this interval, and shorter ones not at all. */
const FETCH_REPORT_INTERVAL_MS = 5000

/** The states that a task passes through, in order. The progress bar is full at the last one. */
const PROGRESS_STATES =
  'new allocated pending assigned accepted preparing ready starting running'.split(' ')

/** A snapshot of a service's progress. */
interface ServiceProgress {
  readonly done: number
  readonly desired: number
  readonly tasks: readonly string[]
  readonly rollingBack: boolean
}

/**
 * Resolves to 0 when the service is stable or the user presses Ctrl-C, and to 1 when the update
 * fails or there is no progress within `--timeout`.
 */
export async function waitForService(
  context: CommandContext,
  id: string,
  args: Arguments,
): Promise<number> {
  const signal = context.interruption()
  const screen = new Screen(context.console, args.flag('quiet'))
  const timeout = new ProgressTimeout(context.now(), progressTimeoutMs(args))
  try {
    return await pollUntilStable(context, { id, screen, signal, timeout })
  } catch (error) {
    if (!signal.aborted) throw error
    screen.finish()
    context.console.writeError(
      `Operation continuing in background${screen.summary === '' ? '' : ` (${screen.summary})`}.\n` +
        `Use \`skein service ps ${id}\` to check progress.\n`,
    )
    return 0
  }
}

async function pollUntilStable(
  context: CommandContext,
  options: {
    readonly id: string
    readonly screen: Screen
    readonly signal: AbortSignal
    readonly timeout: ProgressTimeout
  },
): Promise<number> {
  const api = new SwarmApi(context.client)
  const { screen, signal, id, timeout } = options
  let stableSince: number | undefined
  for (;;) {
    signal.throwIfAborted()
    const [service, tasks, nodes] = await Promise.all([
      api.service(id, { insertDefaults: 'true' }),
      api.tasks(filterQuery({ service: [id], '_up-to-date': ['true'] })),
      api.nodes(),
    ])
    const failure = updateFailure(service)
    if (failure !== undefined) {
      screen.finish()
      context.console.writeError(`${failure}\n`)
      return 1
    }
    const progress = serviceProgress(service, tasks, nodes)
    const converged = progress.done === progress.desired && !isUpdating(service)
    stableSince = converged ? (stableSince ?? context.now()) : undefined
    screen.draw(progress)
    screen.showFetches(fetchLines(tasks, nodes), context.now())
    if (stableSince !== undefined) {
      const remainingMs = monitorMs(service) - (context.now() - stableSince)
      if (remainingMs <= 0) {
        screen.showVerification(`Service ${service.Spec.Name} converged`, { isCountdown: false })
        screen.finish()
        return 0
      }
      const seconds = Math.ceil(remainingMs / 1000)
      const text = `Waiting ${seconds} seconds to verify that tasks are stable...`
      screen.showVerification(text, { isCountdown: true })
    } else if (
      timeout.hasExpired(context.now(), { services: [service], tasks, done: progress.done })
    ) {
      screen.finish()
      const { Name: name } = service.Spec
      const taskError = latestTaskError(tasks)
      const taskCounts = `${name}: ${progress.done} out of ${progress.desired} tasks`
      const reason = taskError === '' ? taskCounts : `${taskCounts}: ${taskError}`
      context.console.writeError(timeout.message([reason], `skein service ps --no-trunc ${name}`))
      return 1
    }
    await sleep(POLL_INTERVAL_MS, undefined, { signal })
  }
}

/** Returns whether an update or rollback is in progress. */
export function isUpdating(service: ServiceJson): boolean {
  const state = service.UpdateStatus?.State
  return state === 'updating' || state === 'rollback_started'
}

/** Returns the reason why an update or rollback was paused, or undefined if it was not. */
export function updateFailure(service: ServiceJson): string | undefined {
  const status = service.UpdateStatus
  const reason = printableLine(status?.Message ?? '')
  if (status?.State === 'paused') return `service update paused: ${reason}`
  if (status?.State === 'rollback_paused') return `service rollback paused: ${reason}`
  return undefined
}

/** Returns the state that the service's tasks should reach. */
function targetState({ Spec: { Mode: mode } }: ServiceJson): 'running' | 'complete' {
  return (mode?.ReplicatedJob ?? mode?.GlobalJob) ? 'complete' : 'running'
}

/**
 * Returns how long tasks must stay up. Jobs need no monitoring, because completed tasks stay
 * completed.
 */
export function monitorMs(service: ServiceJson): number {
  if (targetState(service) === 'complete') return 0
  const ns = service.Spec.UpdateConfig?.Monitor
  return ns === undefined || ns === 0 ? MONITOR_DEFAULT_MS : ns / 1e6
}

/** Computes a service's progress towards its desired state. */
export function serviceProgress(
  service: ServiceJson,
  tasks: readonly TaskJson[],
  nodes: readonly NodeJson[],
): ServiceProgress {
  const goal = targetState(service)
  const liveNodeIds = new Set(
    nodes.filter((node) => node.Status.State !== 'down').map((node) => node.ID),
  )
  const desiredTasks = tasks.filter(
    (task) =>
      task.DesiredState === goal && (task.NodeID === undefined || liveNodeIds.has(task.NodeID)),
  )
  const { Replicated, ReplicatedJob: job } = service.Spec.Mode ?? {}
  const replicas =
    job === undefined ? Replicated?.Replicas : job.TotalCompletions || job.MaxConcurrent
  const desired = replicas ?? globalTaskCount(desiredTasks, nodes)
  const bySlot = new Map(desiredTasks.map((task) => [task.Slot ?? task.NodeID, task]))
  const running = [...bySlot.values()].filter((task) => task.Status.State === goal)
  const slots = Array.from({ length: desired }, (_, index) => index + 1)
  return {
    done: running.length,
    desired,
    tasks:
      replicas === undefined || desired > TASK_LINES_MAX
        ? []
        : slots.map((slot) => `${slot}/${desired}: ${taskText(bySlot.get(slot))}`),
    rollingBack: service.UpdateStatus?.State === 'rollback_started',
  }
}

/**
 * Returns the number of tasks that a global service needs: one per eligible node. Until tasks have
 * been created, every active node is assumed to be eligible.
 */
function globalTaskCount(tasks: readonly TaskJson[], nodes: readonly NodeJson[]): number {
  if (tasks.length > 0) return tasks.length
  return nodes.filter(
    (node) => node.Status.State === 'ready' && node.Spec.Availability === 'active',
  ).length
}

function taskText(task: TaskJson | undefined): string {
  if (task === undefined) return ''
  if (task.Status.Err !== undefined && task.Status.State !== 'running') return task.Status.Err
  const step = PROGRESS_STATES.indexOf(task.Status.State) + 1
  if (step === 0) return task.Status.State
  return `${task.Status.State.padEnd(9)} ${progressBar(step / PROGRESS_STATES.length)}`
}

/**
 * Displays progress. On a terminal it redraws in place; otherwise it prints each line when it
 * changes.
 */
export class Screen {
  readonly #console: Console
  readonly #quiet: boolean
  readonly #canvas: Canvas
  /** The most recently displayed lines. */
  #lastLines: string[] = []
  #verifyLine = ''
  #fetchLines: readonly string[] = []
  /** When the fetches were first seen or last printed. Undefined while there are none. */
  #fetchesShownMs: number | undefined
  /** Number of times each line has been printed. */
  readonly #printCounts = new Map<string, number>()
  #lastPrinted = ''

  constructor(console: Console, quiet: boolean) {
    this.#console = console
    this.#canvas = new Canvas(console)
    this.#quiet = quiet
  }

  /** The summary line, which is the first line of the most recent output. */
  get summary(): string {
    return this.#lastLines[0] ?? ''
  }

  draw(progress: ServiceProgress): void {
    const prefix = progress.rollingBack ? 'rolling back update: ' : ''
    const summary = `overall progress: ${prefix}${progress.done} out of ${progress.desired} tasks`
    this.show([summary, ...progress.tasks])
  }

  /**
   * Shows the final "verify" line. Without a terminal, a countdown is printed only once; the next
   * line reports that the service has converged or that a task has stopped.
   */
  showVerification(text: string, options: { readonly isCountdown: boolean }): void {
    const line = `verify: ${text}`
    if (this.#quiet || line === this.#verifyLine) return
    const isRepeat = options.isCountdown && this.#verifyLine !== ''
    this.#verifyLine = line
    if (this.#console.isTerminal) this.#redraw(this.#lastLines)
    else if (!isRepeat) this.#print(line)
  }

  /** Shows the progress of image fetches below the other lines. */
  showFetches(lines: readonly string[], nowMs: number): void {
    if (this.#quiet) return
    const hasChanged = lines.join('\n') !== this.#fetchLines.join('\n')
    this.#fetchLines = lines
    if (this.#console.isTerminal) {
      if (hasChanged) this.#redraw(this.#lastLines)
      return
    }
    this.#fetchesShownMs = lines.length === 0 ? undefined : (this.#fetchesShownMs ?? nowMs)
    if (nowMs - (this.#fetchesShownMs ?? nowMs) < FETCH_REPORT_INTERVAL_MS) return
    this.#fetchesShownMs = nowMs
    for (const line of lines) this.#print(line)
  }

  /** Stops redrawing and leaves the current output on the terminal. */
  finish(): void {
    this.#canvas.release()
  }

  /** Replaces the previous output. The first line is the summary. */
  show(lines: readonly string[]): void {
    const changed = lines.filter((line, index) => line !== this.#lastLines[index])
    if (this.#quiet || changed.length === 0) return
    const isNewSummary = lines[0] !== this.#lastLines[0]
    if (isNewSummary) this.#verifyLine = ''
    this.#lastLines = [...lines]
    if (this.#console.isTerminal) this.#redraw(lines)
    else for (const line of changed) if (isInformative(line)) this.#print(line)
  }

  #print(line: string): void {
    const count = (this.#printCounts.get(line) ?? 0) + 1
    this.#printCounts.set(line, count)
    const shouldPrint = line !== this.#lastPrinted && count <= LINE_REPETITIONS_MAX
    this.#lastPrinted = line
    if (shouldPrint) this.#console.write(`${printableLine(line)}\n`)
  }

  #redraw(lines: readonly string[]): void {
    const verification = this.#verifyLine === '' ? [] : [this.#verifyLine]
    this.#canvas.draw([...lines, ...this.#fetchLines, ...verification])
  }
}

/**
 * Returns whether a line is worth printing without a terminal. Counts and errors are, but progress
 * bars would only be noise.
 */
function isInformative(line: string): boolean {
  return line.startsWith('overall') || !(line.endsWith(']') || line.endsWith(': '))
}
