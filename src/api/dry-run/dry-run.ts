/**
 * `POST /skein/dry-run` predicts the effect of a series of requests. It looks up image digests as
 * the real requests would, because a tag that has moved replaces every task.
 */
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { PREDICTION_LIMIT_MS, Prediction } from '../../control/prediction/prediction.ts'
import { foreseenRefusal } from '../../policy/admission/foreseen-refusal.ts'
import { requireManager } from '../access/manager.ts'
import { json, type JsonReply } from '../../http/reply.ts'
import type { ApiRequest } from '../../http/request.ts'
import { toHttpError } from '../../http/status.ts'
import type { ApiComponents } from '../components.ts'
import { predictionJson, type PredictionJson } from './prediction-json.ts'
import { ScratchSwarm } from './scratch-swarm.ts'
import { StepRunner, loadStepRoutes, readSteps, type DryRunProblem } from './steps.ts'
import { devicePaths, devicesText } from '../../store/tables/node-devices.ts'
import type { StoreView } from '../../store/view.ts'

/** A rejected step is not an HTTP error, so a 404 always means that the daemon lacks this route. */
export type DryRunJson = PredictionJson | { readonly Problem: DryRunProblem }

const NO_FAILURE_COUNTS =
  'The leader did not answer, so this prediction may be out of date and does not take recent ' +
  'task failures into account.'

const INCOMPLETE =
  `The simulation was stopped after ${PREDICTION_LIMIT_MS / 1000} seconds. ` +
  'More tasks may change than are listed.'

/** @throws NOT_MANAGER, NO_LEADER, INVALID_ARGUMENT */
export async function dryRun(
  components: ApiComponents,
  request: ApiRequest,
): Promise<JsonReply<DryRunJson>> {
  const steps = await readSteps(request)
  const routes = await loadStepRoutes(components)
  const { store, leaderFailures } = requireManager(components)
  // The real request would fail, and this replica may be out of date.
  if (components.swarm.leaderId() === undefined) throw new SwarmError('NO_LEADER', 'no leader')
  const { signal } = request
  const failures = leaderFailures === undefined ? [] : await leaderFailures.fetch(signal)
  const { clock, random } = components
  const sources = { clock, random, rejection: foreseenRefusal }
  const prediction = await Prediction.start(store, sources, { failures: failures ?? [], signal })
  const swarm = new ScratchSwarm(components, prediction.store)
  const runner = new StepRunner(swarm, routes, request)
  const warnings: string[] = []
  for (const [index, step] of steps.entries()) {
    try {
      warnings.push(...(await runner.run(step, index)).warnings)
    } catch (error) {
      if (!isSwarmError(error)) throw error
      const { status: Status, message: Message } = toHttpError(error)
      return json({ Problem: { Step: index, Status, Message } })
    }
    await prediction.plan()
  }
  const outcome = await prediction.finish()
  warnings.push(...deviceWarnings({ present: outcome.present, predicted: prediction.store }))
  if (failures === undefined) warnings.push(NO_FAILURE_COUNTS)
  if (!outcome.isComplete) warnings.push(INCOMPLETE)
  return json(predictionJson(swarm, outcome, warnings))
}

/** A dry run cannot know which nodes have a device that no service has asked for yet. */
function deviceWarnings(stores: Record<'present' | 'predicted', StoreView>): string[] {
  const unknown = [...requestedPaths(stores.predicted).difference(requestedPaths(stores.present))]
  if (unknown.length === 0) return []
  return [
    'Nodes look for a device only once a service asks for it, so this prediction assumes that no ' +
      `node has the ${devicesText(unknown)}.`,
  ]
}

function requestedPaths(store: StoreView): Set<string> {
  return new Set(store.list('services').flatMap(({ spec }) => devicePaths(spec.TaskTemplate)))
}
