/* Tests that the planner's work follows the change, by counting the objects that it reads. */
import test from 'ava'
import * as fc from 'fast-check'
import { at, defined } from '../../base/assert.ts'
import { seededRandom } from '../../base/random.ts'
import { LATEST_FORMAT } from '../../store/format.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { Store } from '../../store/store.ts'
import type { Indexes, TableName } from '../../store/tables.ts'
import type { Task, TaskState } from '../../store/tables/tasks.ts'
import { clusterDraft, nodeDraft, serviceSpec, taskSpec } from '../../store/testing/fixtures.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { createService, removeService, updateService } from '../commands/commands.ts'
import { buildRequirements } from '../scheduler/requirements.ts'
import { Planner } from './planner.ts'
import { NodeUsage } from '../plan/node-usage.ts'
import { Ranking, rankNodes } from '../scheduler/ranking.ts'
import { ManualClock } from '../testing/manual-clock.ts'
import { withImage } from '../testing/specs.ts'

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

const LIMITS = { actions: 200, nodes: 50, services: 100, slots: 600, rankedNodes: 1_000 }

/** A planner on 10 nodes, without agents. */
class Swarm {
  store = new CountingStore()
  taskWrites = 0
  readonly #planner: Planner

  constructor(limits = LIMITS) {
    const cluster = clusterDraft({ subnetSize: 22 })
    const nodes = Array.from({ length: 10 }, (_, number) => nodeDraft(`n${number}`))
    this.#apply([
      { type: 'create', table: 'cluster', object: cluster },
      ...nodes.map((object): Action => ({ type: 'create', table: 'nodes', object })),
    ])
    const reachability = { lastReachableMs: () => 0 }
    const components = { store: this.store, clock: new ManualClock(), random: seededRandom(1) }
    this.#planner = new Planner({ ...components, reachability }, { nodeId: 'n0', limits })
    this.store.onCommit((commit) => {
      if (commit.type !== 'changes') return
      this.taskWrites += commit.changes.filter(({ table }) => table === 'tasks').length
    })
    this.readsFor([])
  }

  /** Applies `actions`, plans until there is no work left, and returns the objects read. */
  readsFor(actions: readonly Action[]) {
    const before = this.store.reads
    if (actions.length > 0) this.#apply(actions)
    for (let passes = 0; this.#planner.hasWork; passes += 1) {
      if (passes === 1_000) throw new Error('the planner does not come to rest')
      this.applyPass()
    }
    return this.store.reads - before
  }

  applyPass(actions: readonly Action[] = []) {
    if (actions.length > 0) this.#apply(actions)
    const pass = this.#planner.plan()
    if (pass.actions.length > 0) this.#apply(pass.actions)
  }

  setAvailability(id: string, Availability: 'active' | 'pause'): Action[] {
    const { meta, ...node } = defined(this.store.get('nodes', id), id)
    const object = { ...node, spec: { ...node.spec, Availability } }
    return [{ type: 'update', table: 'nodes', object, version: meta.version }]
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

test('a ranking that takes several passes delays only the first tasks of each service', (t) => {
  const swarm = new Swarm({ ...LIMITS, rankedNodes: 3 })
  const names = ['a', 'b', 'c']
  swarm.readsFor(
    names.flatMap((id) => createService(swarm.store, { id, spec: serviceSpec(id, 1_000) })),
  )
  for (const name of names) {
    const perNode = Map.groupBy(swarm.tasks(name), ({ nodeId }) => nodeId)
    t.deepEqual(
      [...perNode.values()].map(({ length }) => length),
      Array(10).fill(100),
    )
  }
  // A batch that waits for its ranking is written twice. Each service is ranked twice at most.
  t.true(swarm.taskWrites <= 3_000 + 6 * LIMITS.actions, `${swarm.taskWrites} writes`)
})

test('a ranking finishes, and is up to date, although nodes change in each of its passes', (t) => {
  const swarm = new Swarm({ ...LIMITS, rankedNodes: 3 })
  swarm.applyPass(createService(swarm.store, { id: 'web', spec: serviceSpec('web', 14) }))
  for (const id of ['n0', 'n9', 'n4']) swarm.applyPass(swarm.setAvailability(id, 'pause'))
  const nodeIds = swarm.tasks('web').map(({ nodeId }) => nodeId)
  t.deepEqual(
    nodeIds.toSorted(),
    [1, 2, 3, 5, 6, 7, 8].flatMap((n) => [`n${n}`, `n${n}`]),
  )
})

test('small services do not wait for a large one if a pass cannot rank them all', (t) => {
  const swarm = new Swarm({ ...LIMITS, rankedNodes: 15 })
  const create = (id: string, replicas = 1) =>
    createService(swarm.store, { id, spec: serviceSpec(id, replicas) })
  swarm.applyPass(create('large', 2_000))
  swarm.applyPass([...create('a'), ...create('b')])
  swarm.applyPass()
  const states = ['a', 'b'].map((id) => at(swarm.tasks(id), 0).status.state)
  t.deepEqual(states, ['assigned', 'assigned'])
  swarm.readsFor([])
  t.true(swarm.taskWrites <= 2_003 + LIMITS.actions, `${swarm.taskWrites} writes`)
})

test('large services make progress while others are retried in every pass', (t) => {
  const swarm = new Swarm({ ...LIMITS, rankedNodes: 15 })
  const Mounts = [{ Type: 'volume', Source: '{{.Service.Name}}', Target: '/data' }] as const
  const TaskTemplate = taskSpec({
    ContainerSpec: { Image: 'db', Mounts },
    Placement: { Constraints: ['node.labels.ssd==yes'] },
  })
  for (const name of ['a', 'b', 'c']) swarm.create(name, 1, { TaskTemplate })
  swarm.create('batch', 50, { TaskTemplate: taskSpec({ RestartPolicy: { Condition: 'none' } }) })
  for (const [id, replicas] of Object.entries({ older: 5_000, younger: 600 })) {
    swarm.applyPass(createService(swarm.store, { id, spec: serviceSpec(id, replicas) }))
  }
  // Each task that ends releases resources, which makes the scheduler retry the three services.
  const status = { state: 'complete', timestamp: '', message: '' } as const
  for (const { id, nodeId } of swarm.tasks('batch')) {
    swarm.applyPass([{ type: 'observeTask', id, nodeId, status }])
  }
  const placed = (id: string) => swarm.tasks(id).filter(({ nodeId }) => nodeId !== '').length
  t.is(placed('younger'), 600)
  t.true(placed('older') >= 1_000, `${placed('older')} placed`)
})

test('reports do not restart the ranking for a pending task of an earlier spec', (t) => {
  const swarm = new Swarm({ ...LIMITS, rankedNodes: 3 })
  swarm.readsFor(swarm.setAvailability('n0', 'pause'))
  swarm.create('web', 10, { TaskTemplate: taskSpec({ Placement: { MaxReplicas: 1 } }) })
  swarm.update('web', (spec) => ({ ...spec, Labels: { team: 'a' } }))
  const { id, nodeId } = defined(
    swarm.tasks('web').find((task) => task.nodeId === 'n1'),
    'task',
  )
  swarm.applyPass(swarm.setAvailability('n0', 'active'))
  for (const message of ['a', 'b', 'c']) {
    const status = { state: 'running', timestamp: '', message } as const
    swarm.applyPass([{ type: 'observeTask', id, nodeId, status }])
  }
  t.is(new Set(swarm.tasks('web').flatMap((task) => task.nodeId || [])).size, 10)
})

test('the planner comes to rest while several services wait for a volume’s handover', (t) => {
  const swarm = new Swarm({ ...LIMITS, rankedNodes: 15 })
  const Mounts = [{ Type: 'volume', Source: '{{.Service.Name}}', Target: '/data' }] as const
  const TaskTemplate = taskSpec({
    ContainerSpec: { Image: 'db', Mounts },
    Placement: { Constraints: ['node.id==n1'], MaxReplicas: 1 },
  })
  for (const name of ['a', 'b']) {
    swarm.create(name, 1, { TaskTemplate })
    swarm.report(at(swarm.tasks(name), 0), 'running')
    swarm.readsFor(removeService(swarm.store, name))
    const spec = serviceSpec(name, 2, { TaskTemplate })
    swarm.readsFor(createService(swarm.store, { id: `new-${name}`, spec }))
  }
  const [first, second] = swarm.tasks('new-b').toSorted((a, b) => a.slot - b.slot)
  t.regex(first?.status.err ?? '', /^waiting for node .* a previous task/)
  t.regex(second?.status.err ?? '', /^no suitable node/)
  swarm.report(at(swarm.tasks('b'), 0), 'shutdown')
  t.is(swarm.store.get('tasks', first?.id ?? '')?.nodeId, 'n1')
})

test('a slot is refilled as soon as its only task has been told to stop', (t) => {
  const swarm = new Swarm()
  swarm.create('web', 1)
  const task = at(swarm.tasks('web'), 0)
  swarm.report(task, 'running')
  swarm.readsFor([{ type: 'desireTask', id: task.id, desiredState: 'shutdown' }])
  const desired = swarm.tasks('web').map(({ desiredState }) => desiredState)
  t.deepEqual(desired.toSorted(), ['running', 'shutdown'])
})

test('the planner comes to rest when tasks of two spec versions fit nowhere', (t) => {
  for (const rankedNodes of [3, 15]) {
    const swarm = new Swarm({ ...LIMITS, rankedNodes })
    swarm.create('web', 1, OVERSIZED)
    swarm.update('web', (spec) => ({ ...spec, Mode: { Replicated: { Replicas: 2 } } }))
    const tasks = swarm.tasks('web')
    t.is(new Set(tasks.map(({ specVersion }) => specVersion)).size, 2)
    t.true(tasks.every(({ status }) => status.err?.includes('insufficient resources')))
  }
})

test('a ranking that follows changes of nodes and their load agrees with a new one', async (t) => {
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
  const anyChange = fc.tuple(
    fc.constantFrom('place', 'place', 'place', 'stop', 'other', 'label', 'pause', 'remove'),
    fc.nat(30),
    anyNode,
  )
  const failuresOn = (nodeId: string) => (nodeId === 'n1' ? 5 : 0)
  await fc.assert(
    fc.property(
      fc.array(anyNode, { minLength: 1, maxLength: 12 }),
      fc.array(anyChange, { size: 'medium' }),
      (labels, changes) => {
        const usages = labels.map((Labels, number) => {
          const node = at(swarm.store.list('nodes'), 0)
          return new NodeUsage({ ...node, id: `n${number}`, spec: { ...node.spec, Labels } })
        })
        const ranking = new Ranking(requirements, failuresOn)
        for (const usage of usages) ranking.update(usage)
        for (const [kind, number, Labels] of changes) {
          const best = ranking.best()
          t.is(best?.node.id, rankNodes(requirements, usages, failuresOn)[0]?.usage.node.id)
          const position = number % usages.length
          let usage = (kind === 'place' && best) || at(usages, position)
          if (kind === 'remove' && usages.length > 1) {
            usages.splice(position, 1)
            ranking.remove(usage.node.id)
            continue
          }
          if (kind === 'label' || kind === 'pause') {
            const Availability = kind === 'pause' ? 'pause' : 'active'
            const spec = { ...usage.node.spec, Labels, Availability } as const
            usage = new NodeUsage({ ...usage.node, spec }, usage)
            usages[position] = usage
          } else if (kind === 'other') usage.add({ ...task, serviceId: 'other' })
          else if (kind === 'place') usage.add(task)
          else if (usage.countOf('web') > 0) usage.remove(task)
          ranking.update(usage)
        }
      },
    ),
    { numRuns: 50 },
  )
})
