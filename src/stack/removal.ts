/** Removes a stack and all of its objects from the swarm. */
import { setTimeout as sleep } from 'node:timers/promises'
import { ApiError } from '../client/connection.ts'
import { SwarmApi, filterQuery } from '../client/swarm-api.ts'
import type { DeployContext } from './deploy-context.ts'
import { SECRET_AND_CONFIG_KINDS, fetchStackObjects, stackFilters } from './objects.ts'
import { RecordedDeployment, fetchHistory, hasEnded } from './recorded-deployment.ts'

/**
 * How long to wait for tasks to stop. The wait needs a limit because a node that is down never
 * reports task status.
 */
const STOP_TIMEOUT_MS = 120_000

/** Interval between polls of the daemon. */
const POLL_INTERVAL_MS = 250

/** States in which a task no longer has a container. */
const TERMINAL_STATES: ReadonlySet<string> = new Set([
  'complete',
  'failed',
  'orphaned',
  'rejected',
  'remove',
  'shutdown',
])

/** An object to remove. */
interface Removal {
  readonly kind: string
  readonly path: string
  readonly name: string
}

/** Resolves to whether the whole stack was removed. */
export async function removeStack(
  context: DeployContext,
  stack: string,
  options: { readonly detach: boolean },
): Promise<boolean> {
  const api = new SwarmApi(context.client)
  await cancelDeployments(context, stack)
  const found = await fetchStackObjects(api, stack)
  const services = found.services.map(({ ID, Spec }) => {
    return { kind: 'service', path: `/services/${ID}`, name: Spec.Name }
  })
  const secretsAndConfigs = SECRET_AND_CONFIG_KINDS.map((kind) =>
    found[kind].map(({ ID, Spec }) => {
      return { kind: kind.slice(0, -1), path: `/${kind}/${ID}`, name: Spec.Name }
    }),
  )
  const networks = found.networks.map(({ Id, Name }) => {
    return { kind: 'network', path: `/networks/${Id}`, name: Name }
  })
  if (services.length + secretsAndConfigs.flat().length + networks.length === 0) {
    context.warn(`Nothing found in stack: ${stack}`)
    return true
  }
  // Remove the services first, because they use the other objects.
  let failures = await removeAll(context, services)
  // The tasks of a service that could not be removed will not stop.
  const mustWait = !options.detach && failures === 0
  for (const removals of secretsAndConfigs) failures += await removeAll(context, removals)
  if (mustWait) await waitForTasks(context, api, stack)
  failures += await removeAll(context, networks)
  return failures === 0
}

/** A deployment that continued would create the stack again. The newest is cancelled first. */
async function cancelDeployments(context: DeployContext, stack: string): Promise<void> {
  const { Deployments: deployments } = await fetchHistory(context.client, stack)
  for (const json of deployments.filter((each) => !hasEnded(each))) {
    context.print(`Cancelling deployment ${json.Number} of ${stack}`)
    await new RecordedDeployment({ ...context, print() {}, warn() {} }, json).cancel()
  }
}

/** Resolves to the number of objects that could not be removed. */
async function removeAll(context: DeployContext, removals: readonly Removal[]): Promise<number> {
  let failures = 0
  for (const { kind, path, name } of removals.toSorted((a, b) => (a.name < b.name ? -1 : 1))) {
    context.print(`Removing ${kind} ${name}`)
    try {
      await context.client.call('DELETE', path)
    } catch (error) {
      if (!(error instanceof ApiError)) throw error
      // The object has already been removed.
      if (error.status === 404) continue
      context.warn(`Failed to remove ${kind} ${name}: ${error.message}`)
      failures++
    }
  }
  return failures
}

/**
 * Waits for the stack's tasks to stop, because a network stays in use until its containers have
 * exited.
 */
async function waitForTasks(context: DeployContext, api: SwarmApi, stack: string): Promise<void> {
  const signal = context.interruption()
  const deadlineMs = context.now() + STOP_TIMEOUT_MS
  for (let isAnnounced = false; !signal.aborted; isAnnounced = true) {
    const tasks = await api.tasks(filterQuery(stackFilters(stack)))
    const stopping = tasks.filter((task) => !TERMINAL_STATES.has(task.Status.State))
    if (stopping.length === 0) return
    if (!isAnnounced) context.print(`Waiting for ${stopping.length} tasks to stop`)
    if (context.now() >= deadlineMs) {
      context.warn(
        `${stopping.length} tasks have not stopped after ${STOP_TIMEOUT_MS / 1000} s, ` +
          'possibly because their nodes are down; removing the rest of the stack.',
      )
      return
    }
    await sleep(POLL_INTERVAL_MS, undefined, { signal }).catch(() => undefined)
  }
}
