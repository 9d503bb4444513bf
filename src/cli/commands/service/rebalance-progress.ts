/**
 * Follows requested rebalances until the leader has answered them, and reports what moved. Ctrl-C
 * stops waiting but leaves the requests in place.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { printableLine } from '../../../base/printable.ts'
import { SwarmApi, filterQuery } from '../../../client/swarm-api.ts'
import { fetchLines } from '../../fetch-text.ts'
import { CommandError, type CommandContext } from '../../parser/command.ts'
import { describeFailedTask } from '../../../stack/progress/progress-failure.ts'
import { Screen } from '../../progress-screen.ts'
import {
  ProgressTimeout,
  keepsTryingText,
  timeoutText,
} from '../../../stack/progress/progress-timeout.ts'
import type { NodeJson } from '../../../api/nodes/node-json.ts'
import type { ServiceJson } from '../../../api/services/service-json.ts'
import type { RebalanceJson, RebalanceEntryJson } from '../../../api/services/rebalance-json.ts'
import type { TaskJson } from '../../../api/services/task-json.ts'

const POLL_INTERVAL_MS = 200

/** Maximum number of finished entries that are shown while the rebalance continues. */
const FINISHED_LINES_MAX = 10

interface WaitOptions {
  readonly quiet: boolean
  readonly timeoutMs: number
}

/** A snapshot of one service's rebalance. */
interface Progress {
  readonly service: ServiceJson
  readonly rebalance: RebalanceJson
  readonly tasks: readonly TaskJson[]
  readonly nodes: readonly NodeJson[]
}

/** One wait for the services of a command, which are reported in turn. */
export class RebalanceWait {
  readonly #context: CommandContext
  readonly #options: WaitOptions
  readonly #api: SwarmApi

  constructor(context: CommandContext, options: WaitOptions) {
    this.#context = context
    this.#options = options
    this.#api = new SwarmApi(context.client)
  }

  /** Resolves to 1 if a replacement failed or a request was cancelled or timed out, else to 0. */
  async run(ids: readonly string[]): Promise<number> {
    const signal = this.#context.interruption()
    let exitCode = 0
    try {
      for (const id of ids) exitCode = Math.max(exitCode, await this.#follow(id, signal))
    } catch (error) {
      if (!signal.aborted) throw error
      this.#printErrors([
        'Rebalancing continues in the background.',
        `Use \`skein service rebalance --cancel ${ids.join(' ')}\` to stop it.`,
      ])
    }
    return exitCode
  }

  async #follow(id: string, signal: AbortSignal): Promise<number> {
    const { console } = this.#context
    const screen = new Screen(console, this.#options.quiet)
    const timeout = new ProgressTimeout(this.#context.now(), this.#options.timeoutMs)
    try {
      for (; ; await sleep(POLL_INTERVAL_MS, undefined, { signal })) {
        const progress = await this.#fetch(id)
        const { service, rebalance, tasks, nodes } = progress
        const nowMs = this.#context.now()
        const isOver = rebalance.RequestedAt === undefined && rebalance.State !== 'running'
        if (rebalance.State === 'running' || rebalance.Moves.length > 0) {
          screen.show(progressLines(progress, isOver || !console.isTerminal))
          screen.showFetches(fetchLines(tasks, nodes), nowMs)
        }
        if (isOver) return await this.#report(progress)
        const done = rebalance.Moved + rebalance.Failed
        if (!timeout.hasExpired(nowMs, { services: [service], tasks, done })) continue
        const { Name: name } = service.Spec
        this.#printErrors([
          timeoutText(timeout.limitMs),
          `${name}: ${rebalance.Message}`,
          keepsTryingText(`skein service ps ${name}`),
          `Use \`skein service rebalance --cancel ${name}\` to stop it.`,
        ])
        return 1
      }
    } finally {
      screen.finish()
    }
  }

  /** @throws ApiError, or CommandError if the request has disappeared without a result */
  async #fetch(id: string): Promise<Progress> {
    const service = await this.#api.service(id)
    const { SkeinRebalance: rebalance, Spec } = service
    if (rebalance === undefined) {
      const cause = 'the request was cancelled, or the service has been updated since'
      throw new CommandError(`the rebalance of ${Spec.Name} has no result: ${cause}`)
    }
    if (rebalance.Moves.length === 0) return { service, rebalance, tasks: [], nodes: [] }
    const [tasks, nodes] = await Promise.all([
      this.#api.tasks(filterQuery({ service: [id] })),
      this.#api.nodes(),
    ])
    return { service, rebalance, tasks, nodes }
  }

  async #report({ service, rebalance }: Progress): Promise<number> {
    const { State: state, Message: message, Moved: moved, Failed: failed } = rebalance
    const { Name: name } = service.Spec
    const counts = `${replicaCount(moved)} moved${failed === 0 ? '' : `, ${failed} failed`}`
    if (state === 'completed' && failed === 0) {
      const text = moved === 0 ? `is already ${message}` : `is ${message}: ${counts}`
      if (!this.#options.quiet)
        this.#context.console.write(`${printableLine(`Service ${name} ${text}`)}\n`)
      return 0
    }
    const summary = `Service ${name} was not fully rebalanced (${counts}): ${message}`
    const taskId = rebalance.Moves.findLast(({ State }) => State === 'failed')?.TaskID
    const failure = { summary, taskId, isSettled: true }
    const cause = taskId === undefined ? [] : await describeFailedTask(this.#api, service, failure)
    const advice = `Fix the cause, then run \`skein service rebalance ${name}\` again.`
    this.#printErrors([summary, ...cause, ...(state === 'paused' ? [advice] : [])])
    return 1
  }

  #printErrors(lines: readonly string[]): void {
    for (const line of lines) this.#context.console.writeError(`${printableLine(line)}\n`)
  }
}

function progressLines(progress: Progress, showsAll: boolean): string[] {
  const { Moves: entries, Moved: moved, Message: message } = progress.rebalance
  const finished = entries.filter(({ State }) => State === 'moved' || State === 'failed')
  const hidden = new Set(showsAll ? [] : finished.slice(0, -FINISHED_LINES_MAX))
  const reason = message.startsWith('waiting') ? `; ${message}` : ''
  return [
    `overall progress: ${replicaCount(moved)} moved${reason}`,
    ...entries.filter((entry) => !hidden.has(entry)).map((entry) => entryLine(progress, entry)),
  ]
}

function entryLine({ service, tasks, nodes }: Progress, entry: RebalanceEntryJson): string {
  const [from, to] = [entry.FromNodeID, entry.ToNodeID].map((nodeId) => {
    return nodes.find(({ ID }) => ID === nodeId)?.Description.Hostname ?? nodeId
  })
  const taskState = tasks.find(({ ID }) => ID === entry.TaskID)?.Status.State ?? 'pending'
  const moving = taskState === 'running' ? 'verifying' : taskState
  const state = entry.State === 'moving' ? moving : entry.State
  return `${service.Spec.Name}.${entry.Slot}: ${from} -> ${to}: ${state}`
}

function replicaCount(count: number): string {
  return count === 1 ? '1 replica' : `${count} replicas`
}
