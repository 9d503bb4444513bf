/* Tests which node a task is assigned to. */
import test from 'ava'
import { LATEST_FORMAT, releaseOf } from '../../store/format.ts'
import { parseNodeResources, resourceVariables } from '../../store/specs/generic-resources.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { withImage, perNode, withTemplate } from '../testing/specs.ts'

test('constraints and resources select the node, and a pending task reports why it waits', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(3)
  swarm.updateNode('n1', (node) => ({ spec: { ...node.spec, Labels: { disk: 'ssd' } } }))
  const ssd = { Placement: { Constraints: ['node.labels.disk == ssd'] } }
  const fit = swarm.createService(withTemplate(serviceSpec('fit', 2), ssd))
  const none = { Placement: { Constraints: ['node.labels.disk==tape'] } }
  const unfit = swarm.createService(withTemplate(serviceSpec('unfit'), none))
  const mixed = swarm.createService(
    withTemplate(serviceSpec('mixed'), {
      Placement: { Constraints: ['node.hostname!=host-n2'] },
      Resources: { Reservations: { NanoCPUs: 5e9 } },
    }),
  )
  swarm.setAvailability('n2', 'pause')
  await swarm.settle()
  t.deepEqual(perNode(swarm.running(fit)), { n1: 2 })
  const reason = (id: string): string | undefined => swarm.tasks(id)[0]?.status.err
  t.is(
    reason(unfit),
    'no suitable node (scheduling constraints not satisfied on 2 nodes; ' +
      '1 node not available for new tasks)',
  )
  t.is(
    reason(mixed),
    'no suitable node (insufficient resources on 2 nodes: cannot reserve 5 CPUs; ' +
      '1 node not available for new tasks)',
  )
  swarm.updateNode('n0', (node) => ({ spec: { ...node.spec, Labels: { disk: 'tape' } } }))
  await swarm.settle()
  t.deepEqual(perNode(swarm.running(unfit)), { n0: 1 })
  t.is(reason(unfit), undefined)
})

test('equally frequent reasons are listed in the same order, whichever node has which', async (t) => {
  for (const paused of ['n0', 'n1']) {
    const swarm = new FakeSwarm()
    await swarm.start(2)
    swarm.setAvailability(paused, 'pause')
    const Placement = { Constraints: ['node.labels.disk==tape'] }
    const id = swarm.createService(withTemplate(serviceSpec('unfit'), { Placement }))
    await swarm.settle()
    t.is(
      swarm.tasks(id)[0]?.status.err,
      'no suitable node (1 node not available for new tasks; ' +
        'scheduling constraints not satisfied on 1 node)',
    )
  }
})

test('tasks get declared generic resources, and no unit is granted twice', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(3)
  const generic = {
    n0: parseNodeResources(['gpu=a', 'gpu=b', 'radio=1']) ?? [],
    n1: parseNodeResources(['gpu=1']) ?? [],
  }
  for (const [id, resources] of Object.entries(generic)) {
    swarm.updateNode(id, ({ description }) => ({
      description: { ...description, resources: { ...description.resources, generic: resources } },
    }))
  }
  const reserve = (Kind: string, Value: number): object => {
    const GenericResources = [{ DiscreteResourceSpec: { Kind, Value } }]
    return { Resources: { Reservations: { GenericResources } } }
  }
  const id = swarm.createService(withTemplate(serviceSpec('web', 4), reserve('gpu', 1)))
  await swarm.settle()
  const granted = (): readonly string[] =>
    swarm.running(id).flatMap((task) => {
      return resourceVariables(task.genericResources).map(
        (variable) => `${task.nodeId} ${variable}`,
      )
    })
  const all = ['n0 DOCKER_RESOURCE_GPU=a', 'n0 DOCKER_RESOURCE_GPU=b', 'n1 DOCKER_RESOURCE_GPU=1']
  t.deepEqual(granted().toSorted(), all)
  const [waiting] = swarm.tasks(id).filter((task) => task.nodeId === '')
  t.is(
    waiting?.status.err,
    'no suitable node (insufficient resources on 3 nodes: cannot reserve gpu=1)',
  )
  const [victim] = swarm.running(id)
  if (victim === undefined) throw new Error('no task is running')
  swarm.endTask(victim, 'failed')
  await swarm.settle()
  t.deepEqual(granted().toSorted(), all, 'a restarted task keeps its predecessor’s resources')
  const both = swarm.createService(withTemplate(serviceSpec('both'), reserve('radio', 1)))
  await swarm.settle()
  t.deepEqual(perNode(swarm.running(both)), { n0: 1 })
  t.deepEqual(
    [parseNodeResources(['gpu=a', 'gpu=1']), parseNodeResources(['gpu'])],
    [undefined, undefined],
  )
})

test('a node that cannot run tasks is not assigned any, and a pending task reports why', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(1)
  const executor = { name: 'none', isolation: 'none', reason: 'no namespaces' }
  swarm.updateNode('n0', ({ description }) => ({ description: { ...description, executor } }))
  const id = swarm.createService(serviceSpec('web', 2))
  await swarm.settle()
  const reason = "no suitable node (1 node cannot run tasks (run 'skein info' there to see why))"
  t.is(swarm.tasks(id)[0]?.status.err, reason)
  swarm.addNode('n1')
  await swarm.settle()
  t.deepEqual(perNode(swarm.running(id)), { n1: 2 })
})

test('a task goes only to a node whose runtime works, and never to another runtime', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  const report = (state: 'ready' | 'failed'): void =>
    swarm.updateNode('n1', ({ description }) => ({
      description: {
        ...description,
        runtimes: [{ name: 'gvisor', state }],
        defaultRuntime: 'gvisor',
      },
    }))
  report('failed')
  const RunOptions = { runtime: 'gvisor' }
  const sandboxed = swarm.createService(withTemplate(serviceSpec('sandboxed', 2), { RunOptions }))
  const plain = swarm.createService(serviceSpec('plain', 2))
  await swarm.settle()
  const reason = 'no suitable node (runtime "gvisor" is not available on 2 nodes)'
  t.is(swarm.tasks(sandboxed)[0]?.status.err, reason)
  t.deepEqual(perNode(swarm.running(plain)), { n0: 2 })
  report('ready')
  await swarm.settle()
  t.deepEqual(perNode(swarm.running(sandboxed)), { n1: 2 })
  report('failed')
  await swarm.settle()
  t.deepEqual(perNode(swarm.running(sandboxed)), { n1: 2 }, 'running tasks are left alone')
})

test('a node without a runtime or an opt-in runs only services that predate the upgrade', async (t) => {
  const swarm = new FakeSwarm(1, 24, 1)
  await swarm.start(2)
  const setExecutor = (id: string, name: string): void =>
    swarm.updateNode(id, ({ description }) => {
      const executor = { name, isolation: 'none', reason: 'no crun', needs: 'chroot' as const }
      return { description: { ...description, executor } }
    })
  setExecutor('n0', 'process')
  setExecutor('n1', 'none')
  const early = swarm.createService(serviceSpec('early', 2))
  await swarm.settle()
  t.deepEqual(perNode(swarm.running(early)), { n0: 2 })
  const format = LATEST_FORMAT
  swarm.write([{ type: 'raiseFormat', cluster: 'cluster', format, release: releaseOf(format) }])
  const late = swarm.createService(serviceSpec('late', 1))
  swarm.updateService(early, () => serviceSpec('early', 3))
  await swarm.settle()
  t.deepEqual(perNode(swarm.running(early)), { n0: 3 })
  t.is(
    swarm.tasks(late)[0]?.status.err,
    'no suitable node (2 nodes cannot run containers: install crun and conmon there, or allow ' +
      "weaker isolation with 'skein daemon --isolation chroot')",
  )
})

test('reservations, host ports and the replica limit restrict the tasks on a node', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  const heavy = { Resources: { Reservations: { NanoCPUs: 3e9, MemoryBytes: 1024 } } }
  const id = swarm.createService(withTemplate(serviceSpec('heavy', 3), heavy))
  const port = { TargetPort: 80, PublishedPort: 9000, PublishMode: 'host' } as const
  const host = swarm.createService(serviceSpec('host', 3, { EndpointSpec: { Ports: [port] } }))
  const onePerNode = { Placement: { MaxReplicas: 1 } }
  const limited = swarm.createService(withTemplate(serviceSpec('limited', 3), onePerNode))
  await swarm.settle()
  t.deepEqual(perNode(swarm.running(id)), { n0: 1, n1: 1 })
  t.deepEqual(perNode(swarm.running(host)), { n0: 1, n1: 1 })
  t.deepEqual(perNode(swarm.running(limited)), { n0: 1, n1: 1 })
  const waiting = (serviceId: string): string | undefined =>
    swarm.tasks(serviceId).find((task) => task.nodeId === '')?.status.err
  t.is(waiting(id), 'no suitable node (insufficient resources on 2 nodes: cannot reserve 3 CPUs)')
  t.is(waiting(host), 'no suitable node (host-mode port already in use on 2 nodes)')
  t.is(waiting(limited), 'no suitable node (max replicas per node limit exceed)')
  swarm.addNode('n2')
  await swarm.settle(600)
  t.is(swarm.running(id).length, 3)
  t.is(swarm.running(host).length, 3)
  t.is(swarm.running(limited).length, 3)
})

const hostPort = { TargetPort: 80, PublishedPort: 9000, PublishMode: 'host' } as const
const ONE_PER_NODE: Readonly<Record<string, ServiceSpec>> = {
  reservation: withTemplate(serviceSpec('web', 3), {
    Resources: { Reservations: { NanoCPUs: 3e9 } },
  }),
  'host port': serviceSpec('web', 3, { EndpointSpec: { Ports: [hostPort] } }),
  'replica allowance': withTemplate(serviceSpec('web', 3), {
    Placement: { MaxReplicas: 1 },
  }),
}

for (const [resource, spec] of Object.entries(ONE_PER_NODE)) {
  test(`a task waiting to restart keeps its ${resource} on its node`, async (t) => {
    const swarm = new FakeSwarm()
    await swarm.start(2)
    const id = swarm.createService(spec)
    await swarm.settle()
    const [victim] = swarm.running(id)
    if (victim === undefined) throw new Error('no task is running')
    swarm.withoutRestarts.add(victim.nodeId)
    swarm.endTask(victim, 'failed')
    await swarm.settle(1_000)
    swarm.withoutRestarts.clear()
    await swarm.settle()
    t.deepEqual(perNode(swarm.running(id)), { n0: 1, n1: 1 })
  })
}

test('a task waiting to restart leaves a node that no longer meets its constraints', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  const placement = { Placement: { Constraints: ['node.labels.disk!=hdd'] } }
  const id = swarm.createService(withTemplate(serviceSpec('web'), placement))
  await swarm.settle()
  const [victim] = swarm.running(id)
  if (victim?.nodeId !== 'n0') throw new Error('no task is running on n0')
  swarm.withoutRestarts.add('n0')
  swarm.endTask(victim, 'failed')
  swarm.updateNode('n0', (node) => ({ spec: { ...node.spec, Labels: { disk: 'hdd' } } }))
  await swarm.settle()
  swarm.withoutRestarts.clear()
  await swarm.settle()
  t.deepEqual(perNode(swarm.running(id)), { n1: 1 })
  t.is(swarm.store.get('tasks', victim.id)?.status.state, 'failed')
})

test('Go and kernel names of an architecture match each other', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(1)
  const forArchitecture = (Architecture: string): Partial<ServiceSpec['TaskTemplate']> => ({
    Placement: { Platforms: [{ Architecture, OS: 'linux' }] },
  })
  const amd = swarm.createService(withTemplate(serviceSpec('amd'), forArchitecture('amd64')))
  const arm = swarm.createService(withTemplate(serviceSpec('arm'), forArchitecture('arm64')))
  await swarm.settle()
  t.is(swarm.running(amd).length, 1)
  t.is(swarm.tasks(arm)[0]?.status.err, 'no suitable node (unsupported platform on 1 node)')
})

test('a 32-bit image runs on 64-bit nodes once every node has been upgraded', async (t) => {
  for (const format of [2, LATEST_FORMAT]) {
    const swarm = new FakeSwarm(1, 24, format)
    await swarm.start(2)
    swarm.updateNode('n1', ({ description }) => ({
      description: { ...description, platform: { os: 'linux', architecture: 'aarch64' } },
    }))
    for (const [Architecture, nodeId] of [
      ['386', 'n0'],
      ['arm', 'n1'],
    ] as const) {
      const template = { ImagePlatforms: [{ Architecture, OS: 'linux' }] }
      const replicated = withTemplate(serviceSpec(`one-${Architecture}`), template)
      const global = { ...replicated, Name: `all-${Architecture}`, Mode: { Global: {} } }
      const ids = [swarm.createService(replicated), swarm.createService(global)]
      await swarm.settle()
      const expected = format === LATEST_FORMAT ? { [nodeId]: 1 } : {}
      for (const id of ids) t.deepEqual(perNode(swarm.running(id)), expected)
    }
  }
})

test('an image for 32-bit ARM runs on both kinds of Raspberry Pi OS, and not on a PC', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(3)
  for (const [id, architecture] of Object.entries({ n1: 'armv7l', n2: 'aarch64' })) {
    swarm.updateNode(id, ({ description }) => ({
      description: { ...description, platform: { os: 'linux', architecture } },
    }))
  }
  const template = { ImagePlatforms: [{ Architecture: 'arm', OS: 'linux' }] }
  const spec = { ...withTemplate(serviceSpec('sensor'), template), Mode: { Global: {} } }
  const id = swarm.createService(spec)
  await swarm.settle()
  t.deepEqual(perNode(swarm.running(id)), { n1: 1, n2: 1 })
})

test('a WebAssembly image runs on every architecture that offers its runtime', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(3)
  const runtimes = [{ name: 'wasm', state: 'untried' }] as const
  for (const [id, architecture] of Object.entries({ n1: 'x86_64', n2: 'aarch64' })) {
    swarm.updateNode(id, ({ description }) => ({
      description: { ...description, runtimes, platform: { os: 'linux', architecture } },
    }))
  }
  const ImagePlatforms = [{ Architecture: 'wasm32', OS: 'wasi' }]
  const template = { ImagePlatforms, RunOptions: { runtime: 'wasm' } }
  const spec = { ...withTemplate(serviceSpec('sensor'), template), Mode: { Global: {} } }
  const id = swarm.createService(spec)
  await swarm.settle()
  t.deepEqual(perNode(swarm.running(id)), { n1: 1, n2: 1 })
})

test('spread preferences balance tasks across label values', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(4)
  const zones = { n0: 'a', n1: 'a', n2: 'a', n3: 'b' }
  for (const [id, name] of Object.entries(zones)) {
    swarm.updateNode(id, (node) => ({ spec: { ...node.spec, Labels: { zone: name } } }))
  }
  const Preferences = [{ Spread: { SpreadDescriptor: 'node.labels.zone' } }]
  const spread = { Placement: { Preferences } }
  const id = swarm.createService(withTemplate(serviceSpec('web', 6), spread))
  await swarm.settle()
  t.deepEqual(perNode(swarm.running(id)), { n0: 1, n1: 1, n2: 1, n3: 3 })
})

test('a node where a service keeps failing becomes the last choice', async (t) => {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  swarm.withoutRestarts.add('n0')
  swarm.behaviours.set('bad:1', 'reject')
  const policy = { RestartPolicy: { Delay: 0 } }
  const id = swarm.createService(withTemplate(withImage(serviceSpec('web'), 'bad:1'), policy))
  await swarm.settle(2_000)
  const counts = perNode(swarm.tasks(id))
  t.true((counts['n0'] ?? 0) > 0 && (counts['n1'] ?? 0) > 0, JSON.stringify(counts))
})
