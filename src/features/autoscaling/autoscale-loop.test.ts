import test from 'ava'
import { defined } from '../../base/assert.ts'
import { rejectOnAbort } from '../../base/deadline.ts'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { replicasOf } from '../../control/model/service-mode.ts'
import { FakeSwarm } from '../../control/testing/fake-swarm.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { withImage } from '../../control/testing/specs.ts'
import { testLoops } from '../../store/testing/loops.ts'
import { CONCURRENT_READS_MAX } from './autoscale-loop.ts'
import { autoscaleLoop } from './feature.ts'
import type { TaskUsage } from './interfaces.ts'

const LABEL = 'cpu:50%,min:2,max:10,interval:1s,warmup:2s,down-delay:5s'

/** The control plane with simulated nodes. The autoscaler has its own clock, to count its timers. */
class ScaledSwarm extends FakeSwarm {
  readonly autoscalerClock = new ManualClock()
  readonly reads: { readonly nodeId: string; readonly serviceIds: readonly string[] }[] = []
  /** Nodes whose measurements fail, and nodes that never answer. */
  readonly failing = new Set<string>()
  readonly silent = new Set<string>()
  /** Each task's CPU time. */
  readonly cpuNs = new Map<string, number>()
  /** The cores that each service needs. Its running tasks share the work. */
  cores = 1
  readonly loops = testLoops({ store: this.store, clock: this.autoscalerClock })
  autoscaler = this.#newAutoscaler()

  static async create(nodes = 2, format?: number): Promise<ScaledSwarm> {
    const swarm = new ScaledSwarm(1, 24, format)
    await swarm.start(nodes)
    return swarm
  }

  add(name: string, label = LABEL, fields: Partial<ServiceSpec> = {}): string {
    const Labels = { 'skein.autoscale': label }
    return this.createService(serviceSpec(name, 2, { Labels, ...fields }))
  }

  count(id: string): number {
    return replicasOf(this.service(id).spec)
  }

  reason(id: string): string {
    return this.autoscaler.body?.status(id)?.reason ?? ''
  }

  async run(seconds: number): Promise<void> {
    for (let second = 0; second < seconds; second += 1) {
      await this.settle()
      for (const { id } of this.store.list('services')) {
        const tasks = this.running(id)
        for (const task of tasks) this.burn(task, this.cores / tasks.length)
      }
      await this.autoscalerClock.advance(1_000)
    }
  }

  burn({ id }: Task, seconds: number): void {
    this.cpuNs.set(id, (this.cpuNs.get(id) ?? 0) + 1e9 * seconds)
  }

  async changeLeader(): Promise<void> {
    await this.autoscaler[Symbol.asyncDispose]()
    this.autoscaler = this.#newAutoscaler()
  }

  #newAutoscaler() {
    const { store, autoscalerClock: clock } = this
    const usage: TaskUsage = { read: (...request) => this.#read(...request) }
    const components = { store, clock, usage, proposer: this, log: silentLogger }
    return this.loops.add(autoscaleLoop(components, 'n0'))
  }

  async #read(...[nodeId, { serviceIds, signal }]: Parameters<TaskUsage['read']>) {
    this.reads.push({ nodeId, serviceIds })
    if (this.failing.has(nodeId)) throw new SwarmError('UNAVAILABLE', 'no link')
    if (this.silent.has(nodeId)) await rejectOnAbort(signal, new Promise(() => {}))
    const tasks = serviceIds.flatMap((id) => this.running(id))
    const containers = tasks
      .filter((task) => task.nodeId === nodeId)
      .map(({ id }) => ({ id, cpuNs: this.cpuNs.get(id) ?? 0, memoryBytes: 0 }))
    return { atMs: this.autoscalerClock.monotonicMs(), containers }
  }
}

test('a service follows its load without restarts, and writes nothing while steady', async (t) => {
  const swarm = await ScaledSwarm.create()
  const id = swarm.add('web')
  await swarm.run(10)
  const [before, first] = [swarm.service(id), swarm.running(id)]
  swarm.cores = 3
  await swarm.run(10)
  t.is(swarm.running(id).length, 6)
  t.true(first.every((task) => swarm.running(id).includes(task)))
  t.like(swarm.service(id), { specVersion: before.specVersion, previousSpec: undefined })
  const { index } = swarm.store
  await swarm.run(20)
  t.is(swarm.store.index, index)
  swarm.cores = 0
  await swarm.run(15)
  t.is(swarm.running(id).length, 2)
})

test('without the label there is no timer and no request', async (t) => {
  const swarm = await ScaledSwarm.create()
  const id = swarm.createService(serviceSpec('web', 2))
  await swarm.run(20)
  t.deepEqual([swarm.autoscalerClock.pending, swarm.reads], [0, []])
  swarm.cores = 2
  swarm.updateService(id, (spec) => ({ ...spec, Labels: { 'skein.autoscale': LABEL } }))
  await swarm.run(10)
  swarm.updateService(id, (spec) => ({ ...spec, Labels: {} }))
  await swarm.run(1)
  t.deepEqual([swarm.autoscalerClock.pending, swarm.count(id)], [0, 4])
})

test('a label that an older release stored takes effect when the format is raised', async (t) => {
  const swarm = await ScaledSwarm.create(2, 2)
  const id = swarm.add('web')
  swarm.updateService(id, (spec) => ({ ...spec, Mode: { Replicated: { Replicas: 1 } } }))
  await swarm.run(10)
  t.deepEqual([swarm.count(id), swarm.reads], [1, []])
  swarm.write([{ type: 'raiseFormat', cluster: 'cluster', format: 3, release: '0.3.0' }])
  await swarm.run(2)
  t.is(swarm.count(id), 2)
})

test('CPU spikes at start-up and counter resets do not count', async (t) => {
  const swarm = await ScaledSwarm.create()
  const id = swarm.add('web')
  swarm.cores = 20
  await swarm.run(3)
  swarm.cores = 1
  await swarm.run(5)
  t.is(swarm.reason(id), 'the number of replicas suits the load')
  swarm.cpuNs.clear()
  await swarm.run(1)
  t.regex(swarm.reason(id), /web\.1 has restarted \(and 1 more/)
  swarm.cores = 20
  await swarm.run(2)
  t.is(swarm.count(id), 2)
})

for (const fault of ['failing', 'silent'] as const) {
  test(`the load on a ${fault} node does not count until it answers again`, async (t) => {
    const swarm = await ScaledSwarm.create()
    const id = swarm.add('web')
    swarm[fault].add('n1')
    swarm.cores = 2
    await swarm.run(20)
    t.is(swarm.count(id), 2)
    t.regex(swarm.reason(id), /^not scaling, because web\.\d cannot be measured on host-n1: /)
    swarm[fault].clear()
    await swarm.run(12)
    t.is(swarm.count(id), 4)
  })
}

test('one failed round is not a lasting failure, however long the interval is', async (t) => {
  const swarm = await ScaledSwarm.create()
  swarm.add('web', 'cpu:50%,min:2,max:10,interval:60s,warmup:2s')
  swarm.cores = 3
  const propose = swarm.propose.bind(swarm)
  const seen = { failures: 0 }
  swarm.propose = () => Promise.reject(new SwarmError('TIMED_OUT', `attempt ${++seen.failures}`))
  while (seen.failures === 0) await swarm.run(1)
  await swarm.run(55)
  t.deepEqual(swarm.loops.failing(), [])
  await swarm.run(55)
  t.like(swarm.loops.failing(), [{ name: 'autoscaling' }])
  swarm.propose = propose
  await swarm.run(20)
  t.deepEqual(swarm.loops.failing(), [])
})

test('a crash loop prevents scaling down, but not scaling up', async (t) => {
  const swarm = await ScaledSwarm.create()
  const id = swarm.add('web')
  for (const cores of [8, 0]) {
    swarm.cores = cores
    for (let crash = 0; crash < 10; crash += 1) {
      await swarm.run(2)
      const task = swarm.running(id).find(({ slot }) => slot === 2)
      if (task !== undefined) swarm.crashTask(task)
    }
    t.is(swarm.count(id), 10)
  }
  t.regex(swarm.reason(id), /^not scaling, because web\.2 /)
})

test('a full swarm stops the growth, and the pending replicas go with the load', async (t) => {
  const swarm = await ScaledSwarm.create()
  const TaskTemplate = { ...serviceSpec('web').TaskTemplate, Placement: { MaxReplicas: 1 } }
  const id = swarm.add('web', LABEL, { TaskTemplate })
  swarm.cores = 5
  await swarm.run(20)
  t.is(swarm.reason(id), 'the load needs 10 replicas, but 2 of the 4 cannot be placed')
  swarm.cores = 1
  await swarm.run(8)
  t.is(swarm.count(id), 2)
})

test('a new leader starts the scale-down delay again', async (t) => {
  const swarm = await ScaledSwarm.create()
  const id = swarm.add('web')
  swarm.cores = 2
  await swarm.run(12)
  swarm.cores = 0
  await swarm.run(5)
  t.is(swarm.reason(id), 'scaling down to 2 if the load stays low for another 1s')
  await swarm.changeLeader()
  await swarm.run(8)
  t.is(swarm.count(id), 4)
  await swarm.run(1)
  t.is(swarm.count(id), 2)
})

test('an automatic rollback keeps the autoscaled count', async (t) => {
  const swarm = await ScaledSwarm.create()
  const id = swarm.add('web', LABEL, { UpdateConfig: { FailureAction: 'rollback' } })
  swarm.cores = 2
  await swarm.run(10)
  const good = swarm.service(id).spec
  swarm.behaviours.set('bad', 'reject')
  const Labels = { 'skein.autoscale': 'cpu:50%,min:6,max:10' }
  swarm.updateService(id, (spec) => ({ ...withImage(spec, 'bad'), Labels }))
  await swarm.settle(500)
  t.regex(defined(swarm.service(id).updateStatus, 'status').state, /^rollback/)
  t.deepEqual(swarm.service(id).spec, { ...good, Mode: { Replicated: { Replicas: 6 } } })
})

test('only nodes with tasks are asked, once for all services, and metered ones rarely', async (t) => {
  const swarm = await ScaledSwarm.create(3)
  swarm.setAvailability('n2', 'drain')
  const ids = ['a', 'b'].map((name) => swarm.add(name, 'cpu:50%,min:2,max:2'))
  await swarm.run(15)
  t.deepEqual(swarm.reads.map(({ nodeId }) => nodeId).toSorted(), ['n0', 'n1'])
  t.deepEqual(swarm.reads[0]?.serviceIds.toSorted(), ids.toSorted())
  swarm.updateNode('n1', ({ spec }) => ({ spec: { ...spec, Labels: { 'skein.link': 'metered' } } }))
  await swarm.autoscalerClock.advance(105_000)
  swarm.reads.length = 0
  await swarm.autoscalerClock.advance(600_000)
  t.is(swarm.reads.filter(({ nodeId }) => nodeId === 'n1').length, 5)
})

test('concurrent requests to nodes are limited, and stopping cancels them', async (t) => {
  const swarm = await ScaledSwarm.create(20)
  for (const { id } of swarm.store.list('nodes')) swarm.silent.add(id)
  swarm.add('web', 'cpu:50%,min:20,max:20,interval:1s')
  await swarm.run(3)
  t.is(swarm.reads.length, CONCURRENT_READS_MAX)
  await swarm.autoscaler[Symbol.asyncDispose]()
  await swarm.run(1)
  t.is(swarm.autoscalerClock.pending, 0)
})
