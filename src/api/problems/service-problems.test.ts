import test from 'ava'
import { at } from '../../base/assert.ts'
import { FakeSite, STANDBY } from '../../control/testing/fake-site.ts'
import { database } from '../../control/testing/volume-fixture.ts'
import type { Task, TaskState } from '../../store/tables/tasks.ts'
import type { Problem } from './problem.ts'
import { serviceHealth } from './service-problems.ts'
import { serviceFacts, suspectTaskFacts } from './store-facts.ts'

test('the advice for data that was set aside says how to free its space', async (t) => {
  const site = await FakeSite.start(database(STANDBY))
  await site.wait(5_000)
  site.powerOff('n1')
  await site.wait(40_000)
  site.powerOn('n1')
  await site.wait(10_000)
  const { store } = site.swarm
  const { problems } = serviceHealth(serviceFacts(store, at(store.list('services'), 0)), {
    tasks: suspectTaskFacts(store, store.list('tasks'), () => undefined, 0),
    isNodeDown: () => false,
    nowMs: 0,
  })
  t.regex(
    problems.find(({ Kind }) => Kind === 'volume-moved')?.Advice ?? '',
    /^recover what you need .*: skein volume rm --node host-n1 db-kept-[\d-]+$/,
  )
})

test('a starting service has the same problem with and without a history of tasks', async (t) => {
  const { store } = (await FakeSite.start(database({}))).swarm
  const service = serviceFacts(store, at(store.list('services'), 0))
  const stored = at(store.list('tasks'), 0)
  const task = (slot: number, state: TaskState): Task => {
    return { ...stored, id: `${slot}-${state}`, slot, status: { ...stored.status, state } }
  }
  const problemsOf = (tasks: readonly Task[]): readonly Problem[] =>
    serviceHealth(
      { ...service, ServiceStatus: { RunningTasks: 1, DesiredTasks: 3 } },
      { tasks: suspectTaskFacts(store, tasks, () => 0, 0), isNodeDown: () => false, nowMs: 1e13 },
    ).problems
  const starting = [task(1, 'running'), task(2, 'assigned'), task(3, 'pending')]
  t.like(problemsOf(starting), [{ Kind: 'replicas-missing', Starting: true }])
  t.deepEqual(problemsOf(starting), problemsOf([task(2, 'shutdown'), ...starting]))
})
