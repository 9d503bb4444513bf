/** Tests the server from a client's point of view, over a real Unix socket and a real store. */
import { once } from 'node:events'
import { connect } from 'node:net'
import test from 'ava'
import { sha256 } from '../image/oci/digest.ts'
import type { ImageCommands, ImageDetails } from '../image/interfaces.ts'
import { deriveIpv6Prefix } from '../store/ipv6.ts'
import { makeDualStack } from './testing/dual-stack.ts'
import { DESCRIPTION, startFixture, type ApiFixture } from './testing/fixture.ts'
import { STAND_INS } from './testing/stand-ins.ts'
import { send } from './testing/client.ts'
import { startManagerFixture, createService } from './testing/manager-steps.ts'

test('ping works without a version and with HEAD, and reports the role in the Swarm header', async (t) => {
  const fixture = await startFixture()
  t.teardown(() => fixture.close())
  const before = await send(fixture.socketPath, { method: 'HEAD', path: '/_ping' })
  t.is(before.status, 200)
  t.is(before.headers['swarm'], 'inactive')
  t.is(before.headers['api-version'], '1.50')
  t.is(before.headers['server'], `Skein/${DESCRIPTION.engineVersion} (linux)`)
  await send(fixture.socketPath, { method: 'POST', path: '/swarm/init', body: {} })
  const after = await send(fixture.socketPath, { path: '/v1.44/_ping' })
  t.is(after.text, 'OK')
  t.is(after.headers['swarm'], 'active/manager')
})

test('an unsupported API version is rejected with Docker’s message', async (t) => {
  const fixture = await startFixture()
  t.teardown(() => fixture.close())
  const old = await send(fixture.socketPath, { path: '/v1.11/info' })
  t.is(old.status, 400)
  const message =
    'client version 1.11 is too old. Minimum supported API version is 1.12, ' +
    'please upgrade your client to a newer version'
  t.is(old.text, `${message}\n`, 'clients this old expect errors as plain text')
  const oldest = await send(fixture.socketPath, { path: '/v1.12/info' })
  t.is(oldest.status, 200)
})

test('unimplemented endpoints return 501, and unknown paths return 404', async (t) => {
  const fixture = await startFixture()
  t.teardown(() => fixture.close())
  const unimplemented = await send(fixture.socketPath, {
    method: 'POST',
    path: '/plugins/create',
  })
  t.is(unimplemented.status, 501)
  t.regex(
    unimplemented.text,
    /does not implement this part of Docker's API: POST \/plugins\/create/,
  )
  t.is((await send(fixture.socketPath, { path: '/nonsense' })).status, 404)
})

test('swarm init rejects invalid or unsupported overlay addresses and ports', async (t) => {
  const fixture = await startFixture()
  t.teardown(() => fixture.close())
  const expectRejected = async (body: object, status: number, message: RegExp): Promise<void> => {
    const response = await send(fixture.socketPath, { method: 'POST', path: '/swarm/init', body })
    t.is(response.status, status, response.text)
    t.regex(response.text, message)
  }
  const pool = (...DefaultAddrPool: string[]): object => ({ DefaultAddrPool })
  await expectRejected(pool('10.1.0.0/33'), 400, /address pool 10.1.0.0.33: must be an IPv4 range/)
  await expectRejected(pool('fd00::/48'), 400, /must be an IPv4 range of .8 or smaller/)
  await expectRejected(pool('10.1.0.0/28'), 400, /cannot be divided into subnets of .24/)
  await expectRejected(
    { ...pool('10.0.0.0/8'), SubnetSize: 31 },
    400,
    /cannot be divided into subnets of .31/,
  )
  await expectRejected(pool('127.0.0.0/8'), 400, /reserved range 127.0.0.0.8 \(loopback\)/)
  await expectRejected(
    pool('10.0.0.0/8', '10.1.0.0/16'),
    400,
    /10.1.0.0.16: overlaps with 10.0.0.0.8/,
  )
  await expectRejected(
    { DataPathPort: 80 },
    400,
    /Datapath port number must be between 1024 and 49151/,
  )
  await expectRejected({ DataPathAddr: '192.0.2.1' }, 501, /--data-path-addr 192.0.2.1/)
  const authority = { Protocol: 'cfssl', URL: 'https://127.0.0.1:9/sign' }
  const external = { Spec: { CAConfig: { ExternalCAs: [authority] } } }
  await expectRejected(external, 501, /an external CA is not supported/)
  const Spec = { CAConfig: { NodeCertExpiry: 1e12 }, Raft: { KeepOldSnapshots: 3 } }
  const body = { ...pool('10.0.0.0/8'), DataPathPort: 5789, Spec }
  const created = await send(fixture.socketPath, { method: 'POST', path: '/swarm/init', body })
  t.is(created.status, 200, created.text)
  t.is(fixture.swarm.store.cluster()?.dataPathPort, 5789)
  const { text } = await send(fixture.socketPath, { path: '/info' })
  t.regex(text, /--cert-expiry has no effect.*--max-snapshots 3 has no effect/)
})

test('network problems on the node appear as warnings in info', async (t) => {
  const problems: string[] = []
  const fixture = await startFixture({ networkProblems: () => problems })
  t.teardown(() => fixture.close())
  const info = async (): Promise<string> =>
    (await send(fixture.socketPath, { method: 'GET', path: '/info' })).text
  t.notRegex(await info(), /WARNING: network/)
  problems.push('port 80/tcp on 0.0.0.0: already in use on this node')
  t.regex(await info(), /"WARNING: network: port 80.tcp on 0.0.0.0: already in use/)
})

test('info lists the proxies and insecure registries', async (t) => {
  const fixture = await startFixture({
    settings: {
      ...STAND_INS.settings,
      insecureRegistries: ['nas:5000', '10.0.0.0/8'],
      proxies: { http: '', https: 'http://proxy:3128', exempt: 'nas' },
    },
  })
  t.teardown(() => fixture.close())
  t.like((await send(fixture.socketPath, { path: '/info' })).json(), {
    HttpsProxy: 'http://proxy:3128',
    NoProxy: 'nas',
    RegistryConfig: {
      InsecureRegistryCIDRs: ['10.0.0.0/8', '127.0.0.0/8'],
      IndexConfigs: { 'nas:5000': { Secure: false }, 'docker.io': { Secure: true } },
    },
  })
})

test('layers shared between images count once in the disk usage', async (t) => {
  const taggedImage = {
    id: `sha256:${'b'.repeat(64)}`,
    digest: `sha256:${'a'.repeat(64)}`,
    tags: ['web:1'],
  }
  const metadata = { createdAt: '', labels: {}, platform: { os: 'linux', architecture: 'amd64' } }
  const defaults = { sizeBytes: 0, author: '', comment: '', config: {}, history: [] }
  const buildLayers = (...sizes: number[]): ImageDetails['layers'] =>
    sizes.map((sizeBytes) => ({ diffId: sha256(Buffer.from(String(sizeBytes))), sizeBytes }))
  const details: Record<string, ImageDetails> = {
    [taggedImage.id]: { ...taggedImage, ...metadata, ...defaults, layers: buildLayers(100, 20) },
    other: {
      ...taggedImage,
      ...metadata,
      ...defaults,
      id: 'other',
      tags: [],
      layers: buildLayers(100, 3),
    },
  }
  const fixture = await startFixture({
    imageCommands: { inspect: (id: string) => Promise.resolve(details[id]) } as ImageCommands,
  })
  t.teardown(() => fixture.close())
  fixture.images.list = () => Promise.resolve(Object.values(details))
  const usage = (await send(fixture.socketPath, { path: '/system/df' })).json() as {
    readonly LayersSize: number
    readonly Images: readonly { readonly Size: number; readonly SharedSize: number }[]
  }
  t.is(usage.LayersSize, 123)
  t.deepEqual(
    usage.Images.map(({ Size, SharedSize }) => [Size, SharedSize]),
    [
      [120, 100],
      [103, 100],
    ],
  )
  t.is((await send(fixture.socketPath, { path: '/system/df?type=web' })).status, 400)
})

test('a service that only publishes a port has a virtual IP', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  const Ports = [{ TargetPort: 80, PublishedPort: 8080 }]
  await createService(fixture, { Name: 'web', EndpointSpec: { Ports } })
  const response = await send(fixture.socketPath, { path: '/services/web' })
  const { Endpoint } = response.json() as { readonly Endpoint: { readonly VirtualIPs: object[] } }
  const NetworkID = fixture.swarm.store.cluster()?.id
  t.deepEqual(Endpoint.VirtualIPs, [{ NetworkID, Addr: '127.0.0.1/32' }])
})

test('a known image is pinned, and an unknown one causes a warning', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  fixture.images.add('web:1', `sha256:${'1'.repeat(64)}`)
  await createService(fixture, { Name: 'known' })
  const [known] = fixture.swarm.store.find('services', 'name', 'known')
  t.is(known?.spec.TaskTemplate.ContainerSpec.Image, `web:1@sha256:${'1'.repeat(64)}`)
  t.deepEqual(known?.spec.TaskTemplate.ImagePlatforms, [{ Architecture: 'amd64', OS: 'linux' }])
  const id = `sha256:${'b'.repeat(64)}`
  await createService(fixture, { Name: 'id', TaskTemplate: { ContainerSpec: { Image: id } } })
  const [byId] = fixture.swarm.store.find('services', 'name', 'id')
  t.is(byId?.spec.TaskTemplate.ContainerSpec.Image, id)
  const unknown = await createService(fixture, {
    Name: 'unknown',
    TaskTemplate: { ContainerSpec: { Image: 'web:2' } },
  })
  t.is(unknown.status, 201)
  t.regex(unknown.text, /"Warnings":\["image web:2 was not found on any reachable node/)
})

test('a repeated create with the same request ID creates one service', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  const request = {
    method: 'POST',
    path: '/services/create',
    headers: { 'Skein-Request-Id': 'r'.repeat(25) },
    body: { Name: 'once', TaskTemplate: { ContainerSpec: { Image: 'a' } } },
  }
  const first = await send(fixture.socketPath, request)
  const second = await send(fixture.socketPath, request)
  t.is(first.status, 201)
  t.is(second.status, 201, second.text)
  t.deepEqual((second.json() as { ID: string }).ID, (first.json() as { ID: string }).ID)
  t.is(fixture.swarm.store.list('services').length, 1)
})

function healthcheck(Healthcheck: object): object {
  return { Name: 's', TaskTemplate: { ContainerSpec: { Image: 'a', Healthcheck } } }
}

test('a malformed spec is rejected with the name of the offending field', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  const bad: readonly (readonly [object, RegExp])[] = [
    [{ Name: 5 }, /^Name: /],
    [{ Name: 's', Mode: { Replicated: { Replicas: -1 } } }, /^Mode.Replicated.Replicas: /],
    [{ Name: 's', EndpointSpec: { Ports: [{ TargetPort: 70_000 }] } }, /^EndpointSpec.Ports.0/],
    [{ Name: 's', TaskTemplate: { ContainerSpec: { Image: 'a', Env: 'A=1' } } }, /Env: /],
    [
      {
        Name: 's',
        TaskTemplate: { ContainerSpec: { Image: 'a' }, RestartPolicy: { Condition: 'x' } },
      },
      /Condition: /,
    ],
    [healthcheck({ Interval: '5s' }), /Healthcheck.Interval: /],
    [healthcheck({ Test: 'true' }), /Healthcheck.Test: /],
    [healthcheck({ Timeout: 999_999 }), /Timeout in HealthConfig cannot be less than 1ms/],
    [healthcheck({ StartPeriod: -1 }), /StartPeriod in HealthConfig cannot be less than 1ms/],
    [healthcheck({ StartInterval: 2e15 }), /StartInterval in HealthConfig cannot be more than/],
    [healthcheck({ Retries: -1 }), /Retries in HealthConfig cannot be negative/],
    [healthcheck({ Retries: 10_001 }), /Retries in HealthConfig cannot be more than 10000/],
    [healthcheck({ Test: ['curl', 'x'] }), /must be \[NONE\], \[CMD, …\] or \[CMD-SHELL, line\]/],
    [healthcheck({ Test: ['CMD'] }), /CMD needs a command/],
    [{ Name: 's'.repeat(64) }, /name must be 63 characters or fewer/],
  ]
  for (const [spec, message] of bad) {
    const response = await createService(fixture, spec)
    t.is(response.status, 400, response.text)
    t.regex((response.json() as { message: string }).message, message)
  }
  t.is(fixture.swarm.store.list('services').length, 0)
})

test('an invalid constraint is rejected', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  const template = {
    ContainerSpec: { Image: 'a' },
    Placement: { Constraints: ['node.role is good'] },
  }
  t.is((await createService(fixture, { Name: 's', TaskTemplate: template })).status, 400)
})

test('tasks stay up to date after scaling, but not after a template change', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  await createService(fixture, { Name: 's' })
  await waitForTasks(fixture)
  await updateService(fixture, { Mode: { Replicated: { Replicas: 2 } } })
  await waitForTasks(fixture)
  t.is(await countUpToDate(fixture), 2)
  await updateService(fixture, { TaskTemplate: { ContainerSpec: { Image: 'other:1' } } })
  t.is(await countUpToDate(fixture), 0)
})

/** The fixture creates tasks in a microtask after the commit, so they exist one request later. */
async function waitForTasks(fixture: ApiFixture): Promise<void> {
  await send(fixture.socketPath, { path: '/_ping' })
}

async function updateService(fixture: ApiFixture, changes: object): Promise<void> {
  const [service] = fixture.swarm.store.find('services', 'name', 's')
  const response = await send(fixture.socketPath, {
    method: 'POST',
    path: `/services/s/update?version=${service?.specVersion}`,
    body: { ...service?.spec, ...changes },
  })
  if (response.status !== 200) throw new Error(response.text)
}

async function countUpToDate(fixture: ApiFixture): Promise<number> {
  const filters = encodeURIComponent('{"service":{"s":true},"_up-to-date":{"true":true}}')
  const response = await send(fixture.socketPath, { path: `/tasks?filters=${filters}` })
  return (response.json() as unknown[]).length
}

test('both filter encodings are equivalent, and malformed filters are rejected', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  await fixture.swarm.addNode({ role: 'worker', host: '127.0.0.2', hostname: 'gosling' })
  const count = async (filters: string): Promise<number> => {
    const path = `/nodes?filters=${encodeURIComponent(filters)}`
    return ((await send(fixture.socketPath, { path })).json() as unknown[]).length
  }
  t.is(await count('{"role":{"worker":true}}'), 1)
  t.is(await count('{"role":["worker"]}'), 1)
  t.is(await count('{"role":["worker","manager"]}'), 2)
  t.is(await count('{"name":["gos"],"role":["manager"]}'), 0)
  t.is(await count('{"role":null}'), 2)
  t.is(await count('null'), 2)
  const wrongCase = ['{"Role":["worker"]}', '{"role":{"Worker":true}}']
  const malformed = ['{', '[]', '{"role":1}', '{"role":[1]}', '{"role":{"worker":1}}']
  for (const filters of [...malformed, ...wrongCase, '{"nope":["x"]}', '{"role":["king"]}']) {
    const path = `/nodes?filters=${encodeURIComponent(filters)}`
    t.is((await send(fixture.socketPath, { path })).status, 400, filters)
  }
})

test('a node is found by ID, by name and by unique ID prefix', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  const id = await fixture.swarm.addNode({ role: 'worker', host: '127.0.0.2', hostname: 'twin' })
  const status = async (reference: string): Promise<number> =>
    (await send(fixture.socketPath, { path: `/nodes/${reference}` })).status
  t.is(await status(id), 200)
  t.is(await status(id.slice(0, 10)), 200)
  t.is(await status('twin'), 200)
  await fixture.swarm.addNode({ role: 'worker', host: '127.0.0.3', hostname: 'twin' })
  const ambiguous = await send(fixture.socketPath, { path: '/nodes/twin' })
  t.is(ambiguous.status, 400)
  t.deepEqual(ambiguous.json(), { message: 'node twin is ambiguous (2 matches found)' })
})

test('rotating one token leaves the other unchanged', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  const before = await fixture.swarm.joinTokens()
  const version = fixture.swarm.store.cluster()?.meta.version
  const response = await send(fixture.socketPath, {
    method: 'POST',
    path: `/swarm/update?version=${version}&rotateWorkerToken=true&rotateManagerToken=false`,
    body: fixture.swarm.store.cluster()?.spec,
  })
  t.is(response.status, 200)
  const after = await fixture.swarm.joinTokens()
  t.not(after.worker, before.worker)
  t.is(after.manager, before.manager)
})

test('only managers create one-time tokens, and only for a valid role', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  const createToken = (body: unknown) => {
    return send(fixture.socketPath, { method: 'POST', path: '/skein/swarm/join-tokens', body })
  }
  const created = await createToken({ Role: 'manager' })
  t.is(created.status, 201)
  t.regex((created.json() as { Token: string }).Token, /^SWMTKN-1-/)
  for (const invalid of [{}, { Role: 'boss' }, { Role: 7 }])
    t.is((await createToken(invalid)).status, 400)
  t.deepEqual(fixture.swarm.oneTimeTokens, ['manager'])
  fixture.swarm.setControlAvailable(false)
  t.is((await createToken({ Role: 'worker' })).status, 503)
})

test('an unreadable archive is a client error', async (t) => {
  const fixture = await startFixture()
  t.teardown(() => fixture.close())
  const response = await send(fixture.socketPath, {
    method: 'POST',
    path: '/images/load',
    body: 'not a tar!',
  })
  t.is(response.status, 400)
  t.deepEqual(response.json(), { message: 'image archive: not a tar' })
})

test('a body over the size limit is rejected', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  const response = await createService(fixture, {
    Name: 'big',
    Labels: { a: 'x'.repeat(5_000_000) },
  })
  t.is(response.status, 400)
  t.regex(response.text, /larger than 4194304 bytes/)
})

test('a label named __proto__ is refused, and one named constructor is kept', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  const create = (key: string) => createService(fixture, { Name: 'web', Labels: { [key]: 'a' } })
  const refused = await create('__proto__')
  t.is(refused.status, 400)
  t.regex(refused.text, /Labels: the name __proto__ is reserved/)
  await create('constructor')
  t.regex((await send(fixture.socketPath, { path: '/services/web' })).text, /"constructor":"a"/)
})

test('a body with too many values is rejected immediately', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  const Labels = Object.fromEntries(Array.from({ length: 60_000 }, (_, key) => [`l${key}`, '']))
  const response = await createService(fixture, { Name: 'many', Labels })
  t.is(response.status, 400)
  t.regex(response.text, /more than 20000 values/)
})

test('a client that sends 100 MB before reading still receives the error', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  const socket = connect(fixture.socketPath)
  const head = 'POST /services/create HTTP/1.1\r\nHost: skein\r\nContent-Length: 104857600\r\n\r\n'
  socket.write(head)
  const chunk = Buffer.alloc(2 ** 20, ' ')
  for (let sent = 0; sent < 100; sent += 1) {
    if (!socket.write(chunk)) await once(socket, 'drain')
  }
  const [response] = (await once(socket, 'data')) as [Buffer]
  socket.destroy()
  t.regex(response.toString(), /^HTTP\/1.1 400 [^]*larger than 4194304 bytes/)
})

test('a filter can list many objects', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  const ids = Array.from({ length: 1000 }, (_, index) => `n${index}`.padEnd(25, '0'))
  const path = `/nodes?filters=${encodeURIComponent(JSON.stringify({ id: ids }))}`
  const response = await send(fixture.socketPath, { path })
  t.is(response.status, 200)
  t.deepEqual(response.json(), [])
})

test('a dual-stack network shows both subnets, and its endpoints show both addresses', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  await makeDualStack(fixture.swarm)
  const prefix = deriveIpv6Prefix(fixture.swarm.store.cluster()?.id ?? '')
  const get = async (path: string): Promise<unknown> =>
    (await send(fixture.socketPath, { path: `/v1.44${path}` })).json()
  const six = (await get('/networks/six')) as { EnableIPv6: boolean; IPAM: { Config: object[] } }
  t.true(six.EnableIPv6)
  t.deepEqual(six.IPAM.Config, [
    { Subnet: '10.96.1.0/24', Gateway: '10.96.1.1' },
    { Subnet: `${prefix}a60:100/120`, Gateway: `${prefix}a60:101` },
  ])
  const four = (await get('/networks/four')) as typeof six
  t.false(four.EnableIPv6)
  t.deepEqual(four.IPAM.Config, [{ Subnet: '10.96.2.0/24', Gateway: '10.96.2.1' }])
  const { Endpoint } = (await get('/services/web')) as {
    Endpoint: { VirtualIPs: { NetworkID: string; Addr: string }[] }
  }
  t.deepEqual(Endpoint.VirtualIPs, [
    { NetworkID: 'six', Addr: '10.96.1.2/24' },
    { NetworkID: 'four', Addr: '10.96.2.2/24' },
    { NetworkID: 'six', Addr: `${prefix}a60:102/120` },
  ])
  const { NetworksAttachments } = (await get('/tasks/dual-task')) as {
    NetworksAttachments: { Network: { ID: string }; Addresses: string[] }[]
  }
  t.deepEqual(
    NetworksAttachments.map(({ Network, Addresses }) => [Network.ID, Addresses]),
    [
      ['six', ['10.32.3.7/32', `${prefix}a20:307/128`]],
      ['four', ['10.32.3.7/32']],
    ],
  )
  const containers = (await get('/containers/json')) as {
    NetworkSettings: { Networks: Record<string, object> }
  }[]
  const ipv4 = { IPAddress: '10.32.3.7', IPPrefixLen: 32 }
  t.like(
    containers.map(({ NetworkSettings }) => NetworkSettings.Networks),
    [
      {
        six: {
          NetworkID: 'six',
          ...ipv4,
          GlobalIPv6Address: `${prefix}a20:307`,
          GlobalIPv6PrefixLen: 128,
        },
        four: { NetworkID: 'four', ...ipv4, GlobalIPv6Address: '', GlobalIPv6PrefixLen: 0 },
      },
    ],
  )
})

test('swarm settings that are too large for the Raft log are rejected', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  const cluster = fixture.swarm.store.cluster()
  const response = await send(fixture.socketPath, {
    method: 'POST',
    path: `/swarm/update?version=${cluster?.meta.version}`,
    body: { ...cluster?.spec, Labels: { note: 'x'.repeat(600_000) } },
  })
  t.is(response.status, 400)
  t.regex(response.text, /swarm: spec is 601 KB, the limit is 500 KB/)
})
