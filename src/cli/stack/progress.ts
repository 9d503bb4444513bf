/**
 * Shows how the services of a stack converge, all at once, and checks that their tasks stay up.
 * When nothing gets further for some time, it says why and gives up; the services stay.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { CommandContext } from '../parser/command.ts'
import {
  POLL_MS,
  Screen,
  isUpdating,
  monitorMs,
  serviceProgress,
  updateFailure,
} from '../progress.ts'
import { ProgressTimeout, latestTaskError } from '../progress-timeout.ts'
import { SwarmApi, filterQuery } from '../client/swarm-api.ts'
import type { NodeJson, ServiceJson, TaskJson } from '../client/swarm-api.ts'

/** What is known of one service at one moment. */
interface State {
  readonly name: string
  readonly done: number
  readonly wanted: number
  readonly failure: string | undefined
  readonly isSettled: boolean
  /** What its tasks said last of their trouble; empty: nothing. */
  readonly trouble: string
}

/** Resolves to 0 when all are stable, or when the user stopped the watching; else to 1. */
export async function waitForServices(
  context: CommandContext,
  stack: string,
  ids: readonly string[],
  options: { readonly quiet: boolean; readonly patienceMs: number },
): Promise<number> {
  const patience = new ProgressTimeout(context.now(), options.patienceMs)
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
    const states = services.map((service) => stateOf(service, tasks, nodes))
    screen.show(linesOf(states))
    stableSinceMs = states.every((one) => one.isSettled)
      ? (stableSinceMs ?? context.now())
      : undefined
    if (stableSinceMs !== undefined) {
      const leftMs = Math.max(0, ...services.map(monitorMs)) - (context.now() - stableSinceMs)
      if (leftMs <= 0) return finish(context, screen, states, stack)
      const text = `Waiting ${Math.ceil(leftMs / 1000)} seconds to verify that tasks are stable...`
      screen.verify(text, { isCountdown: true })
    } else if (patience.hasExpired(context.now(), { services, tasks, done: doneOf(states) })) {
      screen.finish()
      context.console.writeError(patience.message(missingLines(states), `skein stack ps ${stack}`))
      return 1
    }
    await sleep(POLL_MS, undefined, { signal }).catch(() => undefined)
  }
  screen.finish()
  context.console.writeError(
    'Operation continuing in background.\n' +
      `Use \`skein stack ps ${stack}\` to check progress.\n`,
  )
  return 0
}

function finish(
  { console }: CommandContext,
  screen: Screen,
  states: readonly State[],
  stack: string,
): number {
  const failures = states.filter((one) => one.failure !== undefined)
  if (failures.length === 0) screen.verify(`Stack ${stack} converged`, { isCountdown: false })
  screen.finish()
  for (const { name, failure } of failures) console.writeError(`${name}: ${failure ?? ''}\n`)
  return failures.length === 0 ? 0 : 1
}

function stateOf(
  service: ServiceJson,
  tasks: readonly TaskJson[],
  nodes: readonly NodeJson[],
): State {
  const own = tasks.filter((task) => task.ServiceID === service.ID)
  const { done, desired } = serviceProgress(service, own, nodes)
  const failure = updateFailure(service)
  const isSettled = failure !== undefined || (done === desired && !isUpdating(service))
  return {
    name: service.Spec.Name,
    done,
    wanted: desired,
    failure,
    isSettled,
    trouble: latestTaskError(own),
  }
}

function missingLines(states: readonly State[]): string[] {
  const stuck = states.filter((one) => !one.isSettled || one.failure !== undefined)
  return stuck.map(({ name, done, wanted, failure, trouble }) => {
    const reason = failure ?? trouble
    return `${name}: ${done} out of ${wanted} tasks${reason === '' ? '' : `: ${reason}`}`
  })
}

function linesOf(states: readonly State[]): string[] {
  const wantedOfAll = states.reduce((sum, { wanted }) => sum + wanted, 0)
  const lines = states
    .toSorted((a, b) => (a.name < b.name ? -1 : 1))
    .map(({ name, done, wanted }) => `${name}: ${done} out of ${wanted} tasks`)
  return [`overall progress: ${doneOf(states)} out of ${wantedOfAll} tasks`, ...lines]
}

function doneOf(states: readonly State[]): number {
  return states.reduce((sum, { done }) => sum + done, 0)
}
