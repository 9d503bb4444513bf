/** Tests the last check of a deployment with the real API and control plane, and simulated nodes. */
import test, { type ExecutionContext } from 'ava'
import { manager } from '../cli/testing/skein.ts'
import { ApiClient } from '../client/connection.ts'
import { SwarmApi } from '../client/swarm-api.ts'
import { FakeSwarm } from '../control/testing/fake-swarm.ts'
import { networkFailures, type NetworkFaults } from '../node/network/network-failures.ts'
import type { ServiceSpec } from '../store/specs/spec.ts'
import { checkDelivery } from './delivery.ts'

const NOTHING = { problems: [], undelivered: [] }

async function setUp(t: ExecutionContext, changes: Partial<ServiceSpec> = {}) {
  const swarm = new FakeSwarm()
  await swarm.start(3)
  swarm.write([
    { type: 'create', table: 'managerKeys', object: { id: 'n0', box: new Uint8Array() } },
  ])
  const hooks = { confirm: (_signal: AbortSignal): unknown => undefined }
  const fixture = await manager({
    context: () => ({ nodeId: 'n0', store: swarm.store, proposer: swarm }),
    confirm: async (signal) => void (await hooks.confirm(signal)),
  })
  t.teardown(() => Promise.all([fixture.close(), swarm.depose()]))
  const create = (Name: string, PublishedPort: number, more: Partial<ServiceSpec> = {}): string =>
    swarm.createService({
      Name,
      TaskTemplate: { ContainerSpec: { Image: 'web:1' } },
      EndpointSpec: { Ports: [{ Protocol: 'tcp', TargetPort: 80, PublishedPort }] },
      ...more,
    })
  const [web, other] = [create('web', 8080, changes), create('other', 8081)]
  await swarm.settle(500)
  const report = (faults: NetworkFaults, nodeIds: readonly string[]): void => {
    const limitations = Object.values(networkFailures(faults)).flatMap((failure) => failure ?? [])
    for (const id of nodeIds)
      swarm.updateNode(id, ({ description }) => ({ description: { ...description, limitations } }))
  }
  const takePort = (id: string, nodeIds = ['n0', 'n1', 'n2']): void =>
    report({ servers: [{ id: `${id}/tcp/8080`, message: 'in use' }] }, nodeIds)
  const api = new SwarmApi(new ApiClient(`unix://${fixture.socketPath}`, 'deploy'))
  return { swarm, hooks, api, web, other, report, takePort, check: () => checkDelivery(api, [web]) }
}

test('a port fails the deployment only if no node serves it', async (t) => {
  const { web, takePort, check } = await setUp(t)
  t.deepEqual(await check(), NOTHING)
  takePort(web, ['n1', 'n2'])
  const partly = await check()
  t.deepEqual(partly.undelivered, [])
  t.regex(partly.problems.join('\n'), /^nodes \S+ and \S+: a published port is not served: .*$/)
  takePort(web)
  const { problems, undelivered } = await check()
  t.deepEqual(problems, [])
  t.regex(undelivered.join('\n'), /^nodes .*: in use \(affects web\); free the port.*$/)
})

test('the problems of other services are left out', async (t) => {
  const { other, takePort, check } = await setUp(t)
  takePort(other)
  t.deepEqual(await check(), NOTHING)
})

test('a service without tasks does not need its port', async (t) => {
  const { web, takePort, check } = await setUp(t, { Mode: { Replicated: { Replicas: 0 } } })
  takePort(web)
  t.like(await check(), { problems: { length: 1 }, undelivered: { length: 0 } })
})

test('a fault that may leave the port working is only shown', async (t) => {
  const { report, check } = await setUp(t)
  report({ plane: ['refused'] }, ['n0', 'n1', 'n2'])
  t.like(await check(), { problems: { length: 1 }, undelivered: { length: 0 } })
})

test('a port on an address that no node has fails the deployment', async (t) => {
  const { check } = await setUp(t, { Labels: { 'skein.publish': '192.0.2.1:8080:80' } })
  t.regex((await check()).undelivered.join('\n'), /^web: port 8080\/tcp is not served: no node/)
})

test('the nodes are asked first, even if the swarm already has a problem', async (t) => {
  const { hooks, web, other, takePort, check } = await setUp(t)
  takePort(other)
  hooks.confirm = () => takePort(web)
  t.is((await check()).undelivered.length, 1)
})

test('a node that does not answer is judged by its last report', async (t) => {
  const { hooks, web, takePort, check } = await setUp(t)
  takePort(web)
  hooks.confirm = (signal) => new Promise((resolve) => signal.addEventListener('abort', resolve))
  t.is((await check()).undelivered.length, 1)
})

test('the failures that an older daemon reports are only shown', async (t) => {
  const { api, web, takePort, check } = await setUp(t)
  takePort(web)
  const report = await api.status()
  const Problems = (report?.Problems ?? []).map(
    ({ ServiceIDs: _affected, UnservedServiceIDs: _unserved, ...problem }) => problem,
  )
  api.status = () => Promise.resolve(report && { ...report, Problems })
  t.like(await check(), { problems: { length: 1 }, undelivered: { length: 0 } })
})
