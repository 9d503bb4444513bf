/** Tests what a deploy key may do. It is for the stack `s`, next to the stack `bank`. */
import test, { type ExecutionContext } from 'ava'
import { allRoutes } from '../../api/routes.ts'
import { send } from '../../api/testing/client.ts'
import { at } from '../../base/assert.ts'
import { KNOWN_LABELS } from '../../policy/deploy-keys/profile.ts'
import { SERVICE_LABELS } from '../../store/specs/service-labels.ts'
import { STACK_LABEL } from '../../store/specs/spec.ts'
import { keyCaller } from '../../store/tables/deploy-keys.ts'
import { localRepositoryId } from '../../store/tables/local-repositories.ts'
import { QUICK, setUp, shop } from './testing/world.ts'

const BANK = {
  services: {
    db: {
      image: 'bank/db:1',
      environment: { PIN: 'hunter2' },
      ports: ['9000:80'],
      secrets: ['pin'],
      configs: ['rates'],
      volumes: ['vault:/data'],
      deploy: QUICK,
    },
  },
  secrets: { pin: { content: 'hunter2' } },
  configs: { rates: { content: 'hunter2' } },
  volumes: { vault: {} },
}

/** The simulated nodes run tasks as plain processes, which needs a grant. */
async function withKey(t: ExecutionContext, Allow = ['runtime=process']) {
  const world = await setUp(t)
  const admin = world.caller
  const call = (method: string, path: string, body?: unknown) =>
    send(world.fixture.socketPath, { method, path, body })
  await world.deploy(BANK, 'deploy', 'bank').end()
  const created = await call('POST', '/skein/keys', { Name: 'ci', Stacks: ['s'], Allow })
  t.is(created.status, 201, created.text)
  const key = keyCaller(at(world.store.list('deployKeys'), 0))
  world.caller = key
  const asAdmin = async <T>(action: () => Promise<T>): Promise<T> => {
    world.caller = admin
    return await action().finally(() => (world.caller = key))
  }
  const allow = async (...grants: string[]) => {
    const { status, text } = await asAdmin(() => call('POST', '/skein/keys/ci', { Allow: grants }))
    t.is(status, 200, text)
  }
  return Object.assign(world, { call, asAdmin, allow })
}

function web(settings = {}, rest = {}): object {
  return { services: { web: { image: 'web:1', deploy: QUICK, ...settings } }, ...rest }
}

/** A request that skips the client's own checks. */
function submission(spec: object, rest = {}): object {
  const Spec = { Name: 's_web', Labels: { [STACK_LABEL]: 's' }, ...spec }
  const named = { Key: 'web', Name: Spec.Name, Location: '' }
  const fixed = { DefaultLabels: {}, Dependencies: [], Query: {}, KeepsImage: false, Uploads: [] }
  const stack = { Compose: false, Prune: false, Spared: [], KeepsLabels: false }
  const Stages = [[{ ...named, ...fixed, Spec }]]
  return {
    Waits: 'none',
    TimeoutMs: 0,
    Stack: { ...stack, Networks: [], Files: [], Stages, ...rest },
  }
}

function template(container = {}, rest = {}): object {
  return { TaskTemplate: { ContainerSpec: { Image: 'web:1', ...container }, ...rest } }
}

test('a key deploys, inspects and rolls back its stack, under its own name', async (t) => {
  const { deploy, skein, finish, image, files } = await withKey(t)
  for (const version of [1, 2]) {
    finish(version)
    t.regex(await deploy(shop(version)).end(), /Stack s converged/)
  }
  t.regex(await deploy(shop(3), 'deploy --dry-run').end(10), /s_app/)
  t.regex(await skein('stack rollback s'), /Restoring service s_app/)
  t.deepEqual([image('app'), files()], ['app:1', ['key 1', 'settings 1']])
  t.regex(await skein('stack history s'), /^3 .* key:ci +stack rollback +succeeded/m)
  for (const line of ['stack ls', 'service ls', 'stack ps s', 'secret ls', 'network ls', 'status'])
    t.notRegex(await skein(line), /bank/, line)
  t.regex(await skein('service inspect s_app'), /"Image": "app:1"/)
  t.regex(await skein('inspect s_app'), /"Image": "app:1"/)
  t.regex(await skein('explain s_app'), /s_app/)
})

test('every route refuses a key, or shows it nothing of another stack', async (t) => {
  const { call, fixture, store, deploy, asAdmin } = await withKey(t)
  await deploy(web()).end()
  const [deployment] = store.find('deployments', 'stack', 'bank')
  const [service] = store.find('services', 'name', 'bank_db')
  const [task] = store.find('tasks', 'serviceId', service?.id ?? '')
  // The value of a parameter, by the end of the path before it.
  const objects: [RegExp, string | undefined][] = [
    [/services/, service?.id],
    [/tasks|containers/, task?.id],
    [/deployments/, deployment?.id],
    [/stacks/, 'bank'],
    [/networks/, 'bank_default'],
    [/secrets/, 'bank_pin'],
    [/configs/, 'bank_rates'],
    [/volumes/, 'bank_vault'],
    [/images|distribution/, 'bank/db:1'],
    [/nodes/, 'n0'],
    [/keys/, 'ci'],
  ]
  const query = 'name=bank_db&names=bank/db:1&image=bank/db:1&path=/etc&stdout=1&create=1'
  const [index, admitted] = [store.index, [] as string[]]
  const routes = await allRoutes(fixture.components)
  for (const { method, pattern } of routes) {
    const path = pattern.replaceAll(
      /([\w-]+)\/\{.*?\}/g,
      (_, kind) => `${kind}/${objects.find(([after]) => after.test(kind))?.[1] ?? 'x'}`,
    )
    const { status, text } = await call(method, `${path}?${query}`)
    const isRefused = (status === 403 || status === 404) && text.includes('key ci')
    if (isRefused) continue
    admitted.push(`${method} ${pattern}`)
    t.notRegex(text, /bank|hunter2/, `${method} ${pattern}`)
  }
  t.true(routes.length > 200)
  t.deepEqual([...new Set(admitted)].toSorted(), [
    'GET /_ping',
    'GET /configs',
    'GET /info',
    'GET /networks',
    'GET /nodes',
    'GET /nodes/{id}',
    'GET /secrets',
    'GET /services',
    'GET /skein/images',
    'GET /skein/status',
    'GET /skein/volumes',
    'GET /tasks',
    'GET /version',
    'POST /skein/dry-run',
    'POST /skein/packs/check',
    'POST /skein/packs/import',
    'POST /skein/validate',
  ])
  t.is(store.index, index)
  // Its own stack changes only through deployments.
  t.is((await call('DELETE', '/services/s_web')).status, 403)
  await asAdmin(() => call('DELETE', '/skein/keys/ci'))
  t.regex((await call('GET', '/services')).text, /has been revoked/)
})

const external = (name: string) => ({ x: { external: true, name } })
const labelled = (labels: object) => ({ deploy: { ...QUICK, labels } })
const volume = (settings: object) => web({ volumes: ['x:/x'] }, { volumes: { x: settings } })

/** A project, the refusal, and the grant that is suggested. */
const REFUSED: Record<string, [object, RegExp, string?]> = {
  'privileged mode': [web({ privileged: true }), /privileged mode is not/, 'privileged'],
  'the PID namespace': [web({ pid: 'host' }), /PID namespace/i, 'privileged'],
  'no seccomp': [web({ security_opt: ['seccomp=unconfined'] }), /seccomp/, 'privileged'],
  'the user namespace': [web(labelled({ 'skein.userns': 'host' })), /user namespace/, 'privileged'],
  'a capability': [web({ cap_add: ['sys_admin'] }), /CAP_SYS_ADMIN/, 'capability=SYS_ADMIN'],
  'a device': [web({ devices: ['/dev/sda'] }), /device \/dev\/sda/, 'device=/dev/sda'],
  'a device rule': [web({ device_cgroup_rules: ['b 8:* rw'] }), /cgroup rule/, 'privileged'],
  "the host's network": [web({ network_mode: 'host' }), /host's network/, 'host-network'],
  'a host path': [web({ volumes: ['/etc:/x'] }), /mounting \/etc/, 'path=/etc'],
  'the socket': [
    web({ volumes: ['/run/skein/skein.sock:/x:ro'] }),
    /mounting \/run/,
    'path=/run/skein/skein.sock:ro',
  ],
  'a binding volume': [
    volume({ driver_opts: { type: 'none', o: 'bind', device: '/' } }),
    /mounting \//,
    'path=/',
  ],
  'a read-only binding volume': [
    web(
      { volumes: ['x:/x:ro'] },
      { volumes: { x: { driver_opts: { type: 'none', o: 'bind', device: '/srv' } } } },
    ),
    /--allow path=\/srv(?!:ro)/,
  ],
  'an option for mount(8)': [
    volume({ driver_opts: { type: 'tmpfs', device: 'tmpfs', o: 'size=1m,X-mount.subdir=a' } }),
    /unknown option of a tmpfs/,
  ],
  "a node's sysctl": [web({ sysctls: { 'vm.swappiness': 1 } }), /vm.swappiness for the whole node/],
  'a share': [
    volume({ driver_opts: { type: 'nfs', o: 'addr=nas', device: ':/bank' } }),
    /share :\/bank/,
    'share=:/bank',
  ],
  'a runtime': [web(labelled({ 'skein.runtime': 'nvidia' })), /runtime nvidia/, 'runtime=nvidia'],
  'an unknown label': [web(labelled({ 'skein.future': 'on' })), /unknown label/],
  "another's network stack": [
    web({ network_mode: 'none', ...labelled({ 'skein.network-of': 'bank_db' }) }),
    /network stack of bank_db/,
  ],
  "another's backups": [
    web(labelled({ 'skein.backup.repository': 'nas' })),
    /this repository/,
    'backup=nas',
  ],
  'the port of SSH': [web({ ports: ['22:22'] }), /port 22 is not/, 'port=22'],
  "another's port": [web({ ports: ['9000:80'] }), /9000/],
  "another's image": [web({ image: 'bank/db:1' }), /image bank\/db/, 'image=bank/db'],
  'a loaded image': [web({ image: 'loaded:1' }), /image loaded/, 'image=loaded'],
  "the node's registry": [
    web({ image: '127.0.0.1:5000/loaded:1' }),
    /image 127.0.0.1:5000\/loaded/,
    'image=127.0.0.1:5000/loaded',
  ],
  'another spelling of it': [web({ image: '127.1:5000/loaded:1' }), /image 127.1:5000/],
  'an image ID': [web({ image: '3f' }), /image 3f/],
  "another's volume": [volume({ name: 'bank_vault' }), /volume bank_vault/, 'volume=bank_vault'],
  "another's network": [
    web({ networks: ['x'] }, { networks: external('bank_default') }),
    /network bank_default/,
    'network=bank_default',
  ],
  "another's secret": [
    web({ secrets: ['x'] }, { secrets: external('bank_pin') }),
    /secret bank_pin/,
    'secret=bank_pin',
  ],
  "another's config": [
    web({ configs: ['x'] }, { configs: { x: { name: 'bank_rates', content: 'new' } } }),
    /config bank_rates/,
  ],
  'a name that another stack may want': [
    web({ secrets: ['x'] }, { secrets: { x: { name: 'bank_next', content: 'mine' } } }),
    /create secret bank_next/,
  ],
}

test('a key is refused whatever leads to the nodes or to another stack', async (t) => {
  const { deploy, store, swarm } = await withKey(t)
  swarm.write([
    { type: 'recordRepositories', ids: [localRepositoryId('docker.io/library/loaded')] },
  ])
  for (const [name, [project, refusal, grant]] of Object.entries(REFUSED)) {
    const output = await deploy(project).end(1)
    t.regex(output, refusal, name)
    if (grant) t.true(output.includes(`skein key update ci --allow ${grant}`), `${name}: ${output}`)
  }
  t.regex(await deploy(web(), 'deploy', 'bank').end(1), /may not use stack bank; it is for s/)
  t.deepEqual(store.find('deployments', 'stack', 's'), [])
})

test('the leader checks a deployment that has bypassed the client', async (t) => {
  const { call, store, waitFor } = await withKey(t)
  const [pin] = store.find('secrets', 'name', 'bank_pin')
  const [network] = store.find('networks', 'name', 'bank_default')
  const Secrets = [{ SecretID: pin?.id, SecretName: 's_pin', File: { Name: 'pin' } }]
  const Mounts = (mount: object) => template({ Mounts: [{ Target: '/x', ...mount }] })
  const options = (Options: object) => ({
    Type: 'volume',
    VolumeOptions: { DriverConfig: { Options } },
  })
  const taken = { Name: 'bank_pin', Data: 'eA==', Labels: { [STACK_LABEL]: 's' } }
  const lan = { Key: 'lan', Name: 's_lan', Location: '', Labels: { [STACK_LABEL]: 's' } }
  const subnet = { IPAM: { Config: [{ Subnet: '192.168.1.0/24' }] } }
  const cases: [object, RegExp][] = [
    [submission(Mounts({ Type: 'bind', Source: '/' })), /mounting \/ is not/],
    [submission(Mounts({ Type: 'volume', Source: '{{"bank"}}_vault' })), /the volume/],
    [submission(Mounts(options({ type: '{{"none"}}', o: '{{"bind"}}', device: '/' }))), /template/],
    [submission(Mounts(options({ type: 'proc', device: 'proc' }))), /type "proc"/],
    [submission(template({ Secrets })), /secret/],
    [submission(template({}, { Networks: [{ Target: network?.id.slice(0, 8) }] })), /the network/],
    [submission(template(), { Networks: [{ ...lan, Spec: { ...lan, ...subnet } }] }), /a subnet/],
    [submission(template({ Labels: { [STACK_LABEL]: 'bank' } })), /another stack/],
    [submission({ ...template(), Labels: { [STACK_LABEL]: 'bank' } }), /not in its stacks/],
    [submission({ ...template(), Labels: {} }), /not in its stacks/],
    [submission({ ...template(), Name: 'bank_api' }), /not reserved for stack s/],
    [
      submission(template(), {
        Rotate: '1',
        Files: [{ Kind: 'secrets', Key: 'x', Name: 'bank_pin', Location: '', Spec: taken }],
      }),
      /secret bank_pin/,
    ],
  ]
  for (const [body, refusal] of cases) {
    const response = await call('POST', '/skein/stacks/s/deployments', body)
    t.is(response.status, 200, response.text)
    const record = () => store.get('deployments', (response.json() as { ID: string }).ID)
    await waitFor(() => record()?.progress.Result)
    t.regex(record()?.progress.Result?.Reasons.join('\n') ?? '', refusal)
  }
  t.is(store.list('services').length, 1)
  t.deepEqual(store.get('secrets', pin?.id ?? ''), pin)
})

test("a dry run does not tell a key whether it has guessed another stack's secret", async (t) => {
  const { call } = await withKey(t)
  const Body = { Name: 'bank_pin', Data: btoa('hunter2'), Labels: { [STACK_LABEL]: 'bank' } }
  const Steps = [
    { Method: 'POST', Path: '/secrets/bank_pin/update', Query: { rotate: '1' }, Body },
    { Method: 'POST', Path: '/nodes/n1/update', Body: { Role: 'manager', Availability: 'drain' } },
  ]
  t.like((await call('POST', '/skein/validate', { Steps })).json(), {
    Problems: [{ Status: 404 }, { Status: 403 }],
  })
})

test('a stack whose name only starts like that of the key is not its own', async (t) => {
  const { deploy, asAdmin, skein } = await withKey(t)
  const project = {
    ...volume({}),
    services: { db: { image: 'db:1', volumes: ['x:/x'], deploy: QUICK } },
  }
  await asAdmin(() => deploy(project, 'deploy', 's_eu').end())
  t.notRegex(await skein('service ls'), /s_eu/)
  t.regex(await deploy(volume({ name: 's_eu_x' })).end(1), /volume s_eu_x is not allowed/)
  const rival = { services: { eu_web: { image: 'web:1' } } }
  t.regex(await deploy(rival).end(1), /create service s_eu_web, because the name is not reserved/)
})

test('a new stack does not adopt a volume that a key has named in advance', async (t) => {
  const { deploy, asAdmin, allow } = await withKey(t)
  await allow('volume=s_us_x')
  await deploy(volume({ name: 's_us_x' })).end()
  const output = await asAdmin(() => deploy(volume({}), 'deploy', 's_us').end(1))
  t.regex(output, /s_us would share s_us_x with service s_web, which key ci can deploy/)
})

test('a grant allows exactly what it names', async (t) => {
  const { deploy, allow, service } = await withKey(t, [])
  t.regex(await deploy(web()).end(1), /plain process, as on node .* --allow runtime=process/s)
  await allow('runtime=process', 'Port = 080/TCP', 'path=/usr/share/:ro', 'secret=bank_pin')
  const project = (path: string, pin: object = external('bank_pin')) =>
    web({ ports: ['80:80'], volumes: [path], secrets: ['x'] }, { secrets: pin })
  await deploy(project('/usr/share:/x:ro')).end()
  t.is(service('web')?.spec.TaskTemplate.ContainerSpec.Secrets?.[0]?.SecretName, 'bank_pin')
  // A container could have put a link below the path.
  for (const path of ['/usr/share:/x', '/usr/share/doc:/x:ro'])
    t.regex(await deploy(project(path)).end(1), /mounting \/usr\/share/)
  const overwritten = project('/usr/share:/x:ro', { x: { name: 'bank_pin', content: 'new' } })
  t.regex(await deploy(overwritten).end(1), /not found in the stacks of key ci/)
})

test('a new volume needs a grant while a node cannot say whether it has one', async (t) => {
  const { deploy, allow, call } = await withKey(t)
  t.regex(await deploy(volume({})).end(1), /new volume s_x \(.*did not list its volumes/)
  // A deployment compares its files with a volume that a removed service has left behind.
  const edit = () => call('POST', '/skein/nodes/n0/volumes/s_x/edits', { Files: [] })
  t.regex((await edit()).text, /may not write to volume s_x.*--allow volume=s_x/)
  await allow('volume=s_x')
  t.notRegex((await edit()).text, /may not/)
  await deploy(volume({})).end()
})

test('settings that stay within a container need no grant', async (t) => {
  const { deploy } = await withKey(t, ['runtime=process', 'volume=s_x'])
  const sysctls = { 'net.core.somaxconn': 1024, 'kernel.shmmax': 1024, 'fs.mqueue.msg_max': 9 }
  const x = { driver_opts: { type: 'tmpfs', device: 'tmpfs', o: 'size=100m,uid=1000' } }
  const settings = { image: 'ghcr.io/shop/web:1', sysctls, volumes: ['x:/x'] }
  t.regex(await deploy(web(settings, { volumes: { x } })).end(), /converged/)
})

test('granting a backup repository warns if the key may have written its secret', async (t) => {
  const { deploy, asAdmin, call } = await withKey(t)
  await deploy(web({ secrets: ['nas'] }, { secrets: { nas: { content: 'mine' } } })).end()
  const { text } = await asAdmin(() => call('POST', '/skein/keys/ci', { Allow: ['backup=nas'] }))
  t.regex(text, /secret s_nas says where backups go, and the key may have set it/)
})

test('a key cannot redirect the backups that it may schedule', async (t) => {
  const { deploy, asAdmin, allow } = await withKey(t)
  const project = (directory: string) =>
    web(
      { volumes: ['x:/x'], secrets: ['nas'], ...labelled({ 'skein.backup.repository': 'nas' }) },
      {
        volumes: { x: {} },
        secrets: { nas: { content: `RESTIC_REPOSITORY=${directory}\nRESTIC_PASSWORD=secret` } },
      },
    )
  await allow('backup=nas', 'volume=s_x')
  t.regex(await deploy(project('/etc')).end(1), /set secret s_nas, which says where backups go/)
  await asAdmin(() => deploy(project('/backups')).end())
  await deploy(project('/backups')).end()
  t.regex(await deploy(project('/etc')).end(1), /set secret s_nas, which says where backups go/)
})

test('a key neither changes a privileged stack nor rolls back to one', async (t) => {
  const { deploy, asAdmin, skein, service, call, allow } = await withKey(t)
  await asAdmin(() => deploy(web({ volumes: ['/var/run/docker.sock:/x'] })).end())
  t.regex(await deploy(web()).end(1), /more access to the nodes than the key: service s_web: mount/)
  // The service would run an image that the key stores under its tag.
  await allow('node-builds')
  for (const path of ['/build?t=s-web', '/skein/packs/check', '/skein/packs/import'])
    t.regex((await call('POST', path)).text, /more access to the nodes than the key/, path)
  await asAdmin(() => deploy(web()).end())
  const before = service('web')
  t.regex(
    await skein('stack rollback s', 1),
    /may not restore service s_web[^]*Nothing was changed/,
  )
  t.deepEqual(service('web'), before)
})

test('a key waits until an update has removed the privileges of its stack', async (t) => {
  const { deploy, asAdmin, waitFor, service, swarm } = await withKey(t)
  swarm.behaviours.set('web:2', 'reject')
  await asAdmin(async () => {
    await deploy(web({ cap_add: ['SYS_ADMIN'] })).end()
    await deploy(web({ image: 'web:2' }), 'deploy -d').end()
  })
  await waitFor(() => service('web')?.updateStatus?.state === 'paused')
  t.regex(await deploy(web()).end(1), /s_web, before its unfinished update: adding CAP_SYS_ADMIN/)
})

test('revoking a key stops its deployment', async (t) => {
  const { deploy, asAdmin, call, waitFor, isMigrating, finish, states, image } = await withKey(t)
  await deploy(shop(1), 'deploy -d').end()
  await waitFor(isMigrating)
  await asAdmin(() => call('DELETE', '/skein/keys/ci'))
  finish(1)
  await waitFor(() => states()[0] === 'failed')
  t.is(image('app'), undefined)
})

test('a new key is granted what its stacks use, except access to the nodes', async (t) => {
  const { deploy, asAdmin, call } = await withKey(t)
  const settings = { ports: ['53:53/udp'], networks: ['x'], cap_add: ['NET_ADMIN'] }
  await asAdmin(async () => {
    await deploy(web(settings, { networks: external('bank_default') })).end()
    const create = (Allow: string[]) =>
      call('POST', '/skein/keys', { Name: 'ann', Stacks: ['s'], Allow })
    for (const grant of ['prot=80', 'port=0', 'path=etc', 'privileged=false', 'secret='])
      t.is((await create([grant])).status, 400, grant)
    t.like((await create([])).json(), {
      Allow: ['network=bank_default', 'port=53/udp'],
      Warnings: [
        'the key cannot deploy what runs now. To allow it, run: skein key update ann ' +
          '--allow capability=NET_ADMIN --allow runtime=process',
      ],
    })
  })
})

test("every service label has a place in a key's profile", (t) => {
  t.deepEqual([...KNOWN_LABELS].toSorted(), [...SERVICE_LABELS.keys()].toSorted())
})
