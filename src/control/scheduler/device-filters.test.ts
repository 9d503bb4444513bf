/** Tests where tasks with devices or privileges are placed, and when they move. */
import test from 'ava'
import type { RunOptions, ServiceSpec } from '../../store/specs/spec.ts'
import type { NodeDescription } from '../../store/tables/nodes.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { LEAVE_AFTER_MS } from '../slot/device-waits.ts'
import { shouldRun } from '../model/task-state.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { perNode, volume, withImage, withMounts, withTemplate } from '../testing/specs.ts'

const GPS = '/dev/gps'
const WITH_GPS: RunOptions = { devices: [{ source: GPS, target: GPS, access: 'rwm' }] }
const CRUN = { name: 'crun+conmon', isolation: 'container', reason: '' }

function describe(swarm: FakeSwarm, id: string, fields: Partial<NodeDescription>): void {
  swarm.updateNode(id, ({ description }) => ({ description: { ...description, ...fields } }))
}

/** Starts a swarm of two nodes that can run containers. */
async function startSwarm(): Promise<FakeSwarm> {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  for (const id of ['n0', 'n1']) describe(swarm, id, { executor: CRUN })
  return swarm
}

async function deploy(swarm: FakeSwarm, spec: ServiceSpec, RunOptions = WITH_GPS): Promise<string> {
  const id = swarm.createService(withTemplate(spec, { RunOptions }))
  await swarm.settle(2_000)
  return id
}

function reasons(swarm: FakeSwarm, id: string): string[] {
  return swarm.tasks(id).flatMap((task) => (shouldRun(task) && task.status.err) || [])
}

function liveNodes(swarm: FakeSwarm, id: string): string[] {
  return swarm.tasks(id).flatMap((task) => (shouldRun(task) ? task.nodeId : []))
}

test('a task is pending until a node reports its device', async (t) => {
  const swarm = await startSwarm()
  const id = await deploy(swarm, serviceSpec('gps'))
  t.deepEqual(reasons(swarm, id), ['no suitable node (device /dev/gps not found on 2 nodes)'])
  describe(swarm, 'n1', { devices: [GPS] })
  await swarm.settle()
  t.deepEqual(perNode(swarm.running(id)), { n1: 1 })
})

test('the first node to report a device does not get all the replicas', async (t) => {
  const swarm = await startSwarm()
  const id = swarm.createService(withTemplate(serviceSpec('gps', 4), { RunOptions: WITH_GPS }))
  for (const node of ['n0', 'n1']) {
    describe(swarm, node, { devices: [GPS] })
    await swarm.settle(300)
  }
  t.deepEqual(perNode(swarm.running(id)), { n0: 2, n1: 2 })
})

test('a global service is updated although a node lacks the device, and starts there later', async (t) => {
  const swarm = await startSwarm()
  describe(swarm, 'n1', { devices: [GPS] })
  const id = await deploy(swarm, serviceSpec('gps', 1, { Mode: { Global: {} } }))
  t.deepEqual(reasons(swarm, id), ['no suitable node (device /dev/gps not found on 1 node)'])
  swarm.updateService(id, (spec) => withImage(spec, 'gps:2'))
  await swarm.settle(10_000)
  t.is(swarm.service(id).updateStatus?.state, 'completed')
  describe(swarm, 'n0', { devices: [GPS] })
  await swarm.settle()
  const images = swarm.running(id).map(({ spec }) => spec.ContainerSpec.Image)
  t.deepEqual(images, ['gps:2', 'gps:2'])
})

test('plain processes and sandboxes get neither devices nor privileges', async (t) => {
  const swarm = await startSwarm()
  const runtimes = [
    { name: 'runsc', state: 'ready', isolation: 'sandbox' },
    { name: 'wasm', state: 'untried' },
  ] as const
  const executor = { name: 'process', isolation: 'chroot', reason: '' }
  describe(swarm, 'n0', { executor, devices: [GPS] })
  describe(swarm, 'n1', { runtimes, defaultRuntime: 'runsc', devices: [GPS] })
  for (const [name, options, reason] of [
    ['device', WITH_GPS, /runtime on 2 nodes cannot pass devices to tasks/],
    ['rule', { deviceRules: ['c 1:3 r'] }, /runtime on 2 nodes cannot pass devices to tasks/],
    ['root', { isPrivileged: true, runtime: 'runsc' }, /on 1 node cannot run privileged tasks/],
  ] as const) {
    t.regex(reasons(swarm, await deploy(swarm, serviceSpec(name), options)).join(), reason)
  }
  const id = await deploy(swarm, serviceSpec('wasm'), { ...WITH_GPS, runtime: 'wasm' })
  t.deepEqual(perNode(swarm.running(id)), { n1: 1 })
})

test('runc stands for an ordinary default runtime, but not for processes or a sandbox', async (t) => {
  const runtimes = ['containerd', 'gvisor'].map((name) => ({ name, state: 'ready' }) as const)
  for (const [fields, expected] of [
    [{}, { n0: 1, n1: 1 }],
    [
      { runtimes, defaultRuntime: 'containerd' },
      { n0: 1, n1: 1 },
    ],
    [{ runtimes, defaultRuntime: 'gvisor' }, { n0: 2 }],
    [{ runtimes: [{ name: 'runc', state: 'failed' }] }, { n0: 2 }],
    [{ executor: { name: 'process', isolation: 'chroot', reason: '' } }, { n0: 2 }],
  ] as const) {
    const swarm = await startSwarm()
    describe(swarm, 'n1', fields)
    const id = await deploy(swarm, serviceSpec('web', 2), { runtime: 'runc' })
    t.deepEqual(perNode(swarm.running(id)), expected, JSON.stringify(fields))
  }
})

test('a waiting task keeps its node until another one has the device', async (t) => {
  const swarm = await startSwarm()
  swarm.behaviours.set('web:1', 'wait')
  describe(swarm, 'n0', { devices: [GPS] })
  const id = await deploy(swarm, serviceSpec('gps'))
  describe(swarm, 'n0', { devices: [] })
  await swarm.settle(2 * LEAVE_AFTER_MS)
  t.deepEqual(liveNodes(swarm, id), ['n0'])
  describe(swarm, 'n1', { devices: [GPS] })
  await swarm.settle(5_000)
  t.deepEqual(liveNodes(swarm, id), ['n1'])
  t.true(swarm.tasks(id).every(({ attempt }) => attempt === 0))
})

test('a task does not leave its volume behind to reach a device', async (t) => {
  const swarm = await startSwarm()
  describe(swarm, 'n0', { devices: [GPS] })
  const id = await deploy(swarm, withMounts(serviceSpec('gps'), volume('tracks')))
  describe(swarm, 'n0', { devices: [] })
  describe(swarm, 'n1', { devices: [GPS] })
  swarm.updateService(id, (spec) => withImage(spec, 'gps:2'))
  await swarm.settle(2 * LEAVE_AFTER_MS)
  t.deepEqual(reasons(swarm, id), [
    'waiting for node host-n0, which has volume tracks: device /dev/gps not found on 1 node',
  ])
  describe(swarm, 'n0', { devices: [GPS] })
  await swarm.settle(2_000)
  t.deepEqual(perNode(swarm.running(id)), { n0: 1 })
})

test('a task does not leave its volume behind because the disk is full', async (t) => {
  const swarm = await startSwarm()
  describe(swarm, 'n1', { isDiskFull: true })
  const id = await deploy(swarm, withMounts(serviceSpec('db'), volume('rows')), {})
  describe(swarm, 'n0', { isDiskFull: true })
  describe(swarm, 'n1', { isDiskFull: false })
  swarm.updateService(id, (spec) => withImage(spec, 'db:2'))
  await swarm.settle(2 * LEAVE_AFTER_MS)
  t.deepEqual(reasons(swarm, id), [
    'waiting for node host-n0, which has volume rows: the disk is full on 1 node',
  ])
  describe(swarm, 'n0', { isDiskFull: false })
  await swarm.settle(2_000)
  t.deepEqual(perNode(swarm.running(id)), { n0: 1 })
})
