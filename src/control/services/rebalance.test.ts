/** Tests rebalancing with the real control plane and fake agents. */
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { defined } from '../../base/assert.ts'
import type { ServiceSpec, TaskSpec, UpdateConfig } from '../../store/specs/spec.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { serviceSpec, taskSpec } from '../../store/testing/fixtures.ts'
import { cancelRebalance, requestRebalance } from '../commands/rebalance-commands.ts'
import { NODE_DOWN_GRACE_MS } from '../planner/node-planner.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { SECOND_NS, perNode, volume, withImage, withMounts } from '../testing/specs.ts'
import { NODE_STABLE_MS } from '../plan/node-stability.ts'

const AUTOMATIC = { Labels: { 'skein.rebalance': 'on' } }

/** Returns a service whose moves are monitored for 100 ms. */
function web(replicas: number, update: UpdateConfig = {}, task: Partial<TaskSpec> = {}) {
  const UpdateConfig = { Parallelism: 1, Monitor: SECOND_NS / 10, ...update }
  return serviceSpec('web', replicas, { UpdateConfig, TaskTemplate: taskSpec(task) })
}

/** A swarm with one service, whose replicas all started on `n0`. */
class Scene {
  readonly swarm = new FakeSwarm()
  id = ''

  static async start(t: ExecutionContext, spec: ServiceSpec, ...joining: string[]) {
    const scene = new Scene()
    t.teardown(() => scene.swarm.depose())
    await scene.swarm.start(1)
    scene.id = scene.swarm.createService(spec)
    await scene.swarm.settle(300)
    await scene.join(...joining)
    return scene
  }

  get status() {
    return this.swarm.service(this.id).rebalanceStatus
  }

  get spread(): Record<string, number> {
    return perNode(this.swarm.running(this.id))
  }

  get tasks(): Task[] {
    return this.swarm.tasks(this.id)
  }

  /** Adds nodes. A name such as `n1:b` puts the node in zone `b`. */
  async join(...names: string[]): Promise<void> {
    for (const [id = '', zone] of names.map((name) => name.split(':'))) {
      this.swarm.addNode(id)
      if (zone === undefined) continue
      this.swarm.updateNode(id, ({ spec }) => ({ spec: { ...spec, Labels: { zone } } }))
    }
    await this.swarm.settle(50)
  }

  request(id = this.id): void {
    this.swarm.write(requestRebalance(this.swarm.service(id), 'now'))
  }

  /** Runs the swarm until `condition` holds. */
  async until(condition: () => boolean): Promise<void> {
    for (let step = 0; !condition(); step += 1) {
      if (step === 2000) throw new Error(`gave up waiting: ${JSON.stringify(this.status)}`)
      await this.swarm.settle(10)
    }
  }

  /** Requests a rebalance and waits for its result. */
  async rebalance(): Promise<void> {
    this.request()
    await this.answered()
  }

  answered(id = this.id): Promise<void> {
    return this.until(() => this.swarm.service(id).rebalanceRequest === undefined)
  }

  /** Lets time pass for the leader alone, which is much faster, and then lets the agents act. */
  async skip(durationMs: number): Promise<void> {
    await this.swarm.clock.advance(durationMs)
    await this.swarm.settle(600)
  }

  /** Tracks the lowest and highest number of running containers from now on. */
  watchRunning(): { min: number; max: number } {
    const range = { min: Infinity, max: 0 }
    this.swarm.store.onCommit(() => {
      const count = this.tasks.filter(({ status }) => status.state === 'running').length
      range.min = Math.min(range.min, count)
      range.max = Math.max(range.max, count)
    })
    return range
  }

  /** Runs the swarm until a task is running on the node, and makes that task fail. */
  async crashOn(nodeId: string): Promise<void> {
    const find = () => this.swarm.running(this.id).find((task) => task.nodeId === nodeId)
    await this.until(() => find() !== undefined)
    this.swarm.endTask(defined(find(), 'task'), 'failed')
  }
}

test('a request evens out a service with the fewest moves and leaves its spec alone', async (t) => {
  const scene = await Scene.start(t, web(7), 'n1', 'n2')
  const before = scene.swarm.service(scene.id)
  await scene.rebalance()
  t.deepEqual(scene.spread, { n0: 3, n1: 2, n2: 2 })
  t.like(scene.status, { state: 'completed', message: 'balanced', moved: 4, failed: 0 })
  t.is(scene.tasks.length, 7 + 4)
  const { rebalanceStatus: _status, meta: _meta, ...after } = scene.swarm.service(scene.id)
  t.deepEqual({ ...after, meta: before.meta }, before)
  await scene.rebalance()
  t.like(scene.status, { state: 'completed', message: 'balanced', moved: 0 })
})

test('nothing moves without the label or a request', async (t) => {
  const scene = await Scene.start(t, { ...web(4), Labels: { 'skein.rebalance': 'off' } }, 'n1')
  await scene.skip(2 * NODE_STABLE_MS)
  t.deepEqual(scene.spread, { n0: 4 })
  t.is(scene.status, undefined)
})

for (const [Order, Parallelism, min, max] of [
  ['stop-first', 1, 7, 8],
  ['stop-first', 3, 5, 8],
  ['start-first', 2, 8, 10],
  ['start-first', 0, 8, 12],
] as const) {
  test(`${Order} moves with parallelism ${Parallelism} keep ${min} to ${max} of 8 replicas running`, async (t) => {
    const scene = await Scene.start(t, web(8, { Order, Parallelism }), 'n1')
    const range = scene.watchRunning()
    await scene.rebalance()
    t.deepEqual(range, { min, max })
    t.deepEqual(scene.spread, { n0: 4, n1: 4 })
  })
}

test('the update delay separates the batches', async (t) => {
  const scene = await Scene.start(t, web(4, { Delay: 30 * SECOND_NS }), 'n1')
  scene.request()
  await scene.until(() => scene.spread['n1'] === 1)
  await scene.skip(28_000)
  t.deepEqual(scene.spread, { n0: 3, n1: 1 })
  await scene.skip(2000)
  t.deepEqual(scene.spread, { n0: 2, n1: 2 })
})

test('spread preferences are evened out first, and then the nodes of each zone', async (t) => {
  const Placement = { Preferences: [{ Spread: { SpreadDescriptor: 'node.labels.zone' } }] }
  const scene = await Scene.start(t, web(8, {}, { Placement }), 'n1:b', 'n2:b', 'n3:b', 'n4')
  await scene.rebalance()
  t.deepEqual(scene.spread, { n0: 2, n4: 2, n1: 2, n2: 1, n3: 1 })
  t.is(scene.status?.moved, 6)
})

test('replicas move only to nodes that can take them, and the result names the others', async (t) => {
  const Resources = { Reservations: { NanoCPUs: 1e9 } }
  const Placement = { Constraints: ['node.labels.zone!=roof'] }
  const scene = await Scene.start(t, web(4, { Parallelism: 0 }, { Resources, Placement }))
  await scene.join('n1', 'n2:roof', 'n3')
  scene.swarm.setAvailability('n3', 'pause')
  scene.swarm.updateNode('n1', ({ description }) => ({
    description: { ...description, resources: { ...description.resources, nanoCpus: 1e9 } },
  }))
  await scene.rebalance()
  t.deepEqual(scene.spread, { n0: 3, n1: 1 })
  t.is(scene.tasks.length, 5)
  t.regex(
    scene.status?.message ?? '',
    /allow \(\S*n1: insufficient resources: cannot reserve 1 CPU\)$/,
  )
})

test('two services that compete for the same room lose no replica', async (t) => {
  const spec = web(2, {}, { Resources: { Reservations: { NanoCPUs: 1e9 } } })
  const scene = await Scene.start(t, spec)
  const other = scene.swarm.createService({ ...spec, Name: 'other' })
  await scene.swarm.settle(300)
  await scene.join('n1')
  scene.swarm.updateNode('n1', ({ description }) => ({
    description: { ...description, resources: { ...description.resources, nanoCpus: 1e9 } },
  }))
  scene.request(other)
  await scene.rebalance()
  await scene.answered(other)
  const tasks = scene.swarm.store.list('tasks')
  t.deepEqual(perNode(tasks.filter((task) => task.desiredState === 'running')), { n0: 3, n1: 1 })
  t.is(tasks.length, 5)
})

test('the old task runs until the new one has its image, and stops before that one starts', async (t) => {
  const scene = await Scene.start(t, web(2), 'n1')
  const range = scene.watchRunning()
  scene.swarm.behaviours.set('web:1', 'wait')
  scene.request()
  await scene.swarm.settle(100)
  await scene.skip(120_000)
  t.deepEqual(scene.spread, { n0: 2 })
  scene.swarm.behaviours.set('web:1', 'hang')
  await scene.swarm.settle(300)
  t.deepEqual(scene.spread, { n0: 1 })
  scene.swarm.behaviours.clear()
  await scene.answered()
  t.deepEqual(scene.spread, { n0: 1, n1: 1 })
  t.is(range.max, 2)
})

test('a move is dropped at no cost if it is cancelled or its node is lost', async (t) => {
  const scene = await Scene.start(t, web(2), 'n1')
  const range = scene.watchRunning()
  scene.swarm.behaviours.set('web:1', 'wait')
  scene.request()
  await scene.swarm.settle(100)
  scene.swarm.write(cancelRebalance(scene.swarm.service(scene.id)))
  await scene.until(() => scene.status?.state === 'cancelled')
  scene.request()
  await scene.swarm.settle(100)
  scene.swarm.unreachable.add('n1')
  await scene.skip(NODE_DOWN_GRACE_MS + 1000)
  t.like(scene.status, { state: 'completed', moved: 0, failed: 0 })
  t.is(scene.tasks.filter(({ desiredState }) => desiredState !== 'shutdown').length, 2)
  t.is(range.min, 2)
})

test('a replica whose new task is rejected keeps running, and rebalancing pauses', async (t) => {
  const scene = await Scene.start(t, web(6), 'n1')
  const range = scene.watchRunning()
  scene.swarm.behaviours.set('web:1', 'reject')
  await scene.rebalance()
  const rejected = scene.tasks.filter(({ nodeId }) => nodeId === 'n1')
  t.is(rejected.length, 1)
  t.like(scene.status, { state: 'paused', moved: 0, failed: 1 })
  t.true(scene.status?.message.endsWith(`task ${rejected[0]?.id}`))
  t.is(range.min, 6)
})

for (const Condition of ['any', 'none'] as const) {
  test(`a replica that fails on its new node goes back (restart condition ${Condition})`, async (t) => {
    const spec = { ...web(6, {}, { RestartPolicy: { Condition } }), ...AUTOMATIC }
    const scene = await Scene.start(t, spec, 'n1')
    await scene.swarm.clock.advance(NODE_STABLE_MS)
    await scene.crashOn('n1')
    await scene.swarm.settle(500)
    await scene.skip(10 * NODE_STABLE_MS)
    t.deepEqual(scene.spread, { n0: 6 })
    t.like(scene.status, { state: 'paused', failed: 1, failedNodeIds: ['n1'] })
    await scene.rebalance()
    t.deepEqual(scene.spread, { n0: 3, n1: 3 })
  })
}

test('with the failure action continue, the other nodes still get their share', async (t) => {
  const scene = await Scene.start(t, web(6, { FailureAction: 'continue' }), 'n1', 'n2')
  scene.request()
  await scene.crashOn('n1')
  await scene.answered()
  t.deepEqual(scene.spread, { n0: 3, n2: 3 })
  t.like(scene.status, { state: 'completed', moved: 3, failed: 1 })
})

test('a node gets no more replicas once one has failed there after its monitoring period', async (t) => {
  const scene = await Scene.start(t, web(6, { Delay: SECOND_NS }), 'n1')
  scene.request()
  await scene.until(() => scene.spread['n1'] === 1)
  await scene.swarm.settle(500)
  await scene.crashOn('n1')
  await scene.answered()
  t.is(scene.status?.moved, 1)
  t.regex(scene.status?.message ?? '', /n1: a moved replica failed there/)
})

test('a new spec clears a paused rebalance', async (t) => {
  const scene = await Scene.start(t, web(2), 'n1')
  scene.swarm.behaviours.set('web:1', 'reject')
  await scene.rebalance()
  scene.swarm.updateService(scene.id, (spec) => withImage(spec, 'web:2'))
  t.is(scene.status, undefined)
})

test('a new leader continues a rebalance without repeating a move', async (t) => {
  const scene = await Scene.start(t, web(6), 'n1')
  const range = scene.watchRunning()
  scene.request()
  for (let term = 0; term < 20; term += 1) {
    await scene.swarm.settle(10 * term)
    await scene.swarm.depose()
    scene.swarm.control.start()
  }
  await scene.answered()
  t.deepEqual(scene.spread, { n0: 3, n1: 3 })
  t.is(scene.tasks.length, 6 + 3)
  t.deepEqual(range, { min: 5, max: 6 })
})

test('a rolling update takes precedence over a move', async (t) => {
  const scene = await Scene.start(t, web(4), 'n1')
  const range = scene.watchRunning()
  scene.swarm.behaviours.set('web:1', 'wait')
  scene.request()
  await scene.swarm.settle(100)
  scene.swarm.updateService(scene.id, (spec) => withImage(spec, 'web:2'))
  await scene.until(() => scene.status?.message === 'waiting for the update to complete')
  await scene.answered()
  t.is(scene.swarm.service(scene.id).updateStatus?.state, 'completed')
  t.deepEqual(scene.spread, { n0: 2, n1: 2 })
  t.deepEqual(range, { min: 3, max: 4 })
})

test('a request is answered although a replica that fits nowhere holds up the update', async (t) => {
  const scene = await Scene.start(t, web(3, {}, { Placement: { MaxReplicas: 1 } }), 'n1')
  scene.swarm.updateService(scene.id, (spec) => withImage(spec, 'web:2'))
  await scene.rebalance()
  t.like(scene.status, { state: 'completed', moved: 0 })
})

test('nothing moves while a replica is down', async (t) => {
  const scene = await Scene.start(t, web(4), 'n1')
  scene.swarm.behaviours.set('web:1', 'wait')
  await scene.crashOn('n0')
  scene.request()
  await scene.skip(5000)
  t.regex(scene.status?.message ?? '', /^waiting for all replicas/)
  t.true(scene.tasks.every(({ nodeId }) => nodeId === 'n0'))
  scene.swarm.behaviours.clear()
  await scene.answered()
  t.deepEqual(scene.spread, { n0: 2, n1: 2 })
})

test('the label waits until a node is stable, and longer after each outage', async (t) => {
  const scene = await Scene.start(t, { ...web(2), ...AUTOMATIC }, 'n1')
  const outage = async (): Promise<void> => {
    scene.swarm.unreachable.add('n1')
    await scene.skip(NODE_DOWN_GRACE_MS + 6000)
    scene.swarm.unreachable.clear()
  }
  await scene.skip(NODE_STABLE_MS - 20_000)
  await outage()
  await scene.skip(NODE_STABLE_MS - 5000)
  t.is(scene.tasks.length, 2)
  t.is(scene.status, undefined)
  await scene.skip(6000)
  t.deepEqual(scene.spread, { n0: 1, n1: 1 })
  await outage()
  await scene.skip(2 * NODE_STABLE_MS - 5000)
  t.deepEqual(scene.spread, { n0: 2 })
  await scene.skip(6000)
  t.deepEqual(scene.spread, { n0: 1, n1: 1 })
  const transactions = scene.swarm.controlTransactions
  await scene.skip(10 * NODE_STABLE_MS)
  t.is(scene.swarm.controlTransactions, transactions)
})

const BIND = { Type: 'bind', Source: '/srv', Target: '/srv' } as const

for (const [kind, mount, spread] of [
  ['a local volume', volume('data'), { n0: 2 }],
  ['a writable bind mount', BIND, { n0: 2 }],
  ['a read-only bind mount', { ...BIND, ReadOnly: true }, { n0: 1, n1: 1 }],
  ['an NFS volume', volume('nas', { type: 'nfs', device: ':/nas' }), { n0: 1, n1: 1 }],
] as const) {
  test(`replicas with ${kind} ${'n1' in spread ? 'move' : 'stay'}`, async (t) => {
    const scene = await Scene.start(t, withMounts({ ...web(2), ...AUTOMATIC }, mount), 'n1')
    await scene.skip(NODE_STABLE_MS)
    t.deepEqual(scene.spread, spread)
  })
}
