/** End-to-end tests that run `./skein` as a process against a real API server and store. */
import { mkdtemp, rm as removeAll, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import test from 'ava'
import { decodeRegistryAuth } from '../api/images/registry-auth.ts'
import { startFixture } from '../api/testing/fixture.ts'
import { STAND_INS } from '../api/testing/stand-ins.ts'
import { SwarmError } from '../base/errors.ts'
import { packageVersion } from '../host/program-files.ts'
import { CREDENTIALS } from '../store/specs/spec.ts'
import { SKEIN, runSkein, skein, manager } from './testing/skein.ts'

test('when no daemon is running, the error names the socket that was tried', async (t) => {
  const environment = { SKEIN_HOST: 'unix:///tmp/no-such-skein.sock' }
  const outcome = await runSkein({ args: ['node', 'ls'], environment })
  t.is(outcome.exitCode, 1)
  t.regex(outcome.err, /^Cannot connect to the Skein daemon at unix:\/\/\/tmp\/no-such-skein\.sock/)
})

test('--host overrides SKEIN_HOST, which overrides DOCKER_HOST', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const good = `unix://${fixture.socketPath}`
  const bad = 'unix:///tmp/no-such-skein.sock'
  const first = await runSkein({
    args: ['--host', good, 'node', 'ls', '-q'],
    environment: { SKEIN_HOST: bad, DOCKER_HOST: bad },
  })
  t.is(first.exitCode, 0, first.err)
  const second = await runSkein({
    args: ['node', 'ls', '-q'],
    environment: { SKEIN_HOST: good, DOCKER_HOST: bad },
  })
  t.is(second.exitCode, 0, second.err)
  const third = await runSkein({ args: ['node', 'ls', '-q'], environment: { DOCKER_HOST: good } })
  t.is(third.exitCode, 0, third.err)
  const remote = await runSkein({ args: ['-H', 'tcp://127.0.0.1:1', 'node', 'ls'] })
  t.regex(remote.err, /does not serve its API over TCP/)
})

test('the launcher script works through a symbolic link and from another directory', async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'skein-link-'))
  t.teardown(() => removeAll(directory, { recursive: true, force: true }))
  const program = join(directory, 'skein')
  await symlink(SKEIN, program)
  const outcome = await runSkein({ args: ['--version'], program })
  t.regex(outcome.out, /^Skein version \d+\.\d+\.\d+\n$/)
})

test('Node does not treat the --env-file of a container as its own', async (t) => {
  const args = ['--host', 'unix:///tmp/no-such-skein.sock', 'run', '--env-file', '/no/file', 'web']
  const { exitCode, err } = await runSkein({ args, program: SKEIN })
  t.is(exitCode, 125, err)
  t.regex(err, /^skein: .*\/no\/file/)
})

test('a variable named like a member of Object is unset unless the shell sets it', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const flags = ['--detach', '--name', 'web', '--env', 'constructor', '--env', 'toString']
  const environment = { SKEIN_HOST: `unix://${fixture.socketPath}`, toString: 'set' }
  await runSkein({ args: ['service', 'create', ...flags, 'web:1'], environment })
  const format = '{{json .Spec.TaskTemplate.ContainerSpec.Env}}'
  const { out } = await skein(fixture, 'service', 'inspect', '--format', format, 'web')
  t.is(out, '["toString=set"]\n')
})

test('the program, groups and commands all have help', async (t) => {
  t.regex(
    (await runSkein({ args: [] })).out,
    /^Usage: {2}skein .*COMMAND[\s\S]*service +Manage Swarm/,
  )
  t.regex((await runSkein({ args: ['service'] })).out, /create +Create a new service/)
  const help = await runSkein({ args: ['service', 'create', '--help'] })
  t.is(help.exitCode, 0)
  t.regex(help.out, /Usage: {2}skein service create \[OPTIONS\] IMAGE \[COMMAND\] \[ARG\.\.\.\]/)
  for (const flag of ['--publish port', '-e, --env list', '--limit-memory bytes', '-d, --detach']) {
    t.true(help.out.includes(flag), flag)
  }
})

test('flag errors exit with 125 and other errors with 1, using Docker’s messages', async (t) => {
  const cases: readonly (readonly [args: readonly string[], exitCode: number, message: RegExp])[] =
    [
      [
        ['service', 'create', '--bogus', 'a'],
        125,
        /^unknown flag: --bogus\n\nUsage: {2}skein service/,
      ],
      [['service', 'create', '-Z', 'a'], 125, /^unknown shorthand flag: 'Z' in -Z/],
      [['service', 'create', '--name'], 125, /^flag needs an argument: --name/],
      [
        ['service', 'create', '--replicas', 'x', 'a'],
        125,
        /^invalid argument "x" for "--replicas"/,
      ],
      [
        ['service', 'create', '-p', '1:2:3', 'a'],
        125,
        /^invalid argument "1:2:3" for "-p, --publish"/,
      ],
      [
        ['service', 'create', '--mount', 'type=x', 'a'],
        125,
        /^invalid argument "type=x" for "--mount"/,
      ],
      [['service', 'create', '--limit-memory', '1x', 'a'], 125, /must be a size/],
      [['service', 'create'], 1, /^skein: 'skein service create' requires at least 1 argument/],
      [['node', 'ls', 'extra'], 1, /^skein: 'skein node ls' accepts no arguments/],
      [['swarm', 'join-token'], 1, /'skein swarm join-token' requires 1 argument/],
      [['swarm', 'join-token', 'worker', 'x'], 1, /'skein swarm join-token' requires 1 argument/],
      [['bogus'], 1, /^skein: unknown command: skein bogus/],
      [['service', 'bogus'], 1, /^skein: unknown command: skein service bogus/],
      [['--bogus'], 125, /^unknown flag: --bogus/],
      [['service', 'scale', 'web'], 1, /^invalid scale specifier 'web'\./],
      [['service', 'create', '--network', 'x=y', 'a'], 1, /invalid field "x" in --network/],
      [['service', 'create', '--network', 'x', 'a'], 1, /network x not found/],
      [['node', 'ls', '--format', 'wide'], 1, /^unknown format "wide"/],
      [['swarm', 'join', '127.0.0.1'], 1, /a join token is required/],
      [['daemon', '--log-level', 'loud'], 125, /must be one of debug, info, warn, error/],
    ]
  const fixture = await manager()
  t.teardown(() => fixture.close())
  for (const [args, exitCode, message] of cases) {
    const outcome = await skein(fixture, ...args)
    t.regex(outcome.err, message, args.join(' '))
    t.is(outcome.exitCode, exitCode, args.join(' '))
  }
})

test('registry password prints only the password on standard output', async (t) => {
  const requests: unknown[] = []
  const password = (
    storedUserAfter: string,
    { isNew }: { readonly isNew: boolean },
  ): Promise<string> => {
    requests.push([storedUserAfter, isNew])
    return Promise.resolve('secret')
  }
  const registryEndpoint = { address: '127.0.0.1:5000', problem: 'address in use', password }
  const fixture = await startFixture({ registryEndpoint })
  t.teardown(() => fixture.close())
  const err = 'WARNING: registry: address in use\n'
  const first = await skein(fixture, 'registry', 'password')
  t.deepEqual(first, { exitCode: 0, out: 'secret\n', err })
  await skein(fixture, 'registry', 'password', '--rotate', 'ci')
  t.deepEqual(requests, [
    ['skein', false],
    ['ci', true],
  ])
  t.regex(
    (await skein(fixture, 'info')).out,
    /Registry: not reachable\n {2}Reason: address in use\n/,
  )
  const other = await startFixture()
  t.teardown(() => other.close())
  t.regex((await skein(other, 'registry', 'password')).err, /without --registry-listen off/)
})

test('swarm upgrade --force lists the nodes that it excludes', async (t) => {
  const fixture = await startFixture()
  t.teardown(() => fixture.close())
  t.regex((await skein(fixture, 'swarm', 'upgrade')).err, /This node is not a swarm manager/)
  await skein(fixture, 'swarm', 'init', '--advertise-addr', '127.0.0.1')
  const successMessage = 'The swarm now uses the features of Skein 7.8.9.\n'
  t.is((await skein(fixture, 'swarm', 'upgrade')).out, successMessage)
  fixture.swarm.outdatedNodes = ['n2 (runs Skein 0.1.0)', 'n3 (is offline)']
  const rejected = await skein(fixture, 'swarm', 'upgrade')
  t.is(rejected.exitCode, 1)
  t.regex(rejected.err, /lacks n2/)
  t.is(
    (await skein(fixture, 'swarm', 'upgrade', '--force')).out,
    `${successMessage}These nodes are excluded until they are upgraded: n2 (runs Skein 0.1.0), n3 (is offline)\n`,
  )
})

test('labelled join tokens are created, listed, shown and removed', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const tokens = (line: string) => skein(fixture, 'swarm', 'join-token', ...line.split(' '))
  const created = await tokens('create north -q --label skein.site=north --max-uses 3')
  t.regex(created.out, /^SWMTKN-1-\S+\n$/)
  const refusals = [
    ['create north', /join token north already exists/],
    ['create x --label skein.manager=candidate', /skein\.manager is not allowed/],
    ['create x --label skein.link=slow', /is not "metered"/],
    ['create manager', /must not be the name of a role/],
    ['show ', /the name of the join token is empty/],
    ['worker --label a=b', /--label cannot be used with worker/],
  ] as const
  for (const [line, message] of refusals) t.regex((await tokens(line)).err, message)
  t.regex((await tokens('ls')).out, /^NAME .*\nnorth +skein\.site=north +0\/3 .*\n$/)
  t.true((await tokens('show north')).out.includes(`--token ${created.out.trim()} `))
  t.like(await tokens('rm south north'), { out: 'north\n', exitCode: 1 })
})

test('swarm init, join-token, join and leave print the expected messages', async (t) => {
  const fixture = await startFixture()
  t.teardown(() => fixture.close())
  const init = await skein(fixture, 'swarm', 'init', '--advertise-addr', '127.0.0.1')
  t.is(init.exitCode, 0, init.err)
  t.regex(init.out, /^Swarm initialized: current node \([0-9a-z]{25}\) is now a manager\.\n/)
  t.regex(init.out, / {4}skein swarm join --token SWMTKN-1-\S+ 127\.0\.0\.1:2377\n/)
  const before = await skein(fixture, 'swarm', 'join-token', '-q', 'worker')
  t.regex(before.out, /^SWMTKN-1-\S+\n$/)
  const rotated = await skein(fixture, 'swarm', 'join-token', '--rotate', 'worker')
  t.regex(rotated.out, /^Successfully rotated worker join token\.\n\nTo add a worker/)
  const after = await skein(fixture, 'swarm', 'join-token', '-q', 'worker')
  t.not(after.out, before.out)
  const onceToken = await skein(fixture, 'swarm', 'join-token', '--once', 'manager')
  t.regex(
    onceToken.out,
    /^To add a manager to this swarm[\s\S]*--token SWMTKN-1-\S+ 127[\s\S]*one node/,
  )
  const quiet = await skein(fixture, 'swarm', 'join-token', '--once', '-q', 'worker')
  t.regex(quiet.out, /^SWMTKN-1-[0-9a-z]{50}-[0-9a-z]{25}\n$/)
  t.deepEqual(fixture.swarm.oneTimeTokens, ['manager', 'worker'])
  const both = await skein(fixture, 'swarm', 'join-token', '--once', '--rotate', 'worker')
  t.is(both.exitCode, 1)
  t.regex(both.err, /--once and --rotate cannot be used together/)
  t.regex((await skein(fixture, 'swarm', 'leave')).err, /^Error response from daemon: You are/)
  t.is((await skein(fixture, 'swarm', 'leave', '--force')).out, 'Node left the swarm.\n')
  const token = after.out.trim()
  const joined = await skein(fixture, 'swarm', 'join', '--token', token, '127.0.0.1:2377')
  t.is(joined.out, 'This node joined a swarm as a worker.\n', joined.err)
})

test('nodes can be listed, inspected, updated, promoted, demoted and removed', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const worker = await fixture.swarm.addNode({
    role: 'worker',
    host: '127.0.0.2',
    hostname: 'gosling',
    state: 'down',
  })
  const ls = await skein(fixture, 'node', 'ls')
  t.regex(
    ls.out,
    /^ID {28}HOSTNAME {3}STATUS {4}AVAILABILITY {3}MANAGER STATUS {3}ENGINE VERSION\n/,
  )
  t.regex(ls.out, / \* {3}goose +Ready +Active +Leader +0\.1\.0\n/)
  const json = await skein(fixture, 'node', 'ls', '--format', 'json', '-f', 'role=worker')
  t.deepEqual(JSON.parse(json.out), {
    Availability: 'Active',
    EngineVersion: '0.1.0',
    Hostname: 'gosling',
    ID: worker,
    ManagerStatus: '',
    Self: false,
    Status: 'Down',
    TLSStatus: 'Ready',
  })
  const inspect = await skein(fixture, 'node', 'inspect', 'self', 'nosuch')
  t.is(inspect.exitCode, 1)
  t.is((JSON.parse(inspect.out) as unknown[]).length, 1)
  t.is(inspect.err, 'Error response from daemon: node nosuch not found\n')
  const pretty = await skein(fixture, 'node', 'inspect', '--pretty', 'self')
  t.regex(
    pretty.out,
    /\nExecutor: +process \(chroot\)\n Reason: +test\nBalancer: +userspace\n Reason: +test\n/,
  )
  t.is((await skein(fixture, 'node', 'ps')).exitCode, 0)
  const update = ['node', 'update', '--availability', 'pause', '--label-add', 'a=b', 'gosling']
  t.is((await skein(fixture, ...update)).out, 'gosling\n')
  t.deepEqual(fixture.swarm.store.get('nodes', worker)?.spec, {
    Labels: { a: 'b' },
    Role: 'worker',
    Availability: 'pause',
  })
  t.regex((await skein(fixture, 'node', 'promote', 'gosling')).out, /promoted to a manager/)
  t.regex((await skein(fixture, 'node', 'promote', 'gosling')).out, /is already a manager/)
  t.regex((await skein(fixture, 'node', 'demote', 'gosling')).out, /demoted in the swarm/)
  t.is((await skein(fixture, 'node', 'rm', 'gosling')).out, 'gosling\n')
})

test('networks can be created, listed, inspected and removed', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const options = ['--subnet', '172.30.1.0/24', '-o', 'com.docker.network.driver.mtu=1400']
  const created = await skein(fixture, 'network', 'create', ...options, 'front')
  t.regex(created.out, /^[a-z0-9]{25}\n$/, created.err)
  t.regex((await skein(fixture, 'network', 'ls')).out, /front +overlay +swarm/)
  t.regex((await skein(fixture, 'network', 'inspect', 'front')).out, /"mtu": "1400"|mtu": "1400"/)
  const badSubnet = await skein(fixture, 'network', 'create', '--subnet', '172.30.1.0/33', 'x')
  t.regex(badSubnet.err, /invalid subnet 172\.30\.1\.0\/33/)
  const attachment = ['--network', 'name=front,alias=shop', '--endpoint-mode', 'dnsrr']
  const web = await skein(
    fixture,
    'service',
    'create',
    '-d',
    '--name',
    'web',
    ...attachment,
    'web:1',
  )
  t.is(web.exitCode, 0, web.err)
  const [service] = fixture.swarm.store.find('services', 'name', 'web')
  t.deepEqual(service?.spec.TaskTemplate.Networks, [
    { Target: created.out.trim(), Aliases: ['shop'] },
  ])
  t.is(service?.spec.EndpointSpec?.Mode, 'dnsrr')
  t.regex((await skein(fixture, 'network', 'rm', 'front')).err, /in use by service web/)
  t.is((await skein(fixture, 'network', 'create', 'idle')).exitCode, 0)
  t.is((await skein(fixture, 'network', 'prune')).out, 'idle\n')
  t.is((await skein(fixture, 'service', 'rm', 'web')).exitCode, 0)
  t.is((await skein(fixture, 'network', 'rm', 'front')).out, 'front\n')
  const rangeOnly = await skein(fixture, 'network', 'create', '--ip-range', '172.30.1.0/25', 'x')
  t.regex(rangeOnly.err, /require --subnet/)
})

test('images can be loaded, listed and removed', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const archive = join(dirname(fixture.socketPath), 'image.tar')
  await writeFile(archive, 'app:7')
  t.is((await skein(fixture, 'image', 'load', '-i', archive)).out, 'Loaded image: app:7\n')
  t.regex(
    (await skein(fixture, 'image', 'load', '-i', '/no/such')).err,
    /^open \/no\/such: no such file or directory\n/,
  )
  const ls = await skein(fixture, 'image', 'ls')
  t.regex(ls.out, /^REPOSITORY {3}TAG {7}IMAGE ID {7}CREATED +SIZE +COPIES\n/)
  t.regex(ls.out, /app {10}7 {9}bbbbbbbbbbbb {3}.* ago +1\.98MB +1\n/)
  t.is((await skein(fixture, 'image', 'ls', '-q', 'app')).out, 'bbbbbbbbbbbb\n')
  t.is((await skein(fixture, 'image', 'rm', 'app:7')).out, 'Untagged: app:7\n')
  t.is((await skein(fixture, 'image', 'rm', 'app:7')).exitCode, 1)
})

test('image pull and push show progress and use the credentials from docker login', async (t) => {
  const pulls: unknown[] = []
  const fixture = await manager({
    registries: {
      pull(reference, { onStep, credentials }) {
        pulls.push([reference, credentials?.username, credentials?.password])
        onStep({ status: 'Pulling from web', id: '1' })
        onStep({ status: 'Downloading', id: '0123456789ab', progress: { current: 1, total: 2 } })
        onStep({ status: 'Pull complete', id: '0123456789ab' })
        return Promise.resolve([])
      },
      login: () => Promise.resolve(''),
      push(reference, { onStep }) {
        onStep({ status: `${reference}: pushed` })
        onStep({ status: '', pushed: { tag: '1', digest: 'sha256:0', size: 7 } })
        return Promise.resolve()
      },
    },
  })
  t.teardown(() => fixture.close())
  const DOCKER_CONFIG = dirname(fixture.socketPath)
  const auths = { 'a.test:5000': { auth: btoa('ann:secret') } }
  await writeFile(join(DOCKER_CONFIG, 'config.json'), JSON.stringify({ auths }))
  const environment = { DOCKER_CONFIG, SKEIN_HOST: `unix://${fixture.socketPath}` }
  const pull = (...args: string[]): ReturnType<typeof runSkein> =>
    runSkein({ args: ['image', 'pull', ...args], environment })
  t.is(
    (await pull('a.test:5000/web:1')).out,
    '1: Pulling from web\n0123456789ab: Pull complete\na.test:5000/web:1\n',
  )
  t.is((await pull('--quiet', 'web')).out, 'web:latest\n')
  t.is((await skein(fixture, 'push', 'a.test/web:1')).out, 'a.test/web:1: pushed\n')
  t.deepEqual(pulls, [
    ['a.test:5000/web:1', 'ann', 'secret'],
    ['web:latest', undefined, undefined],
  ])
})

for (const scope of ['daemon', 'swarm']) {
  test(`with an offline ${scope}, run pulls only with --pull always`, async (t) => {
    const pulls: string[] = []
    const pull = (reference: string): Promise<string[]> => {
      pulls.push(reference)
      return Promise.resolve([])
    }
    const create = () => Promise.reject(new SwarmError('NOT_FOUND', 'No such image: a'))
    const fixture = await manager({
      registries: { ...STAND_INS.registries, pull },
      lifecycle: { ...STAND_INS.lifecycle, create },
      settings: { ...STAND_INS.settings, isOffline: scope === 'daemon' },
    })
    t.teardown(() => fixture.close())
    if (scope === 'swarm') await skein(fixture, 'swarm', 'update', '--offline')
    const { exitCode, err } = await skein(fixture, 'run', 'a')
    t.is(exitCode, 125)
    t.regex(err, /runs with --offline.*--pull always.*skein image load.*skein bundle apply/)
    await skein(fixture, 'run', '--pull', 'always', 'b')
    await skein(fixture, 'pull', 'c')
    t.deepEqual(pulls, ['b:latest', 'c:latest'])
  })
}

test('--with-registry-auth sends the credentials for the image’s registry', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const DOCKER_CONFIG = dirname(fixture.socketPath)
  const auths = { 'a.test': { auth: btoa('ann:secret') }, 'b.test': { auth: btoa('bob:secret') } }
  await writeFile(join(DOCKER_CONFIG, 'config.json'), JSON.stringify({ auths }))
  const environment = { DOCKER_CONFIG, SKEIN_HOST: `unix://${fixture.socketPath}` }
  const storedUserAfter = async (line: string): Promise<unknown> => {
    const args = ['service', ...line.split(' ')]
    const { exitCode, err } = await runSkein({ args, environment })
    t.is(exitCode, 0, err)
    const [service] = fixture.swarm.store.find('services', 'name', 'web')
    const registryAuth = service?.spec.TaskTemplate.ContainerSpec[CREDENTIALS] ?? ''
    return decodeRegistryAuth(registryAuth)?.username
  }
  t.is(await storedUserAfter('create -d --name web a.test/web:1'), undefined)
  t.is(await storedUserAfter('update -d --with-registry-auth web'), 'ann')
  t.is(await storedUserAfter('update -d --with-registry-auth --image b.test/web:1 web'), 'bob')
  t.is(await storedUserAfter('update -d --label-add a=1 web'), 'bob')
})

test('info and version describe the client and the daemon', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const info = await skein(fixture, 'info')
  t.regex(info.out, /\n Executor: process \(chroot\)\n {2}Reason: test\n/)
  t.regex(info.out, /\n Swarm: active\n {2}NodeID: [0-9a-z]{25}\n {2}Is Manager: true\n/)
  t.regex(info.err, /^WARNING: tasks run as plain processes/)
  const json = await skein(fixture, 'info', '--format', 'json')
  t.is((JSON.parse(json.out) as { Name: string }).Name, 'goose')
  const version = await skein(fixture, 'version')
  t.is(/^Client:\n Version: +(.*)\n/.exec(version.out)?.[1], packageVersion())
  t.regex(version.out, /\nServer: Skein\n Engine:\n {2}Version: +0\.1\.0\n/)
  t.regex(
    version.out,
    /\n executor:\n {2}Version: +process\n[\s\S]* {2}Reason: +test\n balancer:\n/,
  )
})

test('the program prints what a command prints in process, and exits with its code', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const environment = { SKEIN_HOST: `unix://${fixture.socketPath}` }
  for (const args of [
    ['node', 'ls'],
    ['node', 'rm', 'nowhere'],
  ]) {
    t.deepEqual(await runSkein({ args, environment }), await skein(fixture, ...args))
  }
})
