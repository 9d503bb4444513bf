import test from 'ava'
import * as fc from 'fast-check'
import { assert, defined } from '../../base/assert.ts'
import type { ServiceSpec, TaskSpec } from '../../store/specs/spec.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { FIXTURE_TIME, nodeDraft, serviceSpec, taskSpec } from '../../store/testing/fixtures.ts'
import { createNetwork } from '../commands/network-commands.ts'
import { Observations } from '../plan/observations.ts'
import { Plan } from '../plan/plan.ts'
import { NodeUsage, hostPortKeys } from '../plan/node-usage.ts'
import { isUnassigned, shouldRun } from '../model/task-state.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { volume, withImage, withMounts } from '../testing/specs.ts'
import { Fixture, MOVE, database } from '../testing/volume-fixture.ts'
import { changedLoad, changedSpec, isNodeChange, isServiceChange, type Change } from './changes.ts'
import { explain, type Explanation } from './explain.ts'
import { slotName } from '../../store/task-names.ts'

const MIB = 1024 ** 2
const PINNED = { 'skein.volumes': 'pin' }

interface NodeShape {
  readonly memoryMib?: number
  readonly labels?: Readonly<Record<string, string>>
  readonly description?: Partial<Node['description']>
}

/** Starts a swarm whose nodes have the IDs `n0`, `n1` … and the hostnames `pi-0`, `pi-1` … */
async function swarmOf(...shapes: readonly NodeShape[]): Promise<FakeSwarm> {
  const swarm = new FakeSwarm()
  for (const [index, { memoryMib = 1024, labels = {}, description }] of shapes.entries()) {
    const node = nodeDraft('')
    const resources = { nanoCpus: 4e9, memoryBytes: memoryMib * MIB }
    swarm.addNode(`n${index}`, {
      spec: { ...node.spec, Labels: labels },
      description: { ...node.description, hostname: `pi-${index}`, resources, ...description },
    })
  }
  await swarm.start(0)
  return swarm
}

async function deploy(swarm: FakeSwarm, spec: ServiceSpec): Promise<string> {
  const id = swarm.createService(spec)
  await swarm.settle()
  return id
}

function web(
  replicas: number,
  template: Partial<TaskSpec> = {},
  fields: Partial<ServiceSpec> = {},
): ServiceSpec {
  return serviceSpec('web', replicas, { TaskTemplate: taskSpec(template), ...fields })
}

function memory(mib: number): Partial<TaskSpec> {
  return { Resources: { Reservations: { MemoryBytes: mib * MIB } } }
}

function constraints(...Constraints: string[]): Partial<TaskSpec> {
  return { Placement: { Constraints } }
}

function hostPort(PublishedPort: number): Partial<ServiceSpec> {
  return { EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort, PublishMode: 'host' }] } }
}

function explainNow(swarm: FakeSwarm, serviceId: string, slot?: number): Promise<Explanation> {
  const nowMs = swarm.clock.monotonicMs()
  const observations = new Observations(nowMs)
  observations.adoptFailures(swarm.control.failureCounts() ?? [], nowMs)
  const plan = new Plan(swarm.store, { nowMs, at: FIXTURE_TIME, random: swarm.random })
  const task = swarm.tasks(serviceId).find((one) => one.slot === slot && shouldRun(one))
  return explain(plan, { service: swarm.service(serviceId), task }, observations)
}

function rejections({ placement }: Explanation): Record<string, string[]> {
  return Object.fromEntries(
    (placement?.verdicts ?? []).map(({ node, obstacles }) => [
      node.description.hostname,
      obstacles.map(({ text }) => text),
    ]),
  )
}

function advice({ placement }: Explanation): string[] {
  return (placement?.advice ?? []).map(({ text, places }) => `${places}: ${text}`)
}

function waits(explanation: Explanation): string[] {
  return explanation.waits.map(({ tasks, reason }) => [...tasks.map(slotName), reason].join(' '))
}

function ranking({ placement }: Explanation): string[] {
  return (placement?.verdicts ?? []).flatMap(({ node, ranking: rank }) => (rank ? node.id : []))
}

test('each node shows every obstacle with its numbers, and the smallest changes come first', async (t) => {
  const swarm = await swarmOf(
    { labels: { zone: 'roof' } },
    { labels: { zone: 'cellar' } },
    { memoryMib: 256 },
  )
  await deploy(swarm, {
    ...web(1, { ...memory(552), ...constraints('node.labels.zone==roof') }),
    Name: 'db',
  })
  swarm.setAvailability('n2', 'drain')
  const id = await deploy(
    swarm,
    web(1, { ...memory(512), ...constraints('node.labels.zone==roof') }),
  )
  const explanation = await explainNow(swarm, id)
  t.is(explanation.summary, '0 of 1 replica running')
  t.deepEqual(waits(explanation), ['web.1 no suitable node'])
  t.deepEqual(rejections(explanation), {
    'pi-0': ['needs 512MiB of memory, 472MiB of 1GiB free'],
    'pi-1': ['needs node.labels.zone==roof, but it is "cellar"'],
    'pi-2': [
      'the node is drained',
      'needs 512MiB of memory, 256MiB of 256MiB free',
      'needs node.labels.zone==roof, but the label is not set',
    ],
  })
  t.deepEqual(
    explanation.placement?.advice.map(({ text, commands, notes }) => [text, ...commands, ...notes]),
    [
      ['free 40MiB of memory on pi-0', 'reserved there by db.1 (552MiB)'],
      [
        'lower the reservation to 472MiB of memory',
        'skein service update --reserve-memory 472M web',
      ],
      [
        'remove the constraint node.labels.zone==roof',
        'skein service update --constraint-rm node.labels.zone==roof web',
      ],
      ['set the label zone=roof on pi-1', 'skein node update --label-add zone=roof pi-1'],
      ['add a node with the same resources and labels as pi-0'],
    ],
  )
})

test('a node that fails several filters gets one suggestion with all the changes', async (t) => {
  const swarm = await swarmOf({ labels: { disk: 'hdd' } })
  swarm.setAvailability('n0', 'pause')
  const id = await deploy(swarm, web(1, constraints('node.labels.zone == the roof', 'zone==roof')))
  const explanation = await explainNow(swarm, id)
  t.regex(
    rejections(explanation)['pi-0']?.[2] ?? '',
    /key is unknown .* write node\.labels\.zone\)/,
  )
  t.deepEqual(explanation.placement?.advice[0]?.commands, [
    "skein node update --availability active --label-add 'zone=the roof' pi-0",
    'skein service update --constraint-rm zone==roof web',
  ])
})

test('with several pending replicas, each suggestion says how many it places', async (t) => {
  const swarm = await swarmOf({}, {})
  const id = await deploy(swarm, web(7, memory(500)))
  const explanation = await explainNow(swarm, id)
  t.deepEqual(advice(explanation), [
    '2: lower the reservation to 341MiB of memory',
    '3: lower the reservation to 256MiB of memory',
    '2: add a node with the same resources and labels as pi-0',
  ])
  t.deepEqual(explanation.placement?.advice[0]?.notes, ['replaces 4 running tasks'])

  const limited = await deploy(swarm, {
    ...web(7, { Placement: { MaxReplicas: 1 } }),
    Name: 'limited',
  })
  const second = await explainNow(swarm, limited)
  t.deepEqual(rejections(second)['pi-0'], ['has 1 replica, and the limit is 1 per node'])
  t.deepEqual(advice(second).slice(0, 2), [
    '2: allow 2 replicas per node',
    '5: allow 4 replicas per node',
  ])
})

test('ports, platforms, CPUs, generic resources and runtimes are described', async (t) => {
  const resources = { nanoCpus: 1e9, memoryBytes: MIB, generic: [{ kind: 'gpu', count: 1 }] }
  const swarm = await swarmOf(
    {},
    { description: { resources, platform: { os: 'linux', architecture: 'aarch64' } } },
    {
      description: {
        executor: { name: 'none', isolation: '', reason: 'no crun', needs: 'chroot' },
      },
    },
  )
  await deploy(swarm, { ...web(1, constraints('node.id==n0'), hostPort(80)), Name: 'proxy' })
  const GenericResources = [{ DiscreteResourceSpec: { Kind: 'gpu', Value: 2 } }]
  const template = {
    Resources: { Reservations: { NanoCPUs: 1.5e9, GenericResources } },
    Placement: { Platforms: [{ OS: 'linux', Architecture: 'amd64' }] },
  }
  const explanation = await explainNow(swarm, await deploy(swarm, web(1, template, hostPort(80))))
  t.deepEqual(rejections(explanation), {
    'pi-0': ['needs 2 gpu, the node has none', 'port 80/tcp is in use by proxy.1'],
    'pi-1': [
      'needs 1.5 CPUs, 1 of 1 free',
      'needs 2 gpu, 1 of 1 free',
      'the image is for linux/amd64, but the node is linux/aarch64',
    ],
    'pi-2': [
      'cannot run containers (no crun), and its daemon lacks --isolation chroot',
      'needs 2 gpu, the node has none',
    ],
  })
  t.is(advice(explanation)[0], '1: remove the gpu reservation and free port 80/tcp on pi-0')
})

test('a missing runtime is distinguished from a broken one', async (t) => {
  const runtimes = [{ name: 'gvisor', state: 'failed', problem: 'runsc is not installed' }] as const
  const swarm = await swarmOf({}, { description: { runtimes } })
  const id = await deploy(swarm, web(1, { RunOptions: { runtime: 'gvisor' } }))
  const explanation = await explainNow(swarm, id)
  t.deepEqual(rejections(explanation), {
    'pi-0': ['has no runtime "gvisor" (it has process)'],
    'pi-1': ['runtime "gvisor" does not work: runsc is not installed'],
  })
  t.is(advice(explanation)[0], '1: repair the runtime "gvisor" on pi-1')
})

test('advice warns of evictions and of services that could take the room', async (t) => {
  const swarm = await swarmOf({ labels: { zone: 'cellar' } })
  await deploy(swarm, { ...web(1, constraints('node.labels.zone==cellar')), Name: 'pump' })
  const onRoof = { ...memory(600), ...constraints('node.labels.zone==roof') }
  await deploy(swarm, { ...web(1, onRoof), Name: 'camera' })
  const { placement } = await explainNow(swarm, await deploy(swarm, web(1, onRoof)))
  t.deepEqual(placement?.advice.find(({ text }) => text.startsWith('set the label'))?.notes, [
    'evicts pump.1, whose constraints would no longer be met',
    'camera may take the room first',
  ])
})

test('the node ranked first gets the next replica, with spread and recent failures', async (t) => {
  const swarm = await swarmOf(...['a', 'a', 'a', 'b'].map((zone) => ({ labels: { zone } })))
  const template = {
    Placement: { Preferences: [{ Spread: { SpreadDescriptor: 'node.labels.zone' } }] },
    RestartPolicy: { Delay: 0 },
  }
  const id = await deploy(swarm, web(1, template))
  for (let replicas = 2; replicas <= 6; replicas += 1) {
    const [expected] = ranking(await explainNow(swarm, id))
    swarm.updateService(id, (spec) => ({ ...spec, Mode: { Replicated: { Replicas: replicas } } }))
    await swarm.settle()
    t.is(swarm.running(id).find(({ slot }) => slot === replicas)?.nodeId, expected)
  }
  t.deepEqual(ranking(await explainNow(swarm, id)), ['n0', 'n1', 'n2', 'n3'])

  const crashing = await deploy(swarm, {
    ...web(4, { RestartPolicy: { Delay: 0 } }),
    Name: 'crashing',
  })
  for (let failure = 0; failure < 5; failure += 1) {
    swarm.endTask(
      defined(
        swarm.running(crashing).find(({ nodeId }) => nodeId === 'n0'),
        'task',
      ),
      'failed',
    )
    await swarm.settle()
  }
  const last = (await explainNow(swarm, crashing)).placement?.verdicts.at(-1)
  t.like(last, { node: { id: 'n0' }, ranking: { rank: 4, score: { failures: 5 } } })
})

test('a running task is ranked without counting itself', async (t) => {
  const swarm = await swarmOf({}, {})
  const id = await deploy(swarm, web(2, memory(1000)))
  const explanation = await explainNow(swarm, id, 2)
  t.is(explanation.summary, 'running on pi-1')
  t.deepEqual(ranking(explanation), ['n1'])
  t.deepEqual([...waits(explanation), ...advice(explanation)], [])
})

test('a pinned task waits for the node that has its volume', async (t) => {
  const swarm = await swarmOf({}, {})
  const id = await deploy(swarm, withMounts(web(1, {}, { Labels: PINNED }), volume('data')))
  swarm.setAvailability('n0', 'drain')
  await swarm.settle()
  const explanation = await explainNow(swarm, id)
  t.regex(
    waits(explanation).join(),
    /^web\.1 waiting for node pi-0, which has volume data .*drained$/,
  )
  t.deepEqual(rejections(explanation), {
    'pi-0': ['the node is drained'],
    'pi-1': ['needs volume data on pi-0'],
  })
  t.deepEqual(advice(explanation), [
    '1: make pi-0 active',
    '1: let the service start without its data',
  ])
})

test('a successor is explained as if it had the room of the task that it replaces', async (t) => {
  const swarm = await swarmOf({})
  swarm.behaviours.set('web:2', 'wait')
  const id = await deploy(swarm, web(1, memory(1000)))
  swarm.updateService(id, (spec) => withImage(spec, 'web:2'))
  await swarm.settle()
  t.deepEqual(waits(await explainNow(swarm, id)), [
    'an update is under way, with 1 task left to replace',
    'web.1 waiting for its node to prepare it, while the previous task still runs',
  ])
  const Placement = { Constraints: ['node.labels.disk==ssd'] }
  swarm.updateService(id, (spec) => ({
    ...spec,
    TaskTemplate: { ...spec.TaskTemplate, Placement },
  }))
  await swarm.settle()
  const text = advice(await explainNow(swarm, id)).join()
  t.regex(text, /disk=ssd/)
  t.notRegex(text, /memory/)
})

test('a task that waits for a stopping task gets no advice', async (t) => {
  const swarm = await swarmOf({})
  swarm.behaviours.set('web:1', 'hang')
  const id = await deploy(swarm, web(1))
  const Labels = { 'skein.download-first': 'off' }
  const large = await deploy(swarm, { ...web(1, memory(1000)), Name: 'large', Labels })
  for (const one of [id, large]) swarm.updateService(one, (spec) => withImage(spec, 'web:2'))
  await swarm.settle()
  t.deepEqual(waits(await explainNow(swarm, id)), [
    'an update is under way, with 0 tasks left to replace',
    'web.1 waiting for the previous task to stop',
  ])
  const explanation = await explainNow(swarm, large)
  t.is(waits(explanation).at(-1), 'large.1 waiting for a stopping task to make room')
  t.deepEqual(advice(explanation), [])
})

test('a task that has a node shows what its node is waiting for', async (t) => {
  const swarm = await swarmOf({})
  swarm.behaviours.set('web:1', 'wait')
  const id = await deploy(swarm, web(2))
  const task = defined(
    swarm.tasks(id).find(({ slot }) => slot === 2),
    'task',
  )
  const err = 'waiting for a lease: another node holds it'
  const status = { state: 'ready', timestamp: '', message: 'prepared', err } as const
  swarm.write([{ type: 'observeTask', id: task.id, nodeId: task.nodeId, status }])
  t.deepEqual(waits(await explainNow(swarm, id)), ['web.1 starting up (preparing)', `web.2 ${err}`])
})

test('a node that is down is named, and bringing it back is suggested', async (t) => {
  const swarm = await swarmOf({}, { labels: { zone: 'roof' } })
  const id = await deploy(swarm, web(1, constraints('node.labels.zone==roof')))
  swarm.unreachable.add('n1')
  await swarm.clock.advance(11_000)
  const explanation = await explainNow(swarm, id)
  t.deepEqual(waits(explanation), [
    'web.1 no suitable node',
    'web.1 its node is down, and keeps the task until a successor runs',
  ])
  t.regex(rejections(explanation)['pi-1']?.join() ?? '', /^the node is down/)
  t.true(advice(explanation).includes('1: bring pi-1 back online'))
})

test('a paused update and a task that will not restart show the error', async (t) => {
  const swarm = await swarmOf({})
  const id = await deploy(swarm, web(2, { RestartPolicy: { Condition: 'none' } }))
  swarm.updateService(id, (spec) => withImage(spec, 'web:2'))
  await swarm.settle(150)
  const task = defined(
    swarm.running(id).find(({ spec }) => spec.ContainerSpec.Image === 'web:2'),
    'new task',
  )
  const status = {
    state: 'failed',
    timestamp: '',
    message: '',
    err: 'task: non-zero exit (3)',
  } as const
  swarm.write([{ type: 'observeTask', id: task.id, nodeId: task.nodeId, status }])
  await swarm.settle()
  const [update, ended] = (await explainNow(swarm, id)).waits
  t.regex(update?.reason ?? '', /^update paused due to failure/)
  t.regex(update?.advice ?? '', /skein service rollback web$/)
  t.regex(ended?.reason ?? '', /failed, and the restart policy allows no further attempt/)
  t.deepEqual([update?.error, ended?.error], [status.err, status.err])
})

test('a port that another service holds, and a full network, block the whole service', async (t) => {
  const swarm = await swarmOf({})
  const EndpointSpec = { Ports: [{ TargetPort: 80, PublishedPort: 8080 }] }
  await deploy(swarm, { ...web(1, {}, { EndpointSpec }), Name: 'first' })
  const object = { id: 'second', spec: web(1, {}, { EndpointSpec }), specVersion: 0 }
  swarm.write([{ type: 'create', table: 'services', object }])
  await swarm.settle()
  t.regex(
    waits(await explainNow(swarm, 'second')).join(),
    /^web\.1 port '8080' is already in use by service 'first'/,
  )

  const spec = {
    Name: 'lan',
    Driver: 'macvlan',
    Options: { parent: 'eth0' },
    IPAM: { Config: [{ Subnet: '192.168.7.0/29' }] },
  }
  swarm.write(createNetwork(swarm.store, { id: 'lan', spec }))
  const onLan = { Networks: [{ Target: 'lan' }] }
  const full = await deploy(swarm, { ...web(6, onLan), Name: 'full' })
  t.deepEqual(waits(await explainNow(swarm, full)), ['full.6 network lan: no free address'])
  swarm.updateService(full, (old) => ({ ...old, Mode: { Replicated: { Replicas: 3 } } }))
  const late = await deploy(swarm, {
    ...web(4, { ...onLan, ...constraints('node.labels.a==b') }),
    Name: 'late',
  })
  t.is(advice(await explainNow(swarm, late))[0], '2: set the label a=b on pi-0')
})

test('a global service is judged node by node', async (t) => {
  const swarm = await swarmOf({}, { memoryMib: 256 }, { labels: { skip: 'yes' } })
  const Mode = { Global: {} }
  const id = await deploy(
    swarm,
    web(0, { ...memory(1000), ...constraints('node.labels.skip!=yes') }, { Mode }),
  )
  const explanation = await explainNow(swarm, id)
  t.is(explanation.summary, 'global, running on 1 of 3 nodes')
  t.deepEqual(waits(explanation), ['web.n1 rejected by its node'])
  t.deepEqual(rejections(explanation)['pi-0'], [])
  t.deepEqual(advice(explanation), ['1: lower the reservation to 256MiB of memory'])

  const nowhere = await deploy(swarm, {
    ...web(0, constraints('node.labels.a==b'), { Mode }),
    Name: 'nowhere',
  })
  t.is(advice(await explainNow(swarm, nowhere))[0], '1: set the label a=b on pi-0')
})

test('jobs, restored services, zero replicas and a missing leader are explained', async (t) => {
  const swarm = await swarmOf({})
  const Mode = { ReplicatedJob: { MaxConcurrent: 2, TotalCompletions: 5 } }
  const job = await deploy(swarm, {
    ...web(0, { RestartPolicy: { Condition: 'none' } }, { Mode }),
    Name: 'job',
  })
  swarm.endTask(defined(swarm.running(job)[0], 'task'), 'complete')
  await swarm.settle()
  const explanation = await explainNow(swarm, job)
  t.is(explanation.summary, 'job, 1 of 5 tasks completed, 2 running')
  t.deepEqual(waits(explanation), [
    '2 more tasks will start later, because the job runs 2 at a time (--max-concurrent)',
  ])

  const awaitedVolumes = [{ slot: 1, hostname: 'pi-0', volumes: ['data'] }]
  const object = { id: 'db', spec: { ...web(1), Name: 'db' }, specVersion: 0, awaitedVolumes }
  swarm.write([{ type: 'create', table: 'services', object }])
  t.deepEqual(waits(await explainNow(swarm, 'db')), [
    'restored from a backup and waiting for volume data on pi-0',
  ])

  const id = await deploy(swarm, web(0))
  t.like((await explainNow(swarm, id)).waits, [{ advice: 'skein service scale web=1' }])
  await swarm.depose()
  swarm.updateService(id, () => web(2))
  t.deepEqual(waits(await explainNow(swarm, id)), ['the leader has yet to create 2 tasks'])
})

const anyNode = fc.record({
  memoryMib: fc.constantFrom(256, 512, 1024),
  labels: fc.constantFrom({}, { zone: 'roof' }, { zone: 'cellar' }),
  architecture: fc.constantFrom('x86_64', 'x86_64', 'aarch64'),
  availability: fc.constantFrom('active', 'active', 'active', 'pause', 'drain'),
})

const anyService = fc
  .record({
    replicas: fc.integer({ min: 1, max: 4 }),
    memoryMib: fc.constantFrom(0, 200, 300, 600),
    NanoCPUs: fc.constantFrom(0, 0, 1.5e9),
    Constraints: fc.subarray(
      ['node.labels.zone==roof', 'node.labels.zone!=cellar', 'node.hostname!=pi-0'],
      { maxLength: 2 },
    ),
    MaxReplicas: fc.constantFrom(0, 0, 1),
    Platforms: fc.constantFrom([], [], [{ OS: 'linux', Architecture: 'amd64' }]),
    kind: fc.constantFrom('plain', 'plain', 'port', 'global', 'volume', 'pinned'),
  })
  .map(({ replicas, memoryMib, NanoCPUs, kind, MaxReplicas, ...Placement }) => {
    const template = {
      Resources: { Reservations: { MemoryBytes: memoryMib * MIB, NanoCPUs } },
      Placement: { ...Placement, MaxReplicas: kind === 'global' ? 0 : MaxReplicas },
    }
    const spec = web(replicas, template, {
      ...(kind === 'port' ? hostPort(80) : {}),
      ...(kind === 'global' ? { Mode: { Global: {} } } : {}),
      ...(kind === 'pinned' ? { Labels: PINNED } : {}),
    })
    return kind === 'volume' || kind === 'pinned'
      ? withMounts(spec, volume('data-{{.Task.Slot}}'))
      : spec
  })

/** Makes the changes in the swarm, as an operator would. */
function follow(swarm: FakeSwarm, serviceId: string, changes: readonly Change[]): void {
  for (const change of changes.filter(isNodeChange)) {
    const current = defined(swarm.store.get('nodes', change.node.id), 'node')
    const { id, spec, description } = changedLoad(
      { node: current, tasks: [], usage: new NodeUsage(current) },
      change,
    ).node
    if (change.type === 'add-node') swarm.addNode(id, { spec, description })
    else swarm.updateNode(id, () => ({ spec, description }))
    if (change.type !== 'free-port') continue
    const holders = swarm.store
      .find('tasks', 'nodeId', id)
      .filter((task) => shouldRun(task) && !isUnassigned(task) && hostPortKeys(task).length > 0)
    swarm.write(holders.map((task) => ({ type: 'remove', table: 'services', id: task.serviceId })))
  }
  swarm.updateService(serviceId, (spec) =>
    changes.filter(isServiceChange).reduce(changedSpec, spec),
  )
}

const anyWorld = fc.record({
  nodes: fc.array(anyNode, { minLength: 1, maxLength: 3 }),
  others: fc.array(anyService, { maxLength: 2 }),
  spec: anyService,
})

type World = ReturnType<typeof anyWorld.generate>['value']

/** Deploys the services while all nodes are active, and then changes their availability. */
async function build({ nodes, others, spec }: World) {
  const swarm = await swarmOf(
    ...nodes.map(({ architecture, ...shape }) => ({
      ...shape,
      description: { platform: { os: 'linux', architecture } },
    })),
  )
  for (const [index, other] of others.entries())
    swarm.createService({ ...other, Name: `other${index}` })
  await swarm.settle(10)
  const id = await deploy(swarm, spec)
  for (const [index, { availability }] of nodes.entries())
    swarm.setAvailability(`n${index}`, availability)
  await swarm.settle()
  return { swarm, id }
}

test('following any suggestion makes the real control plane start the promised tasks', async (t) => {
  const followed = new Set<string>()
  const property = fc.property(anyWorld, fc.nat(), async (world, choice) => {
    const { swarm, id } = await build(world)
    const {
      kind,
      task,
      verdicts,
      advice: all,
    } = defined((await explainNow(swarm, id)).placement, 'placement')
    if (kind === 'pending' && task.slot > 0) {
      assert(
        verdicts.every(({ obstacles }) => obstacles.length > 0),
        'every node rejects a pending task',
      )
    }
    // A suggestion promises nothing if it warns that another service may take the room.
    const promises = all.filter(({ rivals }) => rivals.length === 0)
    const chosen = promises[choice % promises.length]
    if (chosen === undefined) return
    const before = swarm.running(id).length
    follow(swarm, id, chosen.changes)
    if (kind === 'next' && task.slot > 0) {
      swarm.updateService(id, (old) => ({ ...old, Mode: { Replicated: { Replicas: before + 1 } } }))
    }
    const isKept = (): boolean => swarm.running(id).length >= before + chosen.places
    for (let round = 0; round < 12 && !isKept(); round += 1) await swarm.settle()
    assert(isKept(), `"${chosen.text}" starts ${chosen.places} in addition to ${before}`)
    for (const { type } of chosen.changes) followed.add(type)
  })
  await fc.assert(property, { numRuns: 40, seed: 1 })
  t.true(followed.size >= 6, `only these kinds of change were followed: ${[...followed].join()}`)
})

test('free memory is shown in the unit of the reservation', async (t) => {
  const swarm = new FakeSwarm()
  const { description } = nodeDraft('n0')
  const resources = { ...description.resources, memoryBytes: 24_102 * 1024 ** 2 }
  await swarm.start(1, { description: { ...description, hostname: 'big', resources } })
  const texts = []
  for (const mebibytes of [32_768, 24_200]) {
    const id = await deploy(swarm, { ...web(1, memory(mebibytes)), Name: `web${mebibytes}` })
    texts.push(rejections(await explainNow(swarm, id)))
  }
  t.deepEqual(texts, [
    { big: ['needs 32GiB of memory, 23.54GiB of 23.54GiB free'] },
    { big: ['needs 24200MiB of memory, 24102MiB of 23.54GiB free'] },
  ])
})

test('a remapped task avoids the nodes that cannot remap it', async (t) => {
  const executor = { name: 'crun+conmon', isolation: 'container', reason: '' }
  const runtimes = [{ name: 'gvisor', state: 'ready', isolation: 'sandbox' }] as const
  const swarm = await swarmOf(
    { description: { executor, remapProblem: 'the kernel is too old' } },
    { description: { executor, runtimes, defaultRuntime: 'gvisor' } },
  )
  const id = await deploy(swarm, web(1, { RunOptions: { userns: 'remap' } }))
  const reasons = rejections(await explainNow(swarm, id))
  t.deepEqual(reasons['pi-0'], ['cannot remap users: the kernel is too old'])
  t.regex(String(reasons['pi-1']), /^cannot remap users: a sandbox runtime .* --userns=host/)
})

test('a full disk has a remedy', async (t) => {
  const swarm = await swarmOf({ description: { isDiskFull: true } })
  const id = await deploy(swarm, web(1))
  t.regex(advice(await explainNow(swarm, id)).join(), /free disk space on pi-0/)
})

/** Drains the node of `db.1` while the only other node has a full disk. */
async function explainBlockedMove(): Promise<Explanation> {
  const f = await Fixture.start([database(MOVE)], 2)
  f.swarm.updateNode('n0', ({ description }) => ({
    description: { ...description, isDiskFull: true },
  }))
  f.swarm.setAvailability('n1', 'drain')
  await f.wait(0)
  return explainNow(f.swarm, f.id)
}

test('if a move is blocked, the other nodes are judged as its destinations', async (t) => {
  const explanation = await explainBlockedMove()
  t.deepEqual(rejections(explanation), {
    'host-n0': ['the disk is full on the node'],
    'host-n1': ['the node is drained'],
  })
  t.regex(advice(explanation).join(), /make host-n1 active.*free disk space on host-n0/)
})

test('a blocked move names its slot once', async (t) => {
  const blocked = waits(await explainBlockedMove()).filter((line) => line.includes('cannot move'))
  t.is(blocked.length, 1)
  t.regex(blocked.join(), /^db\.1 cannot move volume db/)
})
