/* The client sees the same progress whether or not the daemon reports `SkeinState`. */
import test, { type ExecutionContext } from 'ava'
import { serviceJson } from '../../api/services/service-json.ts'
import { taskJson } from '../../api/services/task-json.ts'
import { at } from '../../base/assert.ts'
import type { Query } from '../../client/connection.ts'
import type { SwarmApi } from '../../client/swarm-api.ts'
import { serviceCounts } from '../../control/commands/commands.ts'
import { byAge } from '../../control/model/task-state.ts'
import { isUpToDate } from '../../control/state/outdated-tasks.ts'
import { serviceState } from '../../control/state/service-state.ts'
import { FakeSwarm } from '../../control/testing/fake-swarm.ts'
import { withImage, withTemplate } from '../../control/testing/specs.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { fetchProgress, type ServiceProgress } from './progress-state.ts'

function apiOf(swarm: FakeSwarm, id: string, { isOlder }: { isOlder: boolean }): SwarmApi {
  const [{ store }, service] = [swarm, swarm.service(id)]
  const counts = { ...serviceCounts(store, service), unknownTasks: 0 }
  const state = isOlder ? undefined : serviceState(store, service)
  const api = {
    services: async () => [serviceJson(service, store, { counts, state })],
    tasks: async ({ filters }: Query) =>
      swarm
        .tasks(id)
        .toSorted(byAge)
        .filter((task) => !String(filters).includes('_up-to') || isUpToDate(store, service, task))
        // The fake swarm creates many tasks at the same instant.
        .map((task, age) => ({ ...taskJson(task, store), CreatedAt: new Date(age).toISOString() })),
    nodes: async () =>
      store.list('nodes').map(({ id: ID, spec: Spec, status }) => {
        return { ID, Spec, Status: { State: status.state } }
      }),
  }
  return api as unknown as SwarmApi
}

/** Deploys each image in turn, and returns the progress at the end of each deployment. */
async function deploy(t: ExecutionContext, spec: ServiceSpec, images: readonly string[]) {
  const swarm = new FakeSwarm()
  swarm.behaviours.set('bad', 'fail')
  swarm.behaviours.set('done', 'complete')
  await swarm.start(2)
  const id = swarm.createService(withImage(spec, at(images, 0)))
  const progress = async (isOlder: boolean): Promise<ServiceProgress> =>
    at((await fetchProgress(apiOf(swarm, id, { isOlder }), [id])).services, 0)
  const verdict = ({ isConverged, failure, done, state }: ServiceProgress) => {
    return [isConverged, failure?.summary, done, state.Conditions.service_healthy]
  }
  const results: ServiceProgress[] = []
  for (const [index, image] of images.entries()) {
    if (index > 0) swarm.updateService(id, (current) => withImage(current, image))
    for (const durationMs of [0, 10, 6_000, 6_000, 6_000]) {
      await swarm.clock.advance(durationMs)
      if (durationMs > 0) await swarm.settle()
      t.deepEqual(verdict(await progress(true)), verdict(await progress(false)), image)
    }
    t.deepEqual((await progress(true)).state.Conditions, (await progress(false)).state.Conditions)
    results.push(await progress(false))
  }
  return results
}

const ONCE = withTemplate(serviceSpec('app', 2), { RestartPolicy: { Condition: 'none' } })

for (const Mode of [{ Replicated: { Replicas: 2 } }, { Global: {} }]) {
  test(`a service converges, pauses and completes: ${JSON.stringify(Mode)}`, async (t) => {
    const [running, paused, completed] = await deploy(t, { ...ONCE, Mode }, ['web', 'bad', 'done'])
    t.like(running, { isConverged: true, done: 2, failure: undefined })
    t.is(running?.slots.length, 2)
    t.regex(paused?.failure?.summary ?? '', /^service update paused: /)
    t.is(paused?.failure?.taskId, paused?.slots[0]?.ID)
    t.true(completed?.state.Conditions.service_completed_successfully)
  })
}

for (const Mode of [{ ReplicatedJob: {} }, { GlobalJob: {} }]) {
  test(`a job completes, and fails in its next run: ${JSON.stringify(Mode)}`, async (t) => {
    const [completed, failed] = await deploy(t, { ...ONCE, Mode }, ['done', 'bad'])
    t.like(completed, { isConverged: true, failure: undefined })
    t.regex(failed?.failure?.summary ?? '', /^job app failed, and its restart policy/)
  })
}

test('an automatic rollback is a failure, although the service converges', async (t) => {
  const spec = { ...serviceSpec('app', 2), UpdateConfig: { FailureAction: 'rollback' as const } }
  const [, undone] = await deploy(t, spec, ['web', 'bad'])
  const summary = 'service rolled back: the update of app failed'
  t.like(undone, { isConverged: true, failure: { summary, isSettled: true } })
})
