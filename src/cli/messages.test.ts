/** Tests the CLI's user experience: help, typos, formats, colours, contexts and remote hosts. */
import { execFile } from 'node:child_process'
import { chmod, mkdir, mkdtemp, rm, readFile, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { ApiFixture } from '../api/testing/fixture.ts'
import { testRequiring } from '../base/testing/needs.ts'
import { Screen } from './progress-screen.ts'
import { SERVICE_FLAGS, SERVICE_UPDATE_FLAGS } from './flags/service-flags.ts'
import { SKEIN, manager, runInProcess, runSkein } from './testing/skein.ts'

interface Outcome {
  readonly exitCode: number
  readonly out: string
  readonly err: string
}

interface CliFixture {
  readonly fixture: ApiFixture
  readonly directory: string
  /** Runs a command line in this process. Output is treated as a terminal if `TERM` is set. */
  readonly type: (line: string | readonly string[], environment?: object) => Promise<Outcome>
}

async function setUp(t: ExecutionContext): Promise<CliFixture> {
  const fixture = await manager()
  const directory = await mkdtemp(join(tmpdir(), 'skein-words-'))
  t.teardown(async () => {
    await fixture.close()
    await rm(directory, { recursive: true })
  })
  const baseEnvironment = { HOME: directory, SKEIN_HOST: `unix://${fixture.socketPath}` }
  return {
    fixture,
    directory,
    type: (line, overrides = {}) =>
      runInProcess(typeof line === 'string' ? line.split(' ') : line, {
        ...baseEnvironment,
        ...overrides,
      }),
  }
}

test('a command’s help is the same wherever "help" appears on the command line', async (t) => {
  const { type } = await setUp(t)
  const { out } = await type('service ps --help')
  t.regex(out, /^Usage: {2}skein service ps \[OPTIONS\] SERVICE/)
  for (const line of ['help service ps', 'service help ps', '--help service ps', 'service ps -h']) {
    t.is((await type(line)).out, out, line)
  }
  const group = (await type('service')).out
  for (const line of ['help service', 'service help', 'service --help']) {
    t.is((await type(line)).out, group, line)
  }
})

test('a mistyped command, flag, field or name gets a suggestion', async (t) => {
  const { type } = await setUp(t)
  await type('service create -d --name gateway web:1')
  const suggestions: readonly (readonly [line: string, text: string])[] = [
    ['servce ls', 'skein service'],
    ['service creat', 'skein service create'],
    ['scale web=1', 'skein service scale'],
    ['node ls --foramt json', '--format'],
    ['node ls --format {{.Hostnam}}', '.Hostname'],
    ['service ps gatway', 'gateway'],
    ['service inspect gatewya', 'gateway'],
    ['service scale gatewy=2', 'gateway'],
    ['node update --label-add a=b gose', 'goose'],
    ['network inspect ingres', 'ingress'],
    ['-c defalt node ls', 'default'],
  ]
  for (const [line, text] of suggestions) {
    const { exitCode, err } = await type(line)
    t.true(exitCode > 0, line)
    t.true(err.includes(`\nDid you mean '${text}'?\n`), `${line}\n${err}`)
  }
  // A shorter word could be the start of a random ID.
  await type('service create -d --name shop_database web:1')
  t.regex((await type('service ps database')).err, /\nDid you mean 'shop_database'\?\n/)
  await type('service create -d --name blog_database web:1')
  t.regex(
    (await type('service ps database')).err,
    /\nDid you mean 'blog_database' or 'shop_database'\?\n/,
  )
  t.false((await type('service inspect elephant')).err.includes('Did you mean'))
})

test('a destructive command never gets a suggestion, and is never suggested', async (t) => {
  const { type } = await setUp(t)
  await type('service create -d --name gateway web:1')
  await type('context create ship --host ssh://ship')
  const lines = [
    ...['rm', 'remove', 'rollback', 'update --replicas 0'].map((verb) => `service ${verb} gatewy`),
    ...['rm', 'demote', 'revoke', 'update --availability drain'].map((verb) => `node ${verb} gose`),
    ...['service scale gatewy=0', 'network rm ingres', 'rmi web:2', 'context rm shp'],
    ...['-c shp service rm gateway', 'service rmm gateway', 'prune'],
  ]
  for (const line of lines) {
    const { exitCode, err } = await type(line)
    t.is(exitCode, 1, line)
    t.notRegex(err, /Did you mean/, line)
  }
})

test('swarm backup does not replace a file silently', async (t) => {
  const { type, directory } = await setUp(t)
  const file = join(directory, 'backup')
  await writeFile(file, 'old')
  t.regex((await type(`swarm backup ${file}`, { TERM: 'xterm' })).err, /already exists: .*--force/)
  t.is(await readFile(file, 'utf8'), 'old')
  t.like(await type(`swarm backup --force ${file}`, { TERM: 'xterm' }), { exitCode: 0, err: '' })
  const { exitCode, err } = await type(`swarm backup ${file}`)
  t.is(exitCode, 0)
  t.regex(err, /^WARNING: replaced /)
})

test('--format accepts Docker’s templates for both lists and single objects', async (t) => {
  const { type } = await setUp(t)
  await type('service create -d --name web -l tier=front --replicas 2 web:1')
  const out = async (...args: string[]): Promise<string> => {
    const outcome = await type(args)
    t.is(outcome.exitCode, 0, outcome.err)
    return outcome.out
  }
  const ls = ['service', 'ls', '--format']
  t.is(await out(...ls, '{{.Name}} {{upper .Mode}}'), 'web REPLICATED\n')
  t.is(
    await out(...ls, String.raw`table {{.Name}}\t{{.Replicas}}`),
    'NAME      REPLICAS\nweb       2/2\n',
  )
  t.is(await out(...ls, '{{json .Name}}'), '"web"\n')
  t.is(await out(...ls, '{{truncate .Image 3}}{{pad "é" 1 2}}|'), 'webé  |\n'.replace('é', ' é'))
  t.is(await out('service', 'ls', '--json'), await out(...ls, 'json'))
  const inspect = ['service', 'inspect', 'web', '--format']
  t.is(
    await out(...inspect, '{{.Spec.Mode.Replicated.Replicas}} {{.Spec.Labels.tier}}'),
    '2 front\n',
  )
  t.is(
    await out(...inspect, '{{json .Spec.Labels}}{{if .UpdateStatus}}x{{end}}'),
    '{"tier":"front"}\n',
  )
  t.is(await out('network', 'inspect', 'ingress', '--format', '{{len .ID}}'), '25\n')
  t.is(await out('info', '--format', '{{.Swarm.LocalNodeState}}'), 'active\n')
  t.regex(
    await out('version', '--format', '{{.Client.Version}} {{.Server.Version}}'),
    /^\S+ \S+\n$/,
  )
  t.regex((await type('node ls --format wide')).err, /^unknown format "wide": use json, table, or/)
  t.is((await type('node ls --json --format json')).exitCode, 125)
})

test('states are coloured only on a terminal that allows colour', async (t) => {
  const { type } = await setUp(t)
  const TERM = 'xterm'
  t.true((await type('node ls', { TERM })).out.includes('\u001B[32mReady\u001B[0m'))
  const plain = (await type('node ls')).out
  for (const [line, environment] of [
    ['node ls', { TERM, NO_COLOR: '1' }],
    ['node ls', { TERM: 'dumb' }],
    ['node ls --no-color', { TERM }],
    ['--no-color node ls', { TERM }],
  ] as const) {
    t.is((await type(line, environment)).out, plain)
  }
})

test('a context selects a daemon by name', async (t) => {
  const { type, fixture } = await setUp(t)
  const host = `unix://${fixture.socketPath}`
  const noHost = { SKEIN_HOST: '' }
  const create = await type(`context create goose --description here --host ${host}`)
  t.is(create.out, 'goose\n', create.err)
  t.regex((await type(`context create goose --host ${host}`)).err, /already exists/)
  t.is((await type('-c goose node ls --format {{.Hostname}}', noHost)).out, 'goose\n')
  t.is((await type('context use goose', noHost)).err, '')
  t.is((await type('node ls --format {{.Hostname}}', noHost)).out, 'goose\n')
  t.regex((await type('context ls', noHost)).out, /\ngoose \* {3}here +unix:/)
  const SKEIN_CONTEXT = 'default'
  t.is((await type('context show', { ...noHost, SKEIN_CONTEXT })).out, 'default\n')
  t.regex((await type('context use goose')).err, /^WARNING: SKEIN_HOST is set/)
  t.regex((await type('context rm goose')).err, /is in use/)
  t.is((await type('context rm -f goose')).out, 'goose\n')
  t.regex((await type('-c goose node ls')).err, /^context "goose" does not exist/)
})

/**
 * Puts a fake `ssh` in the PATH that runs the remote command locally. As with real SSH, the remote
 * command can outlive the client, and it writes its compile cache when it exits. The command
 * therefore runs under a file lock, and the teardown waits for that lock before removing the
 * directory.
 */
async function fakeRemoteHost(
  t: ExecutionContext,
  { directory, fixture }: CliFixture,
): Promise<Record<string, string>> {
  const ssh = join(directory, 'ssh')
  const remoteBin = join(directory, 'there')
  await mkdir(remoteBin)
  t.teardown(() => promisify(execFile)('flock', ['--exclusive', remoteBin, 'true']))
  await symlink(SKEIN, join(remoteBin, 'skein'))
  // On the remote host, `docker` is a symbolic link to Skein.
  await symlink(SKEIN, join(remoteBin, 'docker'))
  const lines = [
    'while [ "$1" != -- ]; do shift; done; shift 2',
    `export SKEIN_HOST=unix://${fixture.socketPath} PATH=${remoteBin}:$PATH`,
    `exec flock --shared ${remoteBin} sh -c "$*"`,
  ]
  await writeFile(ssh, `#!/bin/sh\n${lines.join('\n')}\n`)
  await chmod(ssh, 0o755)
  return { PATH: `${directory}:${process.env['PATH'] ?? ''}`, HOME: directory }
}

const NODE_NAMES = ['node', 'ls', '--format', '{{.Hostname}}']

test('-H ssh:// connects to a remote daemon, and tcp:// is rejected with an explanation', async (t) => {
  const cli = await setUp(t)
  const environment = await fakeRemoteHost(t, cli)
  const args = ['-H', 'ssh://ann@ship:2222', ...NODE_NAMES]
  t.deepEqual(await runSkein({ args, environment }), { exitCode: 0, out: 'goose\n', err: '' })
  for (const [host, reason] of [
    ['tcp://127.0.0.1:2375', /does not serve its API over TCP[^]*ssh:\/\//],
    ['ssh://-oProxyCommand=x', /must have the form/],
    ['ftp://a', /only unix:\/\/\/path and ssh:/],
  ] as const) {
    t.regex((await cli.type(['-H', host, 'node', 'ls'])).err, reason)
  }
})

test('-H ssh:// attempts a failing login only once, however many requests a command makes', async (t) => {
  const cli = await setUp(t)
  const environment = await fakeRemoteHost(t, cli)
  const logins = join(cli.directory, 'logins')
  await writeFile(join(cli.directory, 'ssh'), `#!/bin/sh\necho login >>${logins}\nexit 255\n`)
  const { err } = await runSkein({ args: ['-H', 'ssh://ship', 'ps'], environment })
  t.regex(err, /^error during connect to ssh:\/\/ship/)
  t.is(await readFile(logins, 'utf8'), 'login\n')
})

testRequiring('docker')(
  'docker -H ssh:// connects to a node where Skein is also installed as docker',
  async (t) => {
    const env = await fakeRemoteHost(t, await setUp(t))
    const args = ['-H', 'ssh://ann@ship', ...NODE_NAMES]
    t.is((await promisify(execFile)('docker', args, { env })).stdout, 'goose\n')
  },
)

/** Docker CLI flags that Skein does not support, with the reason for each. */
const UNSUPPORTED_FLAGS: Readonly<Record<string, string>> = {
  'credential-spec': 'Windows domain accounts',
  isolation: 'Windows container isolation',
}

testRequiring('docker')('service create and update have the flags of the docker CLI', async (t) => {
  const { fixture, directory } = await setUp(t)
  const env = {
    PATH: process.env['PATH'],
    HOME: directory,
    DOCKER_HOST: `unix://${fixture.socketPath}`,
  }
  for (const [command, flags] of [
    ['create', SERVICE_FLAGS],
    ['update', SERVICE_UPDATE_FLAGS],
  ] as const) {
    const { stdout } = await promisify(execFile)('docker', ['service', command, '--help'], { env })
    const supported = new Set(flags.map(({ name }) => name))
    const dockerFlags = [...stdout.matchAll(/^ +(?:-\w, )?--([\w-]+)/gm)].map(
      ([, name = '']) => name,
    )
    t.true(dockerFlags.length > 50, stdout)
    t.deepEqual(
      dockerFlags.filter((name) => !supported.has(name) && UNSUPPORTED_FLAGS[name] === undefined),
      [],
    )
  }
})

test('host, ulimit, logging and env-file flags end up in the spec and can be updated', async (t) => {
  const { type, fixture, directory } = await setUp(t)
  const file = join(directory, 'web.env')
  // Use the encoding and line endings of a Windows editor.
  const lines = ['# for web', 'A=1 ', 'B = "two words"', 'C=from the file', 'HOME', 'GONE', '']
  await writeFile(file, Buffer.from(`\uFEFF${lines.join('\r\n')}`, 'utf16le'))
  const spec = () => fixture.swarm.store.find('services', 'name', 'web')[0]?.spec.TaskTemplate
  const create =
    '--host db:10.0.0.9 --host db:fd00::9 --dns 10.0.0.1 --dns-search a.test --group 7 ' +
    '--sysctl net.core.somaxconn=99 --ulimit nofile=64:128 --oom-score-adj -5 ' +
    `--log-driver local --log-opt max-size=1m --env-file ${file} -e C=3 --name web web:1`
  t.is((await type(`service create -d ${create}`)).err, '')
  t.like(spec()?.ContainerSpec, {
    Env: ['A=1', 'B=two words', `HOME=${directory}`, 'C=3'],
    Hosts: ['10.0.0.9 db', 'fd00::9 db'],
    DNSConfig: { Nameservers: ['10.0.0.1'], Search: ['a.test'] },
    Groups: ['7'],
    Sysctls: { 'net.core.somaxconn': '99' },
    Ulimits: [{ Name: 'nofile', Soft: 64, Hard: 128 }],
    OomScoreAdj: -5,
  })
  t.deepEqual(spec()?.LogDriver, { Name: 'local', Options: { 'max-size': '1m' } })
  const update =
    '--host-rm db --host-add cache:10.0.0.8 --dns-rm 10.0.0.1 --sysctl-add net.core.somaxconn=9 ' +
    '--ulimit-add nofile=9 --log-opt max-file=2 web'
  t.is((await type(`service update -d ${update}`)).err, '')
  t.like(spec()?.ContainerSpec, {
    Hosts: ['10.0.0.8 cache'],
    DNSConfig: { Nameservers: [], Search: ['a.test'] },
    Groups: ['7'],
    Sysctls: { 'net.core.somaxconn': '9' },
    Ulimits: [{ Name: 'nofile', Soft: 9, Hard: 9 }],
  })
  t.deepEqual(spec()?.LogDriver?.Options, { 'max-size': '1m', 'max-file': '2' })
  for (const invalid of ['--host db', '--ulimit nofile', '--oom-score-adj 5000']) {
    t.is((await type(`service create ${invalid} web:1`)).exitCode, 125, invalid)
  }
})

test('service create times out and explains why when no task makes progress', async (t) => {
  const { type } = await setUp(t)
  const unschedulable = 'service create --constraint node.role==worker --name'
  const { exitCode, out, err } = await type(`${unschedulable} stuck --timeout 1ms web:1`)
  t.is(exitCode, 1)
  t.regex(out, /^1\/1: no suitable node/m)
  t.regex(err, /^Timed out: no task[^]*\nstuck: 0 out of 1 tasks: no suitable node .*\n.*ps --no-/)
  t.regex(err, /\nUse `skein explain stuck` to see why a task is pending and what would help\.\n$/)
  t.false(out.includes('skein explain'))
  const terminal = await type(`${unschedulable} seen --timeout 1ms web:1`, { TERM: 'xterm' })
  t.regex(terminal.out, /Use `skein explain seen`/)
})

test('ps, status and logs show the state of the swarm and explain its problems', async (t) => {
  const { type, fixture } = await setUp(t)
  const { out: healthy } = await type('status')
  t.is(
    healthy,
    'Swarm:    1 node, 1 manager\nLeader:   goose\nNodes:    1/1 ready\nServices: 0/0 converged\n',
  )
  await type('service create -d --name web -p 8080:80 web:1')
  await type('service create -d --name api --constraint node.role==worker web:1')
  const ps = await type('ps')
  t.regex(ps.out, /^ID +NAME +IMAGE +NODE +STATUS +PORTS +REASON\n/)
  t.regex(ps.out, /\n\w{12} +api\.1 +web:1 +Pending .* ago +no suitable node \(/)
  t.regex(ps.out, /\n\w{12} +web\.1 +web:1 +goose +Up .* +\*:8080->80\/tcp/)
  t.is((await type('ps -f status=pending --format {{.Names}}')).out, 'api.1\n')
  t.regex((await type('ps -f colour=red')).err, /^invalid filter 'colour'/)
  const { out: status } = await type('status')
  t.regex(
    status,
    /1\/2 converged\n\napi 0\/1: no suitable node .*\n {2}→ to see what would help: skein explain api/,
  )
  t.is((await type(['status', '--format', '{{(index .Problems 0).Subject}}'])).out, 'api\n')
  await fixture.swarm.addNode({
    role: 'worker',
    host: '127.0.0.2',
    hostname: 'gosling',
    state: 'down',
  })
  t.regex(
    (await type('status')).out,
    /gosling down.*\n {2}→ start the node; .*machine rm --gone gosling/,
  )
  t.regex(
    (await type('logs wbe')).err,
    /^no such service, task or container: wbe\nDid you mean 'web'/,
  )
})

test('shell completion suggests commands, flags and names', async (t) => {
  const { type, directory } = await setUp(t)
  await type('service create -d --name gateway web:1')
  const complete = async (line: string): Promise<string> =>
    (await type(['__complete', '--', ...line.split(' ')])).out.trim().replaceAll('\n', ' ')
  t.is(await complete('serv'), 'service')
  t.is(await complete('service cr'), 'create')
  t.is(await complete('service create --env'), '--env --env-file')
  t.is(await complete('service logs -f g'), 'gateway')
  t.is(await complete('service update --image '), 'web:1')
  t.is(await complete('node update '), 'goose')
  t.is(await complete('service create --network in'), 'ingress')
  t.is(await complete('context use '), 'default')
  t.is(await complete('network create '), '')
  // Bash splits words at colons.
  const script = join(directory, 'completion')
  await writeFile(script, (await type('completion bash')).out)
  const skein = `skein() { shift 2; printf '<%s>' "$@" >${directory}/asked; echo web:1; }`
  const completionCall =
    'COMP_WORDS=(skein rmi -f web : "") COMP_CWORD=5; _skein; echo "${COMPREPLY[*]}"'
  const lines = `${skein}; . ${script}; ${completionCall}; cat ${directory}/asked`
  const { stdout } = await promisify(execFile)('bash', ['-c', lines])
  t.is(stdout, '1\n<rmi><-f><web:>')
})

test('output that cannot be redrawn does not repeat the same line indefinitely', (t) => {
  const lines: string[] = []
  const write = (text: string): void => void lines.push(text)
  const screen = new Screen({ isTerminal: false, columns: 80, write, writeError: write }, false)
  for (let round = 0; round < 50; round++) {
    screen.show(['overall progress: 0 out of 1 tasks', '1/1: it failed'])
    screen.show(['overall progress: 1 out of 1 tasks', '1/1: running [=>]'])
  }
  t.is(lines.length, 9)
  t.is(new Set(lines).size, 3)
})
