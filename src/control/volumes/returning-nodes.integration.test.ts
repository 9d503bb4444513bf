/* Tests a site that is cut off and returns, with every order of its nodes. */
import test from 'ava'
import { at } from '../../base/assert.ts'
import type { ServiceSpec, UpdateConfig } from '../../store/specs/spec.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { outstandingNodes } from '../state/late-slots.ts'
import { DATA_GRACE_MS, RETURN_GRACE_MS } from './returning-nodes.ts'
import { watchPlanner } from '../testing/planner-oracle.ts'
import { predict } from '../testing/predict.ts'
import { withImage, withTemplate } from '../testing/specs.ts'
import { DOWN_MS, Fixture, HOURLY, MOVE, PIN, database } from '../testing/volume-fixture.ts'

const SITE = ['n1', 'n2', 'n3']
const ORDERS = SITE.flatMap((first) => {
  const rest = SITE.filter((id) => id !== first)
  return [rest, rest.toReversed()].map((others) => [first, ...others])
})
const DAY_MS = 24 * 60 * 60 * 1000
const GLOBAL = { ...serviceSpec('agent'), Mode: { Global: {} } }
const ONE_EACH = withTemplate(serviceSpec('spread', 4), { Placement: { MaxReplicas: 1 } })

function atSite(spec: ServiceSpec): ServiceSpec {
  return withTemplate(spec, { Placement: { Constraints: ['node.id!=n0'] } })
}

function withUpdates(spec: ServiceSpec, config: UpdateConfig): ServiceSpec {
  return { ...spec, UpdateConfig: { Parallelism: 1, ...config } }
}

/** Starts the leader `n0` and the site. Replicas start on `n1` if they fit there. */
async function start(...specs: ServiceSpec[]): Promise<Fixture> {
  const f = await Fixture.start(specs, 4)
  watchPlanner(f.swarm)
  await f.wait(2_000)
  return f
}

function taskIds({ ids, swarm }: Fixture): string[] {
  return ids.flatMap((id) => swarm.running(id).map((task) => task.id)).toSorted()
}

/** Returns the image tags that are running, in the order of their nodes. */
function versions({ id, swarm }: Fixture): string {
  const tasks = swarm.running(id).toSorted((a, b) => a.nodeId.localeCompare(b.nodeId))
  return tasks.map(({ spec }) => spec.ContainerSpec.Image.at(-1)).join(' ')
}

function outstanding({ id, swarm }: Fixture): string[] {
  return outstandingNodes(swarm.store, swarm.service(id)).map((node) => node.id)
}

function updateState({ id, swarm }: Fixture): string | undefined {
  return swarm.service(id).updateStatus?.state
}

async function finishUpdates(f: Fixture): Promise<void> {
  await f.swarm.settle(600)
  await f.wait(6_000)
}

async function update(f: Fixture, image: string): Promise<void> {
  f.swarm.updateService(f.id, (spec) => withImage(spec, image))
  await finishUpdates(f)
}

async function elect({ swarm }: Fixture): Promise<void> {
  await swarm.depose()
  swarm.control.start()
}

/** Brings the nodes back some seconds apart, with an election after the first. */
async function heal(f: Fixture, order = SITE): Promise<void> {
  for (const nodeId of order) {
    await f.reconnect(nodeId)
    if (nodeId === order[0]) await elect(f)
    await f.wait(8_000)
  }
}

/** Takes the site away and updates the rest to `web:3`, which then starts to fail. */
async function missTwoUpdates(spec: ServiceSpec, config: UpdateConfig = {}): Promise<Fixture> {
  const f = await start(withUpdates(spec, config))
  await f.lose(...SITE)
  await update(f, 'web:2')
  await update(f, 'web:3')
  f.swarm.behaviours.set('web:3', 'fail')
  return f
}

for (const order of ORDERS) {
  const returns = `the site returns as ${order.join(', ')}`

  for (const days of [0, 2]) {
    test(`nothing restarts or moves when ${returns} after ${days} days`, async (t) => {
      const databases = Object.entries({ HOURLY, MOVE, PIN, PLAIN: {} }).map(([name, labels]) =>
        database(labels, { name, source: name }),
      )
      const f = await start(...[...databases, serviceSpec('web', 2), GLOBAL].map(atSite))
      t.is(f.copies.length, 1)
      const before = taskIds(f)
      // The leader rarely notices the loss of all nodes at the same time.
      f.swarm.unreachable.add('n1')
      await f.wait(1_000)
      await f.lose(...SITE)
      f.swarm.clock.jump(days * DAY_MS)
      await f.wait(1_000)
      await heal(f, order)
      t.deepEqual(taskIds(f), before)
      t.is(f.waiting, undefined)
    })
  }

  test(`a start-first update keeps the old tasks until it can start when ${returns}`, async (t) => {
    const f = await start(withUpdates(atSite(serviceSpec('web', 2)), { Order: 'start-first' }))
    const before = taskIds(f)
    await f.lose(...SITE)
    f.swarm.behaviours.set('web:2', 'wait')
    await update(f, 'web:2')
    t.is(updateState(f), 'updating', 'no node has received it')
    await heal(f, order)
    t.deepEqual(taskIds(f), before)
    t.is(f.swarm.tasks(f.id).length, 3, 'one slot at a time')
    f.swarm.behaviours.clear()
    await finishUpdates(f)
    t.deepEqual([versions(f), updateState(f)], ['2 2', 'completed'])
  })

  for (const spec of [GLOBAL, ONE_EACH]) {
    test(`a late failure of ${spec.Name} affects only one slot when ${returns}`, async (t) => {
      const f = await missTwoUpdates(spec, { FailureAction: 'rollback', MaxFailureRatio: 0.5 })
      t.deepEqual([updateState(f), outstanding(f)], ['completed', SITE])
      const before = f.swarm.tasks(f.id).map(({ id }) => id)
      await heal(f, order)
      t.deepEqual([versions(f), updateState(f), outstanding(f)], ['3 1 1 1', 'paused', SITE])
      const restarted = f.swarm.running(f.id).filter(({ id }) => !before.includes(id))
      t.deepEqual(
        restarted.map(({ nodeId }) => nodeId),
        order.slice(0, 1),
      )
    })
  }
}

async function skip(f: Fixture, durationMs: number): Promise<void> {
  f.swarm.clock.jump(durationMs)
  await f.wait(DOWN_MS)
}

/** Outages after which only `n1` is still missing. */
const OUTAGES = {
  'the site was cut off': async (f: Fixture) => {
    await f.lose(...SITE)
    await heal(f, ['n2', 'n3'])
  },
  'the whole swarm lost power': async (f: Fixture) => {
    f.swarm.unreachable.add('n1')
    await f.swarm.restartLeader()
    await f.wait(DOWN_MS)
  },
  'the quorum was lost with it': async (f: Fixture) => {
    await f.swarm.depose()
    await f.lose('n1')
    await skip(f, 60_000)
    f.swarm.control.start()
    await f.wait(DOWN_MS)
  },
}

for (const [outage, suffer] of Object.entries(OUTAGES)) {
  const specs = [database({}), database(HOURLY, { name: 'copied', source: 'copied' })].map(atSite)

  test(`databases wait for a slow node after ${outage}`, async (t) => {
    const f = await start(...specs)
    const before = taskIds(f)
    await suffer(f)
    await elect(f)
    await f.wait(1_000)
    await skip(f, DATA_GRACE_MS - 60_000)
    t.regex(f.waiting ?? '', /^waiting up to 60 minutes for node host-n1, /)
    await f.reconnect('n1')
    t.deepEqual(taskIds(f), before)
  })

  test(`databases give up on a dead node later than other tasks after ${outage}`, async (t) => {
    const f = await start(...specs, atSite(serviceSpec('web', 1)))
    await suffer(f)
    await skip(f, RETURN_GRACE_MS)
    t.is(f.nodes.length, 1)
    await skip(f, DATA_GRACE_MS)
    t.is(f.nodes.length, 3)
  })
}

test('an ordinary election does not delay the failover of a database', async (t) => {
  const f = await start(database({}))
  f.swarm.unreachable.add('n1')
  await f.wait(3_000)
  await elect(f)
  await f.wait(DOWN_MS)
  t.is(f.nodes.length, 1)
})

test('a database fails over as usual if its node dies after the swarm has booted', async (t) => {
  const f = await start(database({}))
  await OUTAGES['the whole swarm lost power'](f)
  await f.reconnect('n1')
  await f.lose('n1')
  t.is(f.nodes.length, 1)
})

for (const [spec, graceMs] of [
  [atSite(database(HOURLY)), DATA_GRACE_MS],
  [atSite(serviceSpec('web', 1)), RETURN_GRACE_MS],
] as const) {
  test(`${spec.Name} fails over if its node does not return with the others`, async (t) => {
    const f = await start(spec)
    await f.lose(...SITE)
    await heal(f, ['n2', 'n3'])
    t.regex(
      f.waiting ?? '',
      new RegExp(`^waiting up to ${graceMs / 60_000} minutes for node host-n1, `),
    )
    const { services } = await predict(f.swarm, [])
    t.deepEqual(services, [], 'a dry run waits too')
    await skip(f, graceMs)
    t.is(f.nodes.length, 1)
  })

  test(`draining the missing node ends the wait of ${spec.Name}`, async (t) => {
    const f = await start(spec)
    await f.lose(...SITE)
    await heal(f, ['n2', 'n3'])
    f.swarm.setAvailability('n1', 'drain')
    await f.wait(1_000)
    t.is(f.nodes.length, 1)
  })

  test(`${spec.Name} fails over immediately to a node that returned before the loss`, async (t) => {
    const f = await start(spec)
    await f.lose('n2', 'n3')
    await f.reconnect('n2')
    await f.lose('n1')
    t.deepEqual(f.nodes, ['n2'])
  })
}

test('a node that was not away takes over during the wait', async (t) => {
  const f = await start(atSite(serviceSpec('web', 1)))
  await f.lose(...SITE)
  await f.reconnect('n2')
  f.swarm.addNode('n4')
  await f.wait(1_000)
  t.deepEqual(f.nodes, ['n4'])
})

test('a node keeps a task that it reports as restarted before it is marked ready', async (t) => {
  const f = await start(atSite(serviceSpec('web', 1)))
  const { task } = f
  await f.lose(...SITE)
  await f.reconnect('n2')
  f.swarm.unreachable.delete('n1')
  f.swarm.crashTask(task)
  await f.wait(1_000)
  t.like(f.task, { nodeId: 'n1', predecessor: task.id, attempt: 1 })
})

for (const state of ['ready', 'starting']) {
  test(`a site keeps the new task that was last seen ${state} during an update`, async (t) => {
    const f = await start(atSite(database({})))
    f.swarm.updateService(f.id, (spec) => withImage(spec, 'web:2'))
    const find = () =>
      f.swarm
        .tasks(f.id)
        .find((task) => task.desiredState === 'running' && task.status.state === state)
    for (let step = 0; step < 100 && find() === undefined; step += 1) await f.swarm.settle(10)
    const id = find()?.id
    await f.lose(...SITE)
    await heal(f, SITE.toReversed())
    t.is(id, f.task.id)
  })
}

test('a task that has been replaced is orphaned after a day', async (t) => {
  const f = await start(serviceSpec('web', 1))
  await f.lose('n1')
  f.swarm.clock.jump(DAY_MS)
  await f.wait(DOWN_MS)
  t.is(f.swarm.store.get('tasks', f.firstId)?.status.state, 'orphaned')
})

for (const Order of ['stop-first', 'start-first'] as const) {
  for (const behaviour of ['fail', 'reject'] as const) {
    test(`a late ${Order} update can be retried after tasks ${behaviour}`, async (t) => {
      const f = await missTwoUpdates(GLOBAL, { Order })
      f.swarm.behaviours.set('web:3', behaviour)
      f.swarm.latencyMs = 35
      f.swarm.unreachable.clear()
      await f.wait(1_000)
      await finishUpdates(f)
      t.deepEqual([versions(f), updateState(f)], ['3 1 1 1', 'paused'])
      await update(f, 'web:3')
      t.deepEqual([versions(f), updateState(f)], ['3 1 1 1', 'paused'])
      f.swarm.behaviours.clear()
      await update(f, 'web:3')
      await finishUpdates(f)
      t.deepEqual([versions(f), outstanding(f)], ['3 3 3 3', []])
      t.false(f.swarm.tasks(f.id).some((task) => 'lateSince' in task))
    })
  }
}

test('repeating a deployment does not let a late failure roll back the other nodes', async (t) => {
  const f = await missTwoUpdates(GLOBAL, { FailureAction: 'rollback' })
  await update(f, 'web:3')
  await heal(f)
  t.is(versions(f), '3 1 1 1')
})

test('scaling does not retry a late failure', async (t) => {
  const f = await missTwoUpdates(ONE_EACH, { FailureAction: 'rollback' })
  await heal(f)
  const before = f.swarm.running(f.id)
  f.swarm.updateService(f.id, (spec) => ({ ...spec, Mode: { Replicated: { Replicas: 5 } } }))
  await f.wait(30_000)
  t.deepEqual([updateState(f), f.swarm.running(f.id)], ['paused', before])
})

test('a failed fix for a late failure returns each node to the spec that it ran', async (t) => {
  const f = await missTwoUpdates(GLOBAL, { FailureAction: 'rollback' })
  await heal(f)
  f.swarm.behaviours.set('web:4', 'reject')
  await update(f, 'web:4')
  t.is(versions(f), '3 1 1 1')
  t.is(f.swarm.service(f.id).spec.TaskTemplate.ContainerSpec.Image, 'web:3')
})

test('the failure action continue also applies to late slots', async (t) => {
  const f = await missTwoUpdates(GLOBAL, { FailureAction: 'continue' })
  await heal(f)
  t.deepEqual([versions(f), updateState(f)], ['3', 'completed'])
})

test('an update that is undone during the absence restarts nothing at the site', async (t) => {
  const f = await missTwoUpdates(ONE_EACH)
  await update(f, 'web:1')
  t.deepEqual(outstanding(f), [])
  await heal(f)
  t.is(versions(f), '1 1 1 1')
  t.is(f.swarm.tasks(f.id).filter(({ nodeId }) => nodeId !== 'n0').length, 3)
})

test('a slot whose task was stopped during the absence also returns to its old spec', async (t) => {
  const f = await start({ ...ONE_EACH, Labels: { 'skein.partition': 'single:15s' } })
  f.swarm.unreachable.add('n1')
  await f.swarm.settle(30_000, 100)
  f.swarm.updateService(f.id, (spec) => withImage(spec, 'web:2'))
  await f.swarm.settle(15_000, 100)
  t.deepEqual([updateState(f), outstanding(f)], ['completed', ['n1']])
  f.swarm.behaviours.set('web:2', 'fail')
  f.swarm.unreachable.clear()
  await f.swarm.settle(15_000, 100)
  t.is(versions(f), '2 1 2 2')
})

test('a failure after the monitoring period is an ordinary restart', async (t) => {
  const f = await missTwoUpdates(GLOBAL)
  f.swarm.behaviours.clear()
  await heal(f)
  const onSite = f.swarm.running(f.id).filter(({ nodeId }) => nodeId === 'n1')
  f.swarm.crashTask(at(onSite, 0))
  await finishUpdates(f)
  t.deepEqual([versions(f), updateState(f)], ['3 3 3 3', 'completed'])
})
