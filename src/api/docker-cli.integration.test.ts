/** Runs the unmodified docker CLI against this server. */
import { execFile } from 'node:child_process'
import { readFile, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { testRequiring } from '../base/testing/needs.ts'
import { runSkein, skein } from '../cli/testing/skein.ts'
import { sha256 } from '../image/oci/digest.ts'
import { dockerArchive, buildTar, temporaryDirectory } from '../image/testing/image-fixtures.ts'
import { appLayer, baseLayer, load, open } from '../image/testing/store-helpers.ts'
import { deriveIpv6Prefix } from '../store/ipv6.ts'
import { volumesUsage } from './volumes/volume-json.ts'
import { makeDualStack } from './testing/dual-stack.ts'
import { startFixture, type ApiFixture } from './testing/fixture.ts'

const withDocker = testRequiring('docker')

/** The outcome of a command that succeeds without output. */
const silentSuccess = { exitCode: 0, out: '', err: '' }

const collapseSpaces = (line: string): string => line.trim().replaceAll(/ +/g, ' ')

interface Outcome {
  readonly exitCode: number
  readonly out: string
  readonly err: string
}

function docker(fixture: ApiFixture, ...args: readonly string[]): Promise<Outcome> {
  return new Promise((resolve) => {
    const env = { ...process.env, DOCKER_HOST: `unix://${fixture.socketPath}` }
    execFile('docker', args, { env, encoding: 'utf8' }, (error, out, err) => {
      const code = error?.code
      resolve({ exitCode: error === null ? 0 : typeof code === 'number' ? code : 1, out, err })
    })
  })
}

async function startManager(): Promise<ApiFixture> {
  const fixture = await startFixture()
  fixture.images.add('web:1')
  const outcome = await docker(fixture, 'swarm', 'init', '--advertise-addr', '127.0.0.1')
  if (outcome.exitCode !== 0) throw new Error(outcome.err)
  return fixture
}

withDocker('docker version and info describe the daemon, in and outside a swarm', async (t) => {
  const fixture = await startFixture()
  t.teardown(() => fixture.close())
  const version = await docker(fixture, 'version')
  t.is(version.exitCode, 0, version.err)
  t.regex(
    version.out,
    /Server: Skein\n Engine:\n {2}Version: +28\.[^]*\n skein:\n {2}Version: +0\.1\.0/,
  )
  t.regex(version.out, /API version: +1\.50 \(minimum version 1\.12\)/)
  t.regex((await docker(fixture, 'info')).out, /Swarm: inactive/)
  await docker(fixture, 'swarm', 'init')
  const info = await docker(fixture, 'info')
  t.is(info.exitCode, 0)
  t.regex(info.out, /Swarm: active\n {2}NodeID: [0-9a-z]{25}\n {2}Is Manager: true/)
  t.regex(info.out, /Managers: 1\n {2}Nodes: 1/)
})

withDocker('docker swarm init, join-token, update and leave', async (t) => {
  const fixture = await startFixture()
  t.teardown(() => fixture.close())
  const init = await docker(fixture, 'swarm', 'init', '--advertise-addr', '127.0.0.1')
  t.regex(init.out, /Swarm initialized: current node \([0-9a-z]{25}\) is now a manager/)
  t.regex(init.out, /docker swarm join --token SWMTKN-1-\S+ 127\.0\.0\.1:2377/)
  t.regex((await docker(fixture, 'swarm', 'init')).err, /This node is already part of a swarm/)
  const quiet = await docker(fixture, 'swarm', 'join-token', '-q', 'worker')
  const rotated = await docker(fixture, 'swarm', 'join-token', '--rotate', 'worker')
  t.regex(rotated.out, /Successfully rotated worker join token/)
  t.false(rotated.out.includes(quiet.out.trim()))
  const update = await docker(fixture, 'swarm', 'update', '--task-history-limit', '2')
  t.is(update.out, 'Swarm updated.\n')
  t.is(fixture.swarm.store.cluster()?.spec.Orchestration?.TaskHistoryRetentionLimit, 2)
  const rejected = await docker(fixture, 'swarm', 'leave')
  t.is(rejected.exitCode, 1)
  t.regex(rejected.err, /participating as a manager/)
  t.is((await docker(fixture, 'swarm', 'leave', '--force')).out, 'Node left the swarm.\n')
  t.regex(
    (await docker(fixture, 'node', 'ls')).err,
    /Use "docker swarm init" or "docker swarm join"/,
  )
})

withDocker('docker swarm join adds a worker, which then rejects manager commands', async (t) => {
  const fixture = await startFixture()
  t.teardown(() => fixture.close())
  const wrong = await docker(fixture, 'swarm', 'join', '--token', 'SWMTKN-1-x', '127.0.0.1:2377')
  t.is(wrong.err, 'Error response from daemon: invalid join token\n')
  const { worker } = await fixture.swarm.joinTokens()
  const joined = await docker(fixture, 'swarm', 'join', '--token', worker, '127.0.0.1:2377')
  t.is(joined.out, 'This node joined a swarm as a worker.\n')
  t.regex((await docker(fixture, 'node', 'ls')).err, /Worker nodes can't be used to view or modify/)
})

withDocker('docker node ls, inspect, ps, update, promote, demote and rm', async (t) => {
  const fixture = await startManager()
  t.teardown(() => fixture.close())
  const worker = await fixture.swarm.addNode({
    role: 'worker',
    host: '127.0.0.2',
    hostname: 'gosling',
    state: 'down',
  })
  const ls = await docker(fixture, 'node', 'ls')
  t.regex(ls.out, / \* {3}goose +Ready +Active +Leader +0\.1\.0/)
  t.regex(ls.out, /gosling +Down +Active/)
  t.is((await docker(fixture, 'node', 'ls', '-q', '-f', 'role=worker')).out.trim(), worker)
  const inspect = await docker(fixture, 'node', 'inspect', 'self', '--pretty')
  t.regex(inspect.out, /Hostname: +\tgoose/)
  t.regex(inspect.out, /skein\.executor=process/)
  t.is((await docker(fixture, 'node', 'ps')).exitCode, 0)
  await docker(
    fixture,
    'node',
    'update',
    '--availability',
    'drain',
    '--label-add',
    'a=b',
    'gosling',
  )
  t.deepEqual(fixture.swarm.store.get('nodes', worker)?.spec, {
    Labels: { a: 'b' },
    Role: 'worker',
    Availability: 'drain',
  })
  const promoted = await docker(fixture, 'node', 'promote', 'gosling')
  t.is(promoted.out, 'Node gosling promoted to a manager in the swarm.\n')
  t.regex((await docker(fixture, 'node', 'rm', 'gosling')).err, /is a cluster manager/)
  t.is((await docker(fixture, 'node', 'demote', 'gosling')).exitCode, 0)
  t.regex((await docker(fixture, 'node', 'demote', 'goose')).err, /demote the last manager/)
  t.is((await docker(fixture, 'node', 'rm', 'gosling')).out, 'gosling\n')
  t.is(fixture.swarm.store.list('nodes').length, 1)
})

withDocker('docker service create, ls, ps, inspect, scale, update, rollback and rm', async (t) => {
  const fixture = await startManager()
  t.teardown(() => fixture.close())
  const create = await docker(
    ...([fixture, 'service', 'create', '-d', '--name', 'web', '--replicas', '2'] as const),
    ...(['-p', '8080:80', '--env', 'A=1', '--limit-memory', '64m', 'web:1', 'sleep', '9'] as const),
  )
  t.is(create.exitCode, 0, create.err)
  t.regex(create.out, /^[0-9a-z]{25}\n$/)
  t.regex(
    (await docker(fixture, 'service', 'ls')).out,
    /web +replicated +2\/2 +web:1 +\*:8080->80\/tcp/,
  )
  t.regex((await docker(fixture, 'service', 'ps', 'web')).out, /web\.1 +web:1 +goose +Running/)
  const pretty = await docker(fixture, 'service', 'inspect', '--pretty', 'web')
  t.regex(pretty.out, /Replicas:\t2/)
  t.regex(pretty.out, /PublishedPort = 8080/)
  t.is((await docker(fixture, 'service', 'scale', '-d', 'web=3')).out, 'web scaled to 3\n')
  t.regex((await docker(fixture, 'service', 'ls')).out, /3\/3/)
  const portConflict = await docker(fixture, 'service', 'create', '-d', '-p', '8080:81', 'web:1')
  t.regex(portConflict.err, /port '8080' is already in use by service 'web'/)
  const nameConflict = await docker(fixture, 'service', 'create', '-d', '--name', 'web', 'web:1')
  t.regex(nameConflict.err, /name conflicts with an existing object/)
  await docker(fixture, 'service', 'update', '-d', '--env-add', 'B=2', 'web')
  const env = (): readonly string[] | undefined =>
    fixture.swarm.store.find('services', 'name', 'web')[0]?.spec.TaskTemplate.ContainerSpec.Env
  t.deepEqual(env()?.toSorted(), ['A=1', 'B=2'])
  t.is((await docker(fixture, 'service', 'rollback', '-d', 'web')).exitCode, 0)
  t.deepEqual(env(), ['A=1'])
  t.is((await docker(fixture, 'service', 'rm', 'web')).out, 'web\n')
  t.regex((await docker(fixture, 'service', 'rm', 'web')).err, /service web not found/)
})

withDocker(
  'docker sets, changes and removes a health check, and an invalid one is rejected',
  async (t) => {
    const fixture = await startManager()
    t.teardown(() => fixture.close())
    const service = (...args: string[]) => docker(fixture, 'service', ...args)
    const flags =
      '--health-interval 2s --health-timeout 1s --health-retries 2 --health-start-period 9s ' +
      '--health-start-interval 300ms'
    const cmd = ['--health-cmd', 'wget -q localhost']
    const create = await service(
      'create',
      '-d',
      '--name',
      'web',
      ...cmd,
      ...flags.split(' '),
      'web:1',
    )
    t.is(create.exitCode, 0, create.err)
    const inspect = async (): Promise<unknown> => {
      const format = '{{json .Spec.TaskTemplate.ContainerSpec.Healthcheck}}'
      return JSON.parse((await service('inspect', '--format', format, 'web')).out)
    }
    const check = {
      Test: ['CMD-SHELL', 'wget -q localhost'],
      Interval: 2e9,
      Timeout: 1e9,
      StartPeriod: 9e9,
      StartInterval: 0.3e9,
      Retries: 2,
    }
    t.deepEqual(await inspect(), check)
    const update = await service(
      'update',
      '-d',
      '--health-cmd',
      'true',
      '--health-retries',
      '9',
      'web',
    )
    t.is(update.exitCode, 0, update.err)
    t.deepEqual(await inspect(), { ...check, Test: ['CMD-SHELL', 'true'], Retries: 9 })
    t.is((await service('update', '-d', '--no-healthcheck', 'web')).exitCode, 0)
    t.deepEqual(await inspect(), { Test: ['NONE'] })
    const bad = await service(
      'create',
      '-d',
      '--health-cmd',
      'x',
      '--health-timeout',
      '1us',
      'web:1',
    )
    t.regex(bad.err, /Timeout in HealthConfig cannot be less than 1ms/)
  },
)

withDocker('docker service create waits until the service has converged', async (t) => {
  const fixture = await startManager()
  t.teardown(() => fixture.close())
  const create = await docker(fixture, 'service', 'create', '--update-monitor', '1s', 'web:1')
  t.is(create.exitCode, 0, create.err)
  t.regex(create.out, /overall progress: 1 out of 1 tasks/)
  t.regex(create.out, /converged/)
})

withDocker(
  'docker creates, inspects and removes networks, and attaches a service to one',
  async (t) => {
    const fixture = await startManager()
    t.teardown(() => fixture.close())
    const network = (...args: string[]) => docker(fixture, 'network', ...args)
    const subnet = ['--subnet', '172.30.1.0/24', '--gateway', '172.30.1.254', '--internal']
    const front = ['create', '-d', 'overlay', '--attachable', '--label', 'a=b', 'front']
    const created = await network(...front)
    t.regex(created.out, /^[a-z0-9]{25}\n$/, created.err)
    t.is((await network('create', '-d', 'overlay', ...subnet, 'back')).exitCode, 0)
    t.regex((await network('ls')).out, /front +overlay +swarm/)
    const custom = await network('ls', '-q', '--no-trunc', '--filter', 'type=custom')
    t.is(custom.out.trim().split('\n').length, 3, 'the list includes the ingress network')
    t.regex((await network('inspect', 'back')).out, /"Internal": true/)
    t.regex((await network('create', '-d', 'overlay', 'front')).err, /front already exists/)
    t.regex((await network('rm', 'host')).err, /pre-defined network and cannot be removed/)
    const web = ['service', 'create', '-d', '--name', 'web', '--network', 'front', 'web:1']
    t.is((await docker(fixture, ...web)).exitCode, 0)
    const [service] = fixture.swarm.store.find('services', 'name', 'web')
    const [target] = service?.spec.TaskTemplate.Networks ?? []
    t.is(target?.Target, created.out.trim())
    const host = ['service', 'create', '-d', '--name', 'h', '--network', 'host', 'web:1']
    t.is((await docker(fixture, ...host)).exitCode, 0)
    t.regex((await network('rm', 'front')).err, /in use by service web/)
    t.is((await network('rm', 'back')).out, 'back\n')
    t.is((await network('create', '-d', 'bridge', '--label', 'keep', 'near')).exitCode, 0)
    t.is((await network('create', '-d', 'overlay', 'idle')).exitCode, 0)
    t.is(
      (await network('ls', '-q', '--filter', 'driver=bridge', '--filter', 'dangling=true'))
        .exitCode,
      0,
    )
    t.regex(
      (await network('prune', '-f', '--filter', 'label!=keep')).out,
      /Deleted Networks:\nidle\n/,
    )
    t.is((await network('prune', '-f', '--filter', 'until=24h')).out.trim(), '')
    t.regex((await network('prune', '-f')).out, /near\n/)
    const createEncrypted = ['create', '--opt', 'encrypted', '-d', 'overlay', 'safe']
    t.is((await network(...createEncrypted)).exitCode, 0)
    t.regex((await network('inspect', 'safe')).out, /"encrypted": ""/)
    const range = [
      '--subnet',
      '172.29.0.0/24',
      '--ip-range',
      '172.29.0.128/25',
      '--aux-address',
      'a=172.29.0.130',
    ]
    t.is((await network('create', '-d', 'overlay', ...range, 'part')).exitCode, 0)
    t.regex((await network('inspect', 'part')).out, /"IPRange": "172.29.0.128\/25"/)
    t.regex((await network('connect', 'part', 'web')).err, /network part not manually attachable/)
    t.regex((await network('inspect', 'back')).err, /network back not found/)
  },
)

withDocker('docker images, load and rmi', async (t) => {
  const fixture = await startManager()
  t.teardown(() => fixture.close())
  const archive = join(dirname(fixture.socketPath), 'image.tar')
  await writeFile(archive, 'app:7')
  const loaded = await docker(fixture, 'load', '-i', archive)
  t.is(loaded.out, 'Loaded image: app:7\n', loaded.err)
  t.regex((await docker(fixture, 'images')).out, /app +7 +bbbbbbbbbbbb .* 1\.98MB/)
  t.is((await docker(fixture, 'rmi', 'app:7')).out, 'Untagged: app:7\n')
  t.regex((await docker(fixture, 'rmi', 'app:7')).err, /No such image: app:7/)
})

withDocker('docker tag, image inspect and history work on a real image store', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(directory.path)
  const fixture = await startFixture({ images: store, imageCommands: store.commands })
  t.teardown(() => fixture.close())
  const archive = join(directory.path, 'image.tar')
  const config = { Cmd: ['run'], Env: ['A=b'], ExposedPorts: { '80/tcp': {} } }
  const history = [
    { created: '2026-01-02T03:04:05Z', created_by: 'ADD base', comment: 'first' },
    { created: '2026-01-02T03:04:05Z', created_by: 'ENV A=b', empty_layer: true },
    { created: '2026-01-02T03:04:05Z', created_by: `COPY ${'x'.repeat(60)}` },
  ]
  await writeFile(archive, dockerArchive(null, [baseLayer, appLayer], { config, history }))
  const loaded = await docker(fixture, 'load', '-i', archive)
  const id = /Loaded image ID: (sha256:\w+)/.exec(loaded.out)?.[1] ?? loaded.err
  const tag = (...args: string[]) => docker(fixture, 'tag', ...args)
  t.deepEqual(await tag(id.slice(7, 19), 'localhost:5000/shop/web:1'), silentSuccess)
  t.deepEqual(await tag('localhost:5000/shop/web:1', 'web'), silentSuccess)
  t.regex((await tag('nothing', 'web')).err, /No such image: nothing/)
  const inspected = await docker(fixture, 'image', 'inspect', 'web')
  const [image] = JSON.parse(inspected.out) as [Record<string, Record<string, unknown>>]
  t.like(image, { Id: id, RepoTags: ['web:latest', 'localhost:5000/shop/web:1'] })
  t.like(image['Config'], config)
  t.deepEqual(image['RootFS']?.['Layers'], [baseLayer, appLayer].map(sha256))
  const lines = (await docker(fixture, 'history', 'web')).out.trim().split('\n')
  t.is(lines.length, 4)
  t.regex(lines[1] ?? '', new RegExp(`^${id.slice(7, 19)} .* COPY x{39}… +3B`))
  t.regex(lines[2] ?? '', /^<missing> .* ENV A=b +0B/)
  t.regex(lines[3] ?? '', /^<missing> .* ADD base +8B +first/)
  const skeinLines = (await skein(fixture, 'image', 'history', 'web')).out.trim().split('\n')
  t.deepEqual(skeinLines.map(collapseSpaces), lines.map(collapseSpaces))
  t.is((await skein(fixture, 'image', 'inspect', 'web')).out, inspected.out)
  t.deepEqual(await skein(fixture, 'image', 'tag', 'web', 'shop:2'), silentSuccess)
  t.is((await store.find('shop:2'))?.id, id)
})

withDocker('docker save and skein save write the same loadable archive', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(directory.path)
  const fixture = await startFixture({ images: store, imageCommands: store.commands })
  t.teardown(() => fixture.close())
  const [first, second] = [join(directory.path, '1.tar'), join(directory.path, '2.tar')]
  await writeFile(first, dockerArchive(['web:1', 'web:2'], [baseLayer, appLayer]))
  await docker(fixture, 'load', '-i', first)
  t.deepEqual(await docker(fixture, 'save', '-o', first, 'web:1', 'web:2'), silentSuccess)
  t.deepEqual(await skein(fixture, 'image', 'save', '-o', second, 'web:1', 'web:2'), silentSuccess)
  t.deepEqual(await readFile(first), await readFile(second))
  const environment = { SKEIN_HOST: `unix://${fixture.socketPath}` }
  t.is(
    (await runSkein({ args: ['save', 'web:1', 'web:2'], environment })).out,
    await readFile(first, 'utf8'),
  )
  const platform = ['save', '--platform', 'linux/riscv64', '-o', first, 'web:1']
  // Debian's docker CLI 26 does not have this flag.
  const client = (await docker(fixture, 'save', '--help')).out.includes('--platform')
    ? docker
    : skein
  t.regex((await client(fixture, ...platform)).err, /no matching manifest for linux\/riscv64/)
  const loaded = 'Loaded image: web:1\nLoaded image: web:2\n'
  t.is((await docker(fixture, 'load', '-i', second)).out, loaded)
  t.regex((await docker(fixture, 'save', '-o', first, 'no')).err, /No such image: no/)
  t.regex((await skein(fixture, 'save', '-o', '/no/1', 'web')).err, /open \/no\/1: no such file/)
})

withDocker('docker import and skein import create the same image from a tar file', async (t) => {
  await using directory = await temporaryDirectory()
  await using store = await open(directory.path)
  const fixture = await startFixture({ images: store, imageCommands: store.commands })
  t.teardown(() => fixture.close())
  const file = join(directory.path, 'files.tar')
  await writeFile(file, baseLayer)
  const options = ['-c', 'CMD ["/app", "a b"]', '--change', 'ENV A=1 B=2', '-m', 'by hand']
  const first = await docker(fixture, 'import', ...options, file, 'web:1')
  t.regex(first.out, /^sha256:\w{64}\n$/, first.err)
  const second = await skein(fixture, 'image', 'import', ...options, file, 'web:2')
  t.regex(second.out, /^sha256:\w{64}\n$/, second.err)
  const [firstImage, secondImage] = [
    await store.commands.inspect('web:1'),
    await store.commands.inspect('web:2'),
  ]
  t.like(firstImage, { comment: 'by hand', config: { Cmd: ['/app', 'a b'], Env: ['A=1', 'B=2'] } })
  t.deepEqual(secondImage?.config, firstImage?.config)
  t.deepEqual(secondImage?.layers, firstImage?.layers)
  const missing = await skein(fixture, 'import', '/no/1')
  t.regex(missing.err, /open \/no\/1: no such file/)
  for (const run of [docker, skein]) {
    t.regex(
      (await run(fixture, 'import', '-c', 'RUN make', file)).err,
      /RUN: unsupported instruction; use one of CMD/,
    )
    const address = await run(fixture, 'import', 'http://127.0.0.1:1/files.tar')
    t.regex(address.err, /importing from a URL is not supported; use curl -L "http/)
  }
})

withDocker(
  'docker image prune removes images that no service needs and reports the space freed',
  async (t) => {
    await using directory = await temporaryDirectory()
    let needed: ReadonlySet<string> | undefined
    const wanted = (): Promise<typeof needed> => Promise.resolve(needed)
    await using store = await open(directory.path, undefined, { wanted })
    const fixture = await startFixture({ images: store, imageCommands: store.commands })
    t.teardown(() => fixture.close())
    for (const name of ['web:1', 'used:1', undefined]) {
      const layer = buildTar([{ path: 'file', content: Buffer.alloc(50_000, name) }])
      await load(store, dockerArchive(name === undefined ? null : [name], [layer]))
    }
    const prune = (...args: string[]) => docker(fixture, 'image', 'prune', '-f', ...args)
    const outside = await prune('--filter', 'label=none')
    t.like(outside, { exitCode: 0, out: 'Total reclaimed space: 0B\n' }, 'outside a swarm')
    await docker(fixture, 'swarm', 'init')
    t.regex((await prune()).err, /cannot determine which images services need/)
    needed = new Set(['used:1'])
    t.is((await prune('--filter', 'until=2026-01-01')).out, 'Total reclaimed space: 0B\n')
    t.is((await prune('--filter', 'label!=role')).out, 'Total reclaimed space: 0B\n')
    const freed = /^Deleted Images:\ndeleted: sha256:\w+\n\nTotal reclaimed space: 50kB\n$/
    t.regex((await prune()).out, freed)
    const all = await skein(fixture, 'image', 'prune', '-a')
    t.regex(all.out, /^Deleted Images:\nuntagged: web:1\ndeleted: .*\n\nTotal reclaimed space: 5/)
    t.deepEqual(
      (await store.list()).map(({ tags }) => tags),
      [['used:1']],
    )
    t.is((await prune('-a')).out, 'Total reclaimed space: 0B\n')
  },
)

withDocker(
  'docker inspect without a type, ps, network ls and events work on a minimal server',
  async (t) => {
    const fixture = await startManager()
    t.teardown(() => fixture.close())
    await docker(fixture, 'service', 'create', '-d', '--name', 'web', 'web:1')
    t.is((await docker(fixture, 'inspect', 'web')).exitCode, 0)
    t.regex((await docker(fixture, 'ps')).out, /web:1 .* web\.1\./)
    t.regex((await docker(fixture, 'network', 'ls')).out, /ingress +overlay +swarm/)
    t.is((await docker(fixture, 'events', '--until', '1')).exitCode, 0)
    t.regex(
      (await docker(fixture, 'plugin', 'enable', 'web:1')).err,
      /does not implement this part of Docker's API/,
    )
  },
)

withDocker('docker shows both subnets and both addresses on a dual-stack network', async (t) => {
  const fixture = await startManager()
  t.teardown(() => fixture.close())
  await makeDualStack(fixture.swarm)
  const prefix = deriveIpv6Prefix(fixture.swarm.store.cluster()?.id ?? '')
  const runWithFormat = async (format: string, ...args: string[]): Promise<string> => {
    const { out, err } = await docker(fixture, ...args, '--format', format)
    return `${out}${err}`.trim()
  }
  const ranges = '{{.EnableIPv6}}{{range .IPAM.Config}} {{.Subnet}}{{end}}'
  t.is(
    await runWithFormat(ranges, 'network', 'inspect', 'six'),
    `true 10.96.1.0/24 ${prefix}a60:100/120`,
  )
  t.is(
    await runWithFormat(
      '{{range .Endpoint.VirtualIPs}}{{.Addr}} {{end}}',
      'service',
      'inspect',
      'web',
    ),
    `10.96.1.2/24 10.96.2.2/24 ${prefix}a60:102/120`,
  )
  t.is(
    await runWithFormat('{{(index .NetworksAttachments 0).Addresses}}', 'inspect', 'dual-task'),
    `[10.32.3.7/32 ${prefix}a20:307/128]`,
  )
  const names = (await runWithFormat('{{.Networks}}', 'ps')).split(',')
  t.deepEqual(names.toSorted(), ['four', 'six'])
})

withDocker(
  'docker and skein volume create, ls, inspect, rm and prune work outside a swarm',
  async (t) => {
    const fixture = await startFixture()
    t.teardown(() => fixture.close())
    const volume = (...args: readonly string[]): Promise<Outcome> =>
      docker(fixture, 'volume', ...args)
    const success = (out: string): Outcome => ({ exitCode: 0, out, err: '' })
    t.deepEqual(
      await volume('create', '--label', 'x=y', '-o', 'type=tmpfs', '-o', 'device=tmpfs', 'v2'),
      success('v2\n'),
    )
    t.deepEqual(await skein(fixture, 'volume', 'create', 'vol1'), success('vol1\n'))
    const unnamed = (await volume('create')).out.trim()
    const [inspected] = JSON.parse((await volume('inspect', 'v2')).out) as Record<string, unknown>[]
    t.deepEqual(inspected, {
      CreatedAt: inspected?.['CreatedAt'],
      Driver: 'local',
      Labels: { x: 'y' },
      Mountpoint: join(dirname(fixture.socketPath), 'volumes/v2'),
      Name: 'v2',
      Options: { device: 'tmpfs', type: 'tmpfs' },
      Scope: 'local',
    })
    t.regex(String(inspected?.['CreatedAt']), /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ$/)
    const listed = await volume('ls', '--filter', 'name=v')
    t.is(listed.out, 'DRIVER    VOLUME NAME\nlocal     v2\nlocal     vol1\n')
    const skeinListed = await skein(fixture, 'volume', 'ls', '--filter', 'name=v')
    t.is(collapseSpaces(skeinListed.out), collapseSpaces(listed.out))
    t.is(
      (await volume('ls', '-q', '--filter', 'label=x=y', '--filter', 'dangling=true')).out,
      'v2\n',
    )
    t.regex(
      (await volume('create', '--driver', 'rexray', 'x')).err,
      /create x: .*plugin "rexray" not found/,
    )
    await writeFile(join(dirname(fixture.socketPath), 'volumes/vol1/file'), 'x'.repeat(10_000))
    t.regex(
      (await volume('prune', '--force')).out,
      new RegExp(`^Deleted Volumes:\n${unnamed}\n\nTotal`),
    )
    const pruned = await skein(fixture, 'volume', 'prune', '--all')
    t.regex(pruned.out, /^Deleted Volumes:\nvol1\n\nTotal reclaimed space: \d+(\.\d+)?kB\n$/)
    t.deepEqual(await volume('rm', 'v2', 'nosuch'), {
      exitCode: 1,
      out: 'v2\n',
      err: 'Error response from daemon: get nosuch: no such volume\n',
    })
    t.is((await volume('rm', '--force', 'nosuch')).exitCode, 0)
    t.deepEqual(await volumesUsage(fixture.components.volumes), [])
  },
)
