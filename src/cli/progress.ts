/**
 * Waits until a service has converged and shows the progress: redrawn in place on a terminal, one
 * line per change elsewhere. Like docker's client it then checks for the update's monitor time (5
 * s) that the tasks stay up. Ctrl-C ends the watching, not the service.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { printableLine } from '../base/printable.ts'
import type { Arguments } from './parser/arguments.ts'
import { Canvas, barText } from './output/canvas.ts'
import type { CommandContext, Console } from './parser/command.ts'
import { ProgressTimeout, progressTimeoutMs, latestTaskError } from './progress-timeout.ts'
import { SwarmApi, filterQuery } from './client/swarm-api.ts'
import type { NodeJson, ServiceJson, TaskJson } from './client/swarm-api.ts'

/** How often the daemon is asked, in milliseconds. */
export const POLL_MS = 100

/** How long tasks must stay up when the service does not say, in milliseconds. */
const MONITOR_DEFAULT_MS = 5000

/** Most tasks that get a line of their own. */
const TASK_LINES_MAX = 20

/** How often one line is printed where none is drawn anew: what fails and starts again says so. */
const LINE_REPETITIONS_MAX = 3

/** States on the way to running, in order; the last one fills the bar. */
const STEPS = 'new allocated pending assigned accepted preparing ready starting running'.split(' ')

/** What is shown at one moment. */
interface Picture {
  readonly done: number
  readonly wanted: number
  readonly tasks: readonly string[]
  readonly rollingBack: boolean
}

/**
 * Resolves to 0 when the service is stable, or when the user stopped the watching; to 1 when it
 * has failed, or nothing got further for the time of `--timeout`.
 */
export async function waitForService(
  context: CommandContext,
  id: string,
  given: Arguments,
): Promise<number> {
  const signal = context.interruption()
  const screen = new Screen(context.console, given.flag('quiet'))
  const patience = new ProgressTimeout(context.now(), progressTimeoutMs(given))
  try {
    return await watch(context, { id, screen, signal, patience })
  } catch (error) {
    if (!signal.aborted) throw error
    screen.finish()
    context.console.writeError(
      `Operation continuing in background${screen.head === '' ? '' : ` (${screen.head})`}.\n` +
        `Use \`skein service ps ${id}\` to check progress.\n`,
    )
    return 0
  }
}

async function watch(
  context: CommandContext,
  at: {
    readonly id: string
    readonly screen: Screen
    readonly signal: AbortSignal
    readonly patience: ProgressTimeout
  },
): Promise<number> {
  const api = new SwarmApi(context.client)
  const { screen, signal, id, patience } = at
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
    const shown = picture(service, tasks, nodes)
    const converged = shown.done === shown.wanted && !isUpdating(service)
    stableSince = converged ? (stableSince ?? context.now()) : undefined
    screen.draw(shown)
    if (stableSince !== undefined) {
      const leftMs = monitorMs(service) - (context.now() - stableSince)
      if (leftMs <= 0) {
        screen.verify(`Service ${service.Spec.Name} converged`, { isCountdown: false })
        screen.finish()
        return 0
      }
      const seconds = Math.ceil(leftMs / 1000)
      const text = `Waiting ${seconds} seconds to verify that tasks are stable...`
      screen.verify(text, { isCountdown: true })
    } else if (
      patience.hasExpired(context.now(), { services: [service], tasks, done: shown.done })
    ) {
      screen.finish()
      const { Name: name } = service.Spec
      const trouble = latestTaskError(tasks)
      const missing = `${name}: ${shown.done} out of ${shown.wanted} tasks`
      const reason = trouble === '' ? missing : `${missing}: ${trouble}`
      context.console.writeError(patience.message([reason], `skein service ps --no-trunc ${name}`))
      return 1
    }
    await sleep(POLL_MS, undefined, { signal })
  }
}

/** Whether an update or its way back goes on. */
export function isUpdating(service: ServiceJson): boolean {
  const state = service.UpdateStatus?.State
  return state === 'updating' || state === 'rollback_started'
}

/** Why an update has stopped half-way, if it has. */
export function updateFailure(service: ServiceJson): string | undefined {
  const status = service.UpdateStatus
  const reason = printableLine(status?.Message ?? '')
  if (status?.State === 'paused') return `service update paused: ${reason}`
  if (status?.State === 'rollback_paused') return `service rollback paused: ${reason}`
  return undefined
}

/** The state that tasks are to reach. */
function goalOf({ Spec: { Mode: mode } }: ServiceJson): 'running' | 'complete' {
  return (mode?.ReplicatedJob ?? mode?.GlobalJob) ? 'complete' : 'running'
}

/** How long tasks must stay up; what a job has done stays done. */
export function monitorMs(service: ServiceJson): number {
  if (goalOf(service) === 'complete') return 0
  const ns = service.Spec.UpdateConfig?.Monitor
  return ns === undefined || ns === 0 ? MONITOR_DEFAULT_MS : ns / 1e6
}

/** How far a service is. */
export function picture(
  service: ServiceJson,
  tasks: readonly TaskJson[],
  nodes: readonly NodeJson[],
): Picture {
  const goal = goalOf(service)
  const up = new Set(nodes.filter((node) => node.Status.State !== 'down').map((node) => node.ID))
  const wantedTasks = tasks.filter(
    (task) => task.DesiredState === goal && (task.NodeID === undefined || up.has(task.NodeID)),
  )
  const { Replicated, ReplicatedJob: job } = service.Spec.Mode ?? {}
  const replicas =
    job === undefined ? Replicated?.Replicas : job.TotalCompletions || job.MaxConcurrent
  const wanted = replicas ?? globalCount(wantedTasks, nodes)
  const bySlot = new Map(wantedTasks.map((task) => [task.Slot ?? task.NodeID, task]))
  const running = [...bySlot.values()].filter((task) => task.Status.State === goal)
  const slots = Array.from({ length: wanted }, (_, index) => index + 1)
  return {
    done: running.length,
    wanted,
    tasks:
      replicas === undefined || wanted > TASK_LINES_MAX
        ? []
        : slots.map((slot) => `${slot}/${wanted}: ${taskText(bySlot.get(slot))}`),
    rollingBack: service.UpdateStatus?.State === 'rollback_started',
  }
}

/**
 * A global service wants a task on each node that may run it; before there are any, on each node.
 */
function globalCount(tasks: readonly TaskJson[], nodes: readonly NodeJson[]): number {
  if (tasks.length > 0) return tasks.length
  return nodes.filter(
    (node) => node.Status.State === 'ready' && node.Spec.Availability === 'active',
  ).length
}

function taskText(task: TaskJson | undefined): string {
  if (task === undefined) return ''
  if (task.Status.Err !== undefined && task.Status.State !== 'running') return task.Status.Err
  const step = STEPS.indexOf(task.Status.State) + 1
  if (step === 0) return task.Status.State
  return `${task.Status.State.padEnd(9)} ${barText(step / STEPS.length)}`
}

/** Draws pictures: in place on a terminal, elsewhere each changed line once. */
export class Screen {
  readonly #console: Console
  readonly #quiet: boolean
  readonly #canvas: Canvas
  /** Last text of each line, by its place. */
  #last: string[] = []
  #verifying = ''
  /** How often each line was printed. */
  readonly #said = new Map<string, number>()
  #lastSaid = ''

  constructor(console: Console, quiet: boolean) {
    this.#console = console
    this.#canvas = new Canvas(console)
    this.#quiet = quiet
  }

  /** The first line of what was shown last. */
  get head(): string {
    return this.#last[0] ?? ''
  }

  draw(shown: Picture): void {
    const what = shown.rollingBack ? 'rolling back update: ' : ''
    const head = `overall progress: ${what}${shown.done} out of ${shown.wanted} tasks`
    this.show([head, ...shown.tasks])
  }

  /**
   * The last line. Without a terminal a countdown is said once: its end, or a step back, comes
   * next.
   */
  verify(text: string, options: { readonly isCountdown: boolean }): void {
    const line = `verify: ${text}`
    if (this.#quiet || line === this.#verifying) return
    const isRepetition = options.isCountdown && this.#verifying !== ''
    this.#verifying = line
    if (this.#console.isTerminal) this.#redraw(this.#last)
    else if (!isRepetition) this.#say(line)
  }

  /** Leaves what is on the terminal where it is. */
  finish(): void {
    this.#canvas.release()
  }

  /** Replaces the picture before; the first line is its head. */
  show(lines: readonly string[]): void {
    const changed = lines.filter((line, index) => line !== this.#last[index])
    if (this.#quiet || changed.length === 0) return
    const restarts = lines[0] !== this.#last[0]
    if (restarts) this.#verifying = ''
    this.#last = [...lines]
    if (this.#console.isTerminal) this.#redraw(lines)
    else for (const line of changed) if (isTelling(line)) this.#say(line)
  }

  #say(line: string): void {
    const count = (this.#said.get(line) ?? 0) + 1
    this.#said.set(line, count)
    const isNews = line !== this.#lastSaid && count <= LINE_REPETITIONS_MAX
    this.#lastSaid = line
    if (isNews) this.#console.write(`${printableLine(line)}\n`)
  }

  #redraw(lines: readonly string[]): void {
    this.#canvas.draw(this.#verifying === '' ? lines : [...lines, this.#verifying])
  }
}

/** Without a terminal, bars are noise: only counts and problems are printed. */
function isTelling(line: string): boolean {
  return line.startsWith('overall') || !(line.endsWith(']') || line.endsWith(': '))
}
