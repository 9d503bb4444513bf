/** Tests that clients read back what they sent, normalised as Docker would normalise it. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { systemClock } from '../base/clock.ts'
import { silentLogger } from '../base/log.ts'
import { seededRandom } from '../base/random.ts'
import { createNetwork } from '../control/commands/network-commands.ts'
import { NodeLocalNetworks } from '../network/local/local-networks.ts'
import { send } from './testing/client.ts'
import { startFixture } from './testing/fixture.ts'
import { createService, startManagerFixture } from './testing/manager-steps.ts'

interface ServiceJson {
  readonly ID: string
  readonly Version: { readonly Index: number }
  readonly Spec: object
}

test('a service is returned as it was submitted, and only user updates change its version', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  fixture.images.add('busybox')
  const { proposer, store } = fixture.swarm
  await proposer.propose(createNetwork(store, { id: 'net-id', spec: { Name: 'front' } }))
  const TaskTemplate = { ContainerSpec: { Image: 'busybox' }, Networks: [{ Target: 'front' }] }
  const Ports = [{ TargetPort: 80, PublishedPort: 8080 }]
  // dockerode sends the body in this form.
  await createService(fixture, { Name: 's', TaskTemplate, EndpointSpec: { Ports }, version: 7 })
  const inspectService = async (): Promise<ServiceJson> => {
    return (await send(fixture.socketPath, { path: '/services/s' })).json() as ServiceJson
  }
  const created = await inspectService()
  t.deepEqual(created.Spec, {
    Name: 's',
    Labels: {},
    TaskTemplate: {
      ContainerSpec: { Image: `busybox:latest@sha256:${'a'.repeat(64)}`, Isolation: 'default' },
      Networks: [{ Target: 'net-id' }],
      ForceUpdate: 0,
      Runtime: 'container',
    },
    Mode: { Replicated: { Replicas: 1 } },
    EndpointSpec: { Mode: 'vip', Ports },
  })
  await send(fixture.socketPath, { path: '/_ping' })
  t.not(store.get('services', created.ID)?.meta.version, created.Version.Index, 'allocated')
  const update = async (version: number, body: string): Promise<number> => {
    const path = `/services/s/update?version=${version}`
    return (await send(fixture.socketPath, { method: 'POST', path, body })).status
  }
  const forced = JSON.stringify(created.Spec).replace('Update":0', 'Update":17345678901234567')
  t.is(await update(created.Version.Index, forced), 200)
  t.regex((await send(fixture.socketPath, { path: '/services/s' })).text, /:17345678901234567\b/)
  t.is(await update(created.Version.Index, forced), 409)
})

test('network requests respect the scope parameter, and removed networks disappear', async (t) => {
  const fixture = await startFixture()
  t.teardown(() => fixture.close())
  const get = async (path: string): Promise<unknown> => {
    return (await send(fixture.socketPath, { path })).json()
  }
  t.is(((await get('/networks')) as unknown[]).length, 3, 'outside a swarm')
  await send(fixture.socketPath, { method: 'POST', path: '/swarm/init', body: {} })
  t.like(await get('/networks/host'), { Scope: 'local', Driver: 'host' })
  t.like(await get('/networks/host?scope=swarm'), {
    Scope: 'swarm',
    Driver: 'host',
    Labels: { 'com.docker.swarm.predefined': 'true' },
  })
  const body = { Name: 'front', Driver: 'overlay' }
  await send(fixture.socketPath, { method: 'POST', path: '/networks/create', body })
  const status = async (method: string, path: string): Promise<number> => {
    return (await send(fixture.socketPath, { method, path })).status
  }
  t.is(await status('GET', '/networks/front?scope=local'), 404)
  t.is(await status('DELETE', '/networks/front'), 204)
  t.is(await status('DELETE', '/networks/front'), 404)
  t.is(await status('DELETE', '/networks/host'), 403)
  t.is(await status('DELETE', '/networks/ingress'), 204)
  t.is(await status('GET', '/networks/ingress'), 404)
  const ingress = { ...body, Ingress: true }
  const recreated = await send(fixture.socketPath, {
    method: 'POST',
    path: '/networks/create',
    body: ingress,
  })
  t.is(recreated.status, 201, recreated.text)
  t.like(await get('/networks/front'), { Ingress: true })
})

test('node-local networks are created alongside swarm networks, as Docker’s clients expect', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'skein-networks-'))
  const native = { type: 'absent', reason: 'a test' } as const
  const components = { clock: systemClock, random: seededRandom(1), log: silentLogger, native }
  const host = {
    enableForwarding: () => Promise.resolve(false),
    swarmRanges: () => ['172.17.0.0/16'],
  }
  const open = () =>
    NodeLocalNetworks.open({ ...components, ...host }, { dataDirectory: directory })
  const localNetworks = await open()
  const fixture = await startFixture({ localNetworks })
  t.teardown(async () => {
    await fixture.close()
    rmSync(directory, { recursive: true })
  })
  const call = async (method: string, path: string, body?: object): Promise<unknown> => {
    const response = await send(fixture.socketPath, { method, path, body })
    return response.status < 300 ? response.text && response.json() : response.status
  }
  const createAndGetScope = async (name: string, fields: object): Promise<unknown> => {
    await call('POST', '/networks/create', { Name: name, ...fields })
    return ((await call('GET', `/networks/${name}`)) as { Scope: string }).Scope
  }
  t.is(await createAndGetScope('early', {}), 'local')
  await call('POST', '/swarm/init', {})
  t.is(await createAndGetScope('late', {}), 'swarm')
  t.is(await createAndGetScope('compose', { Driver: null, IPAM: null, Attachable: true }), 'local')
  t.is(await createAndGetScope('python', { Driver: null, IPAM: null }), 'swarm')
  t.is(await createAndGetScope('plain', { Driver: 'bridge' }), 'swarm')
  for (const tool of ['com.docker.compose.project', 'org.testcontainers.session-id']) {
    t.is(await createAndGetScope(tool, { Driver: 'bridge', Labels: { [tool]: 'a' } }), 'local')
  }
  t.is(await createAndGetScope('wide', { Driver: 'bridge', Scope: 'swarm' }), 'swarm')
  const range = { Subnet: '10.7.0.0/24', Gateway: '10.7.0.9' }
  t.is(
    await createAndGetScope('own', { Driver: 'bridge', IPAM: { Config: [range] }, Internal: true }),
    'local',
  )
  t.like(await call('GET', '/networks/own'), {
    IPAM: { Config: [range] },
    Internal: true,
    Containers: {},
  })
  t.like(await call('GET', '/networks/bridge'), { IPAM: { Config: [{ Subnet: '172.18.0.0/16' }] } })
  t.is(await call('POST', '/networks/create', { Name: 'own', Driver: 'bridge' }), 409)
  t.is(await call('POST', '/networks/create', { Name: 'late', Driver: 'bridge' }), 409)
  t.is(
    await call('POST', '/networks/create', {
      Name: 'x',
      Driver: 'bridge',
      IPAM: { Driver: 'other', Config: [range] },
    }),
    501,
  )
  t.is(await call('DELETE', '/networks/bridge'), 403)
  await localNetworks.close()
  const reopened = await open()
  t.deepEqual(reopened.list(), localNetworks.list())
  await reopened.close()
})
