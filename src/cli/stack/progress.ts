/**
 * Shows the combined progress of a stack's services, then verifies that their tasks stay up. If
 * there is no progress for a while, the command reports the reason and stops waiting; the services
 * are left in place.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { CommandContext } from '../parser/command.ts'
import { fetchLines } from '../fetch-text.ts'
import {
  POLL_INTERVAL_MS,
  Screen,
  isUpdating,
  monitorMs,
  serviceProgress,
  updateFailure,
} from '../progress.ts'
import { ProgressTimeout, latestTaskError } from '../progress-timeout.ts'
import { SwarmApi, filterQuery } from '../client/swarm-api.ts'
import type { NodeJson, ServiceJson, TaskJson } from '../client/swarm-api.ts'

/** A snapshot of one service's progress. */
interface ServiceState {
  readonly name: string
  readonly done: number
  readonly desired: number
  readonly failure: string | undefined
  readonly isSettled: boolean
  /** The most recent task error, or an empty string. */
  readonly taskError: string
}

/** Resolves to 0 when all services are stable or the user presses Ctrl-C, and to 1 otherwise. */
export async function waitForServices(
  context: CommandContext,
  stack: string,
  ids: readonly string[],
  options: { readonly quiet: boolean; readonly timeoutMs: number },
): Promise<number> {
  const timeout = new ProgressTimeout(context.now(), options.timeoutMs)
  const signal = context.interruption()
  const screen = new Screen(context.console, options.quiet)
  const api = new SwarmApi(context.client)
  let stableSinceMs: number | undefined
  while (!signal.aborted) {
    const [services, tasks, nodes] = await Promise.all([
      api.services(filterQuery({ id: ids })),
      api.tasks(filterQuery({ service: ids, '_up-to-date': ['true'] })),
      api.nodes(),
    ])
    const states = services.map((service) => serviceState(service, tasks, nodes))
    screen.show(progressLines(states))
    screen.showFetches(fetchLines(tasks, nodes), context.now())
    stableSinceMs = states.every((state) => state.isSettled)
      ? (stableSinceMs ?? context.now())
      : undefined
    if (stableSinceMs !== undefined) {
      const remainingMs = Math.max(0, ...services.map(monitorMs)) - (context.now() - stableSinceMs)
      if (remainingMs <= 0) return reportResult(context, screen, states, stack)
      const seconds = Math.ceil(remainingMs / 1000)
      const text = `Waiting ${seconds} seconds to verify that tasks are stable...`
      screen.showVerification(text, { isCountdown: true })
    } else if (timeout.hasExpired(context.now(), { services, tasks, done: totalDone(states) })) {
      screen.finish()
      context.console.writeError(
        timeout.message(unconvergedLines(states), `skein stack ps ${stack}`),
      )
      return 1
    }
    await sleep(POLL_INTERVAL_MS, undefined, { signal }).catch(() => undefined)
  }
  screen.finish()
  context.console.writeError(
    'Operation continuing in background.\n' +
      `Use \`skein stack ps ${stack}\` to check progress.\n`,
  )
  return 0
}

function reportResult(
  { console }: CommandContext,
  screen: Screen,
  states: readonly ServiceState[],
  stack: string,
): number {
  const failures = states.filter((state) => state.failure !== undefined)
  if (failures.length === 0)
    screen.showVerification(`Stack ${stack} converged`, { isCountdown: false })
  screen.finish()
  for (const { name, failure } of failures) console.writeError(`${name}: ${failure ?? ''}\n`)
  return failures.length === 0 ? 0 : 1
}

function serviceState(
  service: ServiceJson,
  tasks: readonly TaskJson[],
  nodes: readonly NodeJson[],
): ServiceState {
  const serviceTasks = tasks.filter((task) => task.ServiceID === service.ID)
  const { done, desired } = serviceProgress(service, serviceTasks, nodes)
  const failure = updateFailure(service)
  const isSettled = failure !== undefined || (done === desired && !isUpdating(service))
  return {
    name: service.Spec.Name,
    done,
    desired,
    failure,
    isSettled,
    taskError: latestTaskError(serviceTasks),
  }
}

function unconvergedLines(states: readonly ServiceState[]): string[] {
  const stuck = states.filter((state) => !state.isSettled || state.failure !== undefined)
  return stuck.map(({ name, done, desired, failure, taskError }) => {
    const reason = failure ?? taskError
    return `${name}: ${done} out of ${desired} tasks${reason === '' ? '' : `: ${reason}`}`
  })
}

function progressLines(states: readonly ServiceState[]): string[] {
  const totalDesired = states.reduce((sum, { desired }) => sum + desired, 0)
  const lines = states
    .toSorted((a, b) => (a.name < b.name ? -1 : 1))
    .map(({ name, done, desired }) => `${name}: ${done} out of ${desired} tasks`)
  return [`overall progress: ${totalDone(states)} out of ${totalDesired} tasks`, ...lines]
}

function totalDone(states: readonly ServiceState[]): number {
  return states.reduce((sum, { done }) => sum + done, 0)
}
