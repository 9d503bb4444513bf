/** Carries out the deployment of a stack on the leader, or continues that of an earlier leader. */
import { isDeepStrictEqual } from 'node:util'
import type { DesiredStack } from '../../api/stacks/deployment-json.ts'
import { invalidArgument } from '../../base/errors.ts'
import { filterQuery } from '../../client/swarm-api.ts'
import type { Path } from '../../compose/errors.ts'
import { Executor, type Journal } from '../../stack/executor.ts'
import { stackFilters } from '../../stack/objects.ts'
import { StackPlan } from '../../stack/plan.ts'
import { portsOf } from '../../stack/port-conflicts.ts'
import { markComplete } from '../../stack/rollback/bundle-record.ts'
import { currentStack } from '../../stack/rollback/saved-stack.ts'
import { NOTHING_DEPLOYED, validatePlan } from '../../stack/validation.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { isSuccess, type DeploymentResult } from '../../store/tables/deployments.ts'
import { converge } from './convergence.ts'
import { hasStarted, historyOf } from './history.ts'
import { withContent, type StoredRequest } from './request.ts'
import { readPoint, savePoint } from './rollback-point.ts'
import type { Run } from './run.ts'
import { failingSince } from '../../stack/replacements.ts'

export async function deployStack(
  run: Run,
  request: StoredRequest,
  stack: DesiredStack,
): Promise<void> {
  const ids = run.progress.ServiceIDs ?? (await runSteps(run, request, stack))
  // A detached deployment has applied its bundle once it has made every change.
  if (request.Detached) await run.write(() => markComplete(run.store, run.name, request.Bundle))
  const result = await converge(run, ids, request)
  const { specs } = await currentStack(run, { record: undefined, changes: [] })
  const saved = readPoint(run.store, run.id)?.specs
  const hasSamePorts = saved !== undefined && isDeepStrictEqual(ports(saved), ports(specs))
  // A deployment that has changed nothing must not take the place of the one to roll back.
  const isUnchanged = isDeepStrictEqual(saved, JSON.parse(JSON.stringify(specs)))
  await run.end(excused(result, request, hasSamePorts), () => [
    ...markComplete(run.store, run.name, request.Bundle),
    ...(isUnchanged ? [{ type: 'remove', table: 'deploymentData', id: run.id } as const] : []),
  ])
}

/** A channel rolls back after a failure, which cannot help with a port that was there before. */
function excused(
  result: DeploymentResult | undefined,
  { Unattended }: StoredRequest,
  hasSamePorts: boolean,
): DeploymentResult | undefined {
  const isExcused = result?.Kind === 'undelivered' && Unattended === true && hasSamePorts
  return isExcused ? { ...result, Kind: 'ready' } : result
}

function ports(specs: readonly ServiceSpec[]): string[] {
  return specs
    .flatMap(portsOf)
    .map((port) => JSON.stringify(port))
    .toSorted()
}

/** Resolves to the IDs of the stack's services. */
async function runSteps(run: Run, request: StoredRequest, stack: DesiredStack): Promise<string[]> {
  const { api, store, name } = run
  const Files = stack.Files.map((file) => withContent(store, file))
  const attempts = historyOf(store, name)
    .filter(({ number }) => number < run.record.number)
    .map(({ state, command, meta }) => ({
      State: state,
      Command: command,
      CreatedAt: meta.createdAt,
    }))
  const plan = await StackPlan.create(api, {
    name,
    desired: { ...stack, Files },
    services: await api.services(filterQuery(stackFilters(name))),
    ownedLabels: { ...run.ownedLabels },
    failingSince: failingSince(attempts.toReversed()),
    errorAt: (path, message) => invalidArgument(locationOf(stack, path) + message),
  })
  const earlier = historyOf(store, name).findLast((each) => hasStarted(each) && each.id !== run.id)
  const followsIncomplete = run.hasStarted || (earlier !== undefined && !isSuccess(earlier.state))
  const journal = journalOf(run, request)
  const executor = new Executor({ ...run.context, journal, followsIncomplete }, plan, request)
  // The client has validated the stack, but another deployment may have changed it since.
  const hasWaited = (earlier?.meta.version ?? 0) > run.record.meta.createdVersion
  // A deploy key's client is not trusted to have done so.
  if ((hasWaited || run.record.keyId !== undefined) && !run.hasStarted)
    await validatePlan(api.client, plan, () => ({ NeedsImage: false, awaitsBuild: false }))
  if (plan.problems.length > 0) {
    const lines = plan.problems.map(({ message }) => message)
    throw invalidArgument([...lines, ...(run.hasStarted ? [] : [NOTHING_DEPLOYED])].join('\n'))
  }
  if (!run.hasStarted) await run.start(executor.remaining, await savePoint(run, plan, request))
  return await executor.run()
}

function journalOf(run: Run, { salt, Stack: stack }: StoredRequest): Journal {
  return {
    salt,
    deployed: run.deployed,
    get isCancelled() {
      return run.isCancelled
    },
    async onDeployed(name, service, labels) {
      // An edit in the dashboard is an operator's change.
      if (stack?.EditedFrom === undefined) run.ownedLabels[name] = labels
      await run.onDeployed(name, service)
    },
  }
}

function locationOf({ Networks, Files, Stages }: DesiredStack, [section, key]: Path): string {
  const objects = { networks: Networks, services: Stages.flat() }[String(section)]
  const candidates = objects ?? Files.filter(({ Kind }) => Kind === section)
  return candidates.find(({ Key }) => Key === key)?.Location ?? ''
}
