/* Tests that the planner's work follows the change, by counting the objects that it reads. */
import test from 'ava'
import * as fc from 'fast-check'
import { at, defined } from '../base/assert.ts'
import { seededRandom } from '../base/random.ts'
import { LATEST_FORMAT } from '../store/format.ts'
import type { ServiceSpec } from '../store/specs/spec.ts'
import { Store } from '../store/store.ts'
import type { Indexes, TableName } from '../store/tables.ts'
import type { Task, TaskState } from '../store/tables/tasks.ts'
import { clusterDraft, nodeDraft, serviceSpec, taskSpec } from '../store/testing/fixtures.ts'
import type { Action } from '../store/transactions/transaction.ts'
import { createService, removeService, updateService } from './commands/commands.ts'
import { Planner } from './planner.ts'
import { buildRequirements } from './scheduler/filters.ts'
import { NodeUsage } from './scheduler/node-usage.ts'
import { Ranking, rankNodes } from './scheduler/ranking.ts'
import { ManualClock } from './testing/manual-clock.ts'
import { withImage } from './testing/specs.ts'

const OVERSIZED = { TaskTemplate: taskSpec({ Resources: { Reservations: { NanoCPUs: 1e12 } } }) }

class CountingStore extends Store {
  reads = 0

  override get<T extends TableName>(table: T, id: string) {
    this.reads += 1
    return super.get(table, id)
  }

  override list<T extends TableName>(table: T) {
    return this.#count(super.list(table))
  }

  override find<T extends TableName>(table: T, index: keyof Indexes[T] & string, key: string) {
    return this.#count(super.find(table, index, key))
  }

  #count<T>(objects: T[]) {
    this.reads += objects.length
    return objects
  }
}

/** A planner on 10 nodes, without agents. */
class Swarm {
  store = new CountingStore()
  readonly #planner: Planner

  constructor() {
    const cluster = clusterDraft({ format: LATEST_FORMAT, subnetSize: 22 })
    const nodes = Array.from({ length: 10 }, (_, number) => nodeDraft(`n${number}`))
    this.#apply([
      { type: 'create', table: 'cluster', object: cluster },
      ...nodes.map((object): Action => ({ type: 'create', table: 'nodes', object })),
    ])
    const reachability = { lastReachableMs: () => 0 }
    const components = { store: this.store, clock: new ManualClock(), random: seededRandom(1) }
    this.#planner = new Planner({ ...components, reachability }, { nodeId: 'n0' })
    this.readsFor([])
  }

  /** Applies `actions`, plans until there is no work left, and returns the objects read. */
  readsFor(actions: readonly Action[]) {
    const before = this.store.reads
    if (actions.length > 0) this.#apply(actions)
    while (this.#planner.hasWork) {
      const pass = this.#planner.plan()
      if (pass.actions.length > 0) this.#apply(pass.actions)
    }
    return this.store.reads - before
  }

  create(name: string, replicas: number, fields?: Partial<ServiceSpec>) {
    return this.readsFor(
      createService(this.store, { id: name, spec: serviceSpec(name, replicas, fields) }),
    )
  }

  update(id: string, change: (spec: ServiceSpec) => ServiceSpec) {
    const { spec, specVersion: version } = defined(this.store.get('services', id), id)
    return this.readsFor(
      updateService(this.store, { id, version, spec: change(spec), rollback: false, at: '' }),
    )
  }

  /** Applies `actions` and returns those of the next pass, without applying them. */
  nextPass(actions: readonly Action[]) {
    this.#apply(actions)
    return this.#planner.plan().actions
  }

  report(task: Task, state: TaskState) {
    const status = { state, timestamp: '', message: '' }
    return this.readsFor([{ type: 'observeTask', id: task.id, nodeId: task.nodeId, status }])
  }

  tasks(serviceId: string) {
    return this.store.find('tasks', 'serviceId', serviceId)
  }

  #apply(actions: readonly Action[]) {
    const index = this.store.index + 1
    const transaction = { requestId: `r${index}`, at: '', actions }
    const result = this.store.applyTransaction(transaction, index, LATEST_FORMAT)
    if (!result.ok) throw new Error(result.message)
  }
}

test('creating a service reads as much in a full swarm as in an empty one', (t) => {
  const published = { EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 8080 }] } }
  const full = new Swarm()
  for (let number = 0; number < 100; number += 1) full.create(`other${number}`, 2)
  full.create('pending', 500, OVERSIZED)
  t.is(full.create('web', 3, published), new Swarm().create('web', 3, published))
})

test('a task’s report and its removal do not touch other tasks, even pending ones', (t) => {
  const reads = [0, 500].map((others) => {
    const swarm = new Swarm()
    swarm.create('pending', others, OVERSIZED)
    swarm.create('web', others + 1)
    swarm.create('small', 1)
    const [first, small] = [at(swarm.tasks('web'), 0), at(swarm.tasks('small'), 0)]
    const removal = removeService(swarm.store, 'small')
    return [
      swarm.report(first, 'running'),
      swarm.readsFor(removal),
      swarm.report(small, 'shutdown'),
    ]
  })
  t.deepEqual(reads[1], reads[0])
})

test('hundreds of services that fit nowhere do not delay a new one after a node changes', (t) => {
  const swarm = new Swarm()
  for (let number = 0; number < 520; number += 1) swarm.create(`large${number}`, 1, OVERSIZED)
  const { meta, ...node } = at(swarm.store.list('nodes'), 0)
  const object = { ...node, spec: { ...node.spec, Labels: { zone: 'a' } } }
  const actions = swarm.nextPass([
    { type: 'update', table: 'nodes', object, version: meta.version },
    ...createService(swarm.store, { id: 'web', spec: serviceSpec('web') }),
  ])
  const states = actions.flatMap((action) =>
    action.type === 'create' && action.table === 'tasks' ? action.object.status.state : [],
  )
  t.deepEqual(states, ['assigned'])
})

test('the work of creating, updating and scaling down grows in proportion to the replicas', (t) => {
  const [small = [], large = []] = [500, 2_000].map((replicas) => {
    const swarm = new Swarm()
    const reads = [
      swarm.create('web', replicas, { UpdateConfig: { Parallelism: 1 } }),
      swarm.update('web', (spec) => withImage(spec, 'web:2')),
      swarm.update('web', (spec) => ({ ...spec, Mode: { Replicated: { Replicas: 1 } } })),
    ]
    const slots = swarm.tasks('web').filter(({ desiredState }) => desiredState !== 'remove')
    t.is(new Set(slots.map(({ slot }) => slot)).size, 1)
    return reads
  })
  // Four times the replicas would take sixteen times the work if it were quadratic.
  for (const [step, reads] of large.entries()) t.true(reads < 5 * at(small, step), `step ${step}`)
})

test('an update that fits nowhere does not measure a node once for each of its replicas', (t) => {
  const [small = 0, large = 0] = [100, 400].map((replicas) => {
    const swarm = new Swarm()
    swarm.create('web', replicas, { UpdateConfig: { Parallelism: 1, Order: 'start-first' } })
    const reads = swarm.update('web', (spec) => ({ ...spec, ...OVERSIZED }))
    t.is(swarm.tasks('web').length, replicas + 1)
    return reads
  })
  t.true(large < 5 * small, `${small} and ${large} reads`)
})

test('a ranking that follows changes of load agrees with a new one', (t) => {
  const swarm = new Swarm()
  const Preferences = ['zone', 'rack'].map((key) => ({
    Spread: { SpreadDescriptor: `node.labels.${key}` },
  }))
  swarm.create('web', 1, { TaskTemplate: taskSpec({ Placement: { Preferences, MaxReplicas: 2 } }) })
  const task = at(swarm.tasks('web'), 0)
  const requirements = buildRequirements(task, at(swarm.store.list('services'), 0), swarm.store)
  const anyNode = fc.record({
    zone: fc.constantFrom('a', 'b'),
    rack: fc.constantFrom('1', '2', ''),
  })
  const anyChange = fc.tuple(fc.constantFrom('place', 'place', 'stop', 'other'), fc.nat(30))
  const failuresOn = (nodeId: string) => (nodeId === 'n1' ? 5 : 0)
  fc.assert(
    fc.property(
      fc.array(anyNode, { minLength: 1, maxLength: 12 }),
      fc.array(anyChange, { size: 'medium' }),
      (labels, changes) => {
        const usages = labels.map((Labels, number) => {
          const node = at(swarm.store.list('nodes'), 0)
          return new NodeUsage({ ...node, id: `n${number}`, spec: { ...node.spec, Labels } })
        })
        const ranking = new Ranking(requirements, usages, failuresOn)
        for (const [kind, number] of changes) {
          const best = ranking.best()
          t.is(best?.node.id, rankNodes(requirements, usages, failuresOn)[0]?.usage.node.id)
          const usage = (kind === 'place' && best) || at(usages, number % usages.length)
          if (kind === 'other') usage.add({ ...task, serviceId: 'other' })
          else if (kind === 'place') usage.add(task)
          else if (usage.countOf('web') > 0) usage.remove(task)
          ranking.update(usage)
        }
      },
    ),
    { numRuns: 50 },
  )
})
