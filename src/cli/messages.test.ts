/** What people type, and what they get: help, mistakes, formats, colours, contexts, other machines. */
import { execFile } from 'node:child_process'
import { chmod, mkdir, mkdtemp, rm, readFile, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { ApiFixture } from '../api/testing/fixture.ts'
import { run } from './run.ts'
import { needing } from '../base/testing/needs.ts'
import { Screen } from './progress.ts'
import { SERVICE_FLAGS, SERVICE_UPDATE_FLAGS } from './flags/service-flags.ts'
import { SKEIN, manager, runSkein } from './testing/skein.ts'

interface Outcome {
  readonly exitCode: number
  readonly out: string
  readonly err: string
}

interface Scene {
  readonly fixture: ApiFixture
  readonly directory: string
  /** A whole command line in this process, on a terminal if `TERM` is set. */
  readonly type: (line: string | readonly string[], environment?: object) => Promise<Outcome>
}

async function scene(t: ExecutionContext): Promise<Scene> {
  const fixture = await manager()
  const directory = await mkdtemp(join(tmpdir(), 'skein-words-'))
  t.teardown(async () => {
    await fixture.close()
    await rm(directory, { recursive: true })
  })
  const own = { HOME: directory, SKEIN_HOST: `unix://${fixture.socketPath}` }
  return {
    fixture,
    directory,
    async type(line, more = {}) {
      const printed = { out: '', err: '' }
      const environment: Record<string, string> = { ...own, ...more }
      const exitCode = await run(typeof line === 'string' ? line.split(' ') : line, {
        console: {
          isTerminal: environment['TERM'] !== undefined,
          columns: 80,
          write: (text) => void (printed.out += text),
          writeError: (text) => void (printed.err += text),
        },
        environment,
        now: () => Date.now(),
        interruption: () => new AbortController().signal,
      })
      return { exitCode, ...printed }
    },
  }
}

test('help of a command is the same wherever the word help stands', async (t) => {
  const { type } = await scene(t)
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

test('a mistyped command, flag, field or name is answered with the one that was meant', async (t) => {
  const { type } = await scene(t)
  await type('service create -d --name gateway web:1')
  const meant: readonly (readonly [line: string, text: string])[] = [
    ['servce ls', 'skein service'],
    ['service creat', 'skein service create'],
    ['scale web=1', 'skein service scale'],
    ['node ls --foramt json', '--format'],
    ['node ls --format {{.Hostnam}}', '.Hostname'],
    ['service ps gatway', 'gateway'],
    ['service inspect gatewya', 'gateway'],
    ['service rm gatewy', 'gateway'],
    ['service scale gatewy=2', 'gateway'],
    ['node update --role worker gose', 'goose'],
    ['network inspect ingres', 'ingress'],
    ['-c defalt node ls', 'default'],
  ]
  for (const [line, text] of meant) {
    const { exitCode, err } = await type(line)
    t.true(exitCode > 0, line)
    t.true(err.includes(`\nDid you mean '${text}'?\n`), `${line}\n${err}`)
  }
  t.false((await type('service inspect elephant')).err.includes('Did you mean'))
})

test('--format takes templates as docker does, for lists and for objects', async (t) => {
  const { type } = await scene(t)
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

test('states have colours on a terminal that wants them, nowhere else', async (t) => {
  const { type } = await scene(t)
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

test('a context gives a daemon a name', async (t) => {
  const { type, fixture } = await scene(t)
  const host = `unix://${fixture.socketPath}`
  const none = { SKEIN_HOST: '' }
  const create = await type(`context create goose --description here --host ${host}`)
  t.is(create.out, 'goose\n', create.err)
  t.regex((await type(`context create goose --host ${host}`)).err, /already exists/)
  t.is((await type('-c goose node ls --format {{.Hostname}}', none)).out, 'goose\n')
  t.is((await type('context use goose', none)).err, '')
  t.is((await type('node ls --format {{.Hostname}}', none)).out, 'goose\n')
  t.regex((await type('context ls', none)).out, /\ngoose \* {3}here +unix:/)
  const SKEIN_CONTEXT = 'default'
  t.is((await type('context show', { ...none, SKEIN_CONTEXT })).out, 'default\n')
  t.regex((await type('context use goose')).err, /^WARNING: SKEIN_HOST is set/)
  t.regex((await type('context rm goose')).err, /is in use/)
  t.is((await type('context rm -f goose')).out, 'goose\n')
  t.regex((await type('-c goose node ls')).err, /^context "goose" does not exist/)
})

/**
 * Puts an `ssh` in the PATH that runs the remote command locally. As with real SSH, that command can
 * outlive the client, and it writes its compile cache when it exits. It therefore holds a lock, which
 * the teardown waits for before the directory is removed.
 */
async function otherMachine(
  t: ExecutionContext,
  { directory, fixture }: Scene,
): Promise<Record<string, string>> {
  const ssh = join(directory, 'ssh')
  const there = join(directory, 'there')
  await mkdir(there)
  t.teardown(() => promisify(execFile)('flock', ['--exclusive', there, 'true']))
  await symlink(SKEIN, join(there, 'skein'))
  // There, `docker` is another name of Skein.
  await symlink(SKEIN, join(there, 'docker'))
  const lines = [
    'while [ "$1" != -- ]; do shift; done; shift 2',
    `export SKEIN_HOST=unix://${fixture.socketPath} PATH=${there}:$PATH`,
    `exec flock --shared ${there} sh -c "$*"`,
  ]
  await writeFile(ssh, `#!/bin/sh\n${lines.join('\n')}\n`)
  await chmod(ssh, 0o755)
  return { PATH: `${directory}:${process.env['PATH'] ?? ''}`, HOME: directory }
}

const NODE_NAMES = ['node', 'ls', '--format', '{{.Hostname}}']

test('-H ssh:// speaks to the daemon of another machine; TCP is refused with the reason', async (t) => {
  const here = await scene(t)
  const environment = await otherMachine(t, here)
  const args = ['-H', 'ssh://ann@ship:2222', ...NODE_NAMES]
  t.deepEqual(await runSkein({ args, environment }), { exitCode: 0, out: 'goose\n', err: '' })
  for (const [host, reason] of [
    ['tcp://127.0.0.1:2375', /on no TCP port[^]*ssh:\/\//],
    ['ssh://-oProxyCommand=x', /must have the form/],
    ['ftp://a', /only unix:\/\/\/path and ssh:/],
  ] as const) {
    t.regex((await here.type(['-H', host, 'node', 'ls'])).err, reason)
  }
})

test('-H ssh:// tries a login that fails once, however many calls a command makes', async (t) => {
  const here = await scene(t)
  const environment = await otherMachine(t, here)
  const logins = join(here.directory, 'logins')
  await writeFile(join(here.directory, 'ssh'), `#!/bin/sh\necho login >>${logins}\nexit 255\n`)
  const { err } = await runSkein({ args: ['-H', 'ssh://ship', 'ps'], environment })
  t.regex(err, /^error during connect to ssh:\/\/ship/)
  t.is(await readFile(logins, 'utf8'), 'login\n')
})

needing('docker')(
  'docker -H ssh:// speaks to a node where Skein is called docker, too',
  async (t) => {
    const env = await otherMachine(t, await scene(t))
    const args = ['-H', 'ssh://ann@ship', ...NODE_NAMES]
    t.is((await promisify(execFile)('docker', args, { env })).stdout, 'goose\n')
  },
)

/** Flags of the docker CLI that Skein's lacks, each with the reason. */
const LACKING: Readonly<Record<string, string>> = {
  'credential-spec': 'accounts of Windows domains',
  isolation: 'how Windows isolates containers',
}

needing('docker')('service create and update have the flags of the docker CLI', async (t) => {
  const { fixture, directory } = await scene(t)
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
    const known = new Set(flags.map(({ name }) => name))
    const asked = [...stdout.matchAll(/^ +(?:-\w, )?--([\w-]+)/gm)].map(([, name = '']) => name)
    t.true(asked.length > 50, stdout)
    t.deepEqual(
      asked.filter((name) => !known.has(name) && LACKING[name] === undefined),
      [],
    )
  }
})

test('names, limits, logs and files of variables become a spec, and an update changes them', async (t) => {
  const { type, fixture, directory } = await scene(t)
  const file = join(directory, 'web.env')
  // As an editor of Windows saves it.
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
  for (const wrong of ['--host db', '--ulimit nofile', '--oom-score-adj 5000']) {
    t.is((await type(`service create ${wrong} web:1`)).exitCode, 125, wrong)
  }
})

test('service create gives up with the reason when nothing gets further', async (t) => {
  const { type } = await scene(t)
  const nowhere = 'service create --constraint node.role==worker --name'
  const { exitCode, out, err } = await type(`${nowhere} stuck --timeout 1ms web:1`)
  t.is(exitCode, 1)
  t.regex(out, /^1\/1: no suitable node/m)
  t.regex(
    err,
    /^Not waiting any longer[^]*\nstuck: 0 out of 1 tasks: no suitable node .*\n.*ps --no-/,
  )
})

test('ps, status and logs show the swarm, what it lacks, and why', async (t) => {
  const { type, fixture } = await scene(t)
  const { out: well } = await type('status')
  t.is(
    well,
    'Swarm:    1 node, 1 manager\nLeader:   goose\nNodes:    1/1 ready\nServices: 0/0 as wanted\n',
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
    /1\/2 as wanted\n\napi 0\/1: no suitable node .*\n {2}→ change a node, or: .*-rm 'node\.role==worker' api/,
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
    /gosling down.*\n {2}→ switch it on; .*node rm --force gosling/,
  )
  t.regex(
    (await type('logs wbe')).err,
    /^no such service, task or container: wbe\nDid you mean 'web'/,
  )
})

test('shells complete commands, flags and names', async (t) => {
  const { type, directory } = await scene(t)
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
  // Bash makes words of their own of colons.
  const script = join(directory, 'completion')
  await writeFile(script, (await type('completion bash')).out)
  const skein = `skein() { shift 2; printf '<%s>' "$@" >${directory}/asked; echo web:1; }`
  const typed = 'COMP_WORDS=(skein rmi -f web : "") COMP_CWORD=5; _skein; echo "${COMPREPLY[*]}"'
  const lines = `${skein}; . ${script}; ${typed}; cat ${directory}/asked`
  const { stdout } = await promisify(execFile)('bash', ['-c', lines])
  t.is(stdout, '1\n<rmi><-f><web:>')
})

test('where lines are not drawn anew, none is repeated for ever', (t) => {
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
