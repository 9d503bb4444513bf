import { createHash, randomBytes } from 'node:crypto'
import { mkdirSync, mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { ApiClient } from '../../client/connection.ts'
import { readContexts, writeContexts } from '../../cli/client/contexts.ts'
import { skipToResponse } from '../../cli/client/ssh-connection.ts'
import type { CommandContext } from '../../cli/parser/command.ts'
import { runInProcess } from '../../cli/testing/skein.ts'
import { unitSettings } from './daemon-settings.ts'
import { parseDestination } from './destination.ts'
import { moveContexts, useContextFor } from './known-machines.ts'
import { identifyNode, quorumProblem, resolveTarget } from './nodes.ts'
import { Progress } from './progress.ts'
import { RemoteShell } from './remote-shell.ts'
import { uploadExecutable } from './upload.ts'
import type { NodeJson } from '../../api/nodes/node-json.ts'
import type { InfoJson } from '../../api/system/info-json.ts'

function temporaryDirectory(t: ExecutionContext): string {
  const directory = mkdtempSync(join(tmpdir(), 'skein-machine-'))
  t.teardown(() => rmSync(directory, { recursive: true }))
  return directory
}

/** Logs in through an `ssh` that runs the command here, as a user with sudo and a noisy profile. */
async function fakeLogin(t: ExecutionContext, sudo = 'shift; exec "$@"') {
  const directory = temporaryDirectory(t)
  const programs = {
    ssh: `echo "$*" >>${directory}/commands
while [ "$1" != -- ]; do shift; done; shift 2
printf 'You have mail.'; exec sh -c "$*"`,
    id: 'if [ "$1" = -u ]; then echo 1000; else echo ann; fi',
    sudo,
  }
  for (const [name, script] of Object.entries(programs)) {
    writeFileSync(join(directory, name), `#!/bin/sh\n${script}\n`, { mode: 0o755 })
  }
  const { PATH } = process.env
  process.env['PATH'] = `${directory}:${PATH}`
  t.teardown(() => void (process.env['PATH'] = PATH))
  const lines: string[] = []
  const write = (line: string): void => void lines.push(line)
  const context: CommandContext = {
    client: new ApiClient('unix:///nonexistent', 'machine add'),
    console: { isTerminal: false, columns: 80, write, writeError: write },
    environment: {},
    now: () => 0,
    interruption: () => new AbortController().signal,
  }
  const shell = await RemoteShell.open(context, 'ssh://ann@fake.invalid:2222')
  t.teardown(() => shell[Symbol.dispose]())
  return { directory, shell, lines, reporter: new Progress(context.console).reporter('m') }
}

function node(name: string, role: string, state = 'ready'): NodeJson {
  const Reachability = state === 'ready' ? 'reachable' : 'unreachable'
  return {
    ID: `${name}-0123456789`,
    Spec: { Role: role },
    Description: { Hostname: name },
    Status: { State: state },
    ...(role === 'manager' && { ManagerStatus: { Reachability } }),
  } as NodeJson
}

test('destinations are accepted as ssh accepts them', (t) => {
  const cases = {
    ' Alias_1 ': 'ssh://Alias_1',
    'ann@host.example:2222': 'ssh://ann@host.example:2222',
    'SSH://root@10.0.0.1/': 'ssh://root@10.0.0.1',
    'root@fd00::1': 'ssh://root@[fd00::1]',
    'ssh://[fd00::1]:22': 'ssh://[fd00::1]:22',
    'ann@corp.example@host': 'ssh://ann%40corp.example@host',
    'ssh://ann%40corp.example@host': 'ssh://ann%40corp.example@host',
  }
  for (const [given, url] of Object.entries(cases)) t.is(parseDestination(given), url)
})

test('a destination cannot be an option or shell code', (t) => {
  for (const given of [
    '',
    '-v',
    'a@-v',
    '-l@b',
    'a b',
    'a;b',
    '$(a)@b',
    'a@',
    'a:0',
    'a:70000',
    'a/b',
    'a:pw@b',
  ]) {
    t.throws(() => parseDestination(given), { message: /^invalid SSH destination/ }, given)
  }
})

test('bad flags are refused before any login', async (t) => {
  const environment = { XDG_CONFIG_HOME: temporaryDirectory(t), SKEIN_HOST: 'unix:///nonexistent' }
  const cases: [string, RegExp][] = [
    ['init --daemon-opt purge a.invalid', /must be NAME=VALUE/],
    ['init --daemon-opt image-rate=fast a.invalid', /RATE must be/],
    ['init --daemon-opt seed --offline a.invalid', /needs an argument/],
    ['init --context default a.invalid', /already exists/],
    ['init --release /nonexistent a.invalid', /does not exist/],
    ['add --hostname x a.invalid b.invalid', /one at a time/],
    ['add --advertise-addr 10.0.0.1 a.invalid b.invalid', /or name an interface/],
    ['add a.invalid', /needs a manager[^]*skein machine init/],
    ['rm --timeout soon a', /invalid argument/],
    ['rm --gone --purge a', /cannot be used together/],
    ['upgrade --timeout 0s', /must be positive/],
  ]
  for (const [line, message] of cases) {
    const { exitCode, err } = await runInProcess(['machine', ...line.split(' ')], environment)
    t.not(exitCode, 0, line)
    t.regex(err, message)
  }
})

test.serial(
  'a script and its input reach the shell unchanged, and not on the command line',
  async (t) => {
    const { shell, directory } = await fakeLogin(t)
    const script = String.raw`printf '%s\n' 'token \n $HOME "!"'` + '\ncat'
    t.is(await shell.run('test', script, Readable.from(['a\0b\n'])), 'token \\n $HOME "!"\na\0b\n')
    await t.throwsAsync(shell.run('test', 'echo why >&2; false; true'), {
      message: 'cannot test: why',
    })
    await t.throwsAsync(shell.run('test', 'exit 255'), { message: /^lost the SSH connection/ })
    const commands = readFileSync(join(directory, 'commands'), 'utf8')
    t.regex(commands, /-l ann -p 2222 .* -- fake\.invalid sudo -n sh -c/)
    t.notRegex(commands, /token/)
  },
)

test.serial('a sudo password cannot be asked for without a terminal', async (t) => {
  await t.throwsAsync(fakeLogin(t, 'echo "sudo: a password is required" >&2; exit 1'), {
    message: /^cannot become root \(sudo: a password is required\); run this command on a terminal/,
  })
})

test.serial('an upload is verified, resumes, and is skipped when it is complete', async (t) => {
  const login = await fakeLogin(t)
  const bytes = Buffer.concat([Buffer.from('#!/bin/sh\nexit\n'), randomBytes(3 << 19)])
  const hash = createHash('sha256').update(bytes).digest('hex')
  const path = join(login.directory, 'release')
  const file = {
    path,
    digest: `sha256:${hash}`,
    sizeBytes: bytes.length,
    version: '1.0.0',
  } as Parameters<typeof uploadExecutable>[1]
  const uploads = join(login.directory, 'uploads')
  const target = join(uploads, `skein-${hash}`)
  const upload = async (local: Buffer, partial: Buffer): Promise<void> => {
    rmSync(uploads, { recursive: true, force: true })
    mkdirSync(uploads)
    writeFileSync(path, local)
    writeFileSync(`${target}.partial`, partial)
    writeFileSync(join(uploads, 'skein-older'), '')
    await using _abandonedReceiver = await open(`${target}.partial`, 'r+')
    t.is(await uploadExecutable(login, file, uploads), target)
    t.true(readFileSync(target).equals(bytes))
    t.deepEqual(readdirSync(uploads), [`skein-${hash}`])
  }
  const damaged = Buffer.from(bytes).fill(0, 100, 200)
  await t.throwsAsync(upload(damaged, Buffer.alloc(0)), { message: /has the wrong digest/ })
  t.deepEqual(readdirSync(uploads), [])
  // The result is right only if the first block is not sent again.
  await upload(damaged, bytes.subarray(0, (1 << 20) + 5))
  await upload(bytes, damaged.subarray(0, 1 << 20))
  rmSync(path)
  t.is(await uploadExecutable(login, file, uploads), target)
})

test("a profile's output before the first response is dropped", async (t) => {
  const chunks = ['Welcome\nHT', 'TP', '/1.1 200 OK\r\n', 'x HTTP/1.1']
  t.is(await text(Readable.from(chunks).pipe(skipToResponse())), 'HTTP/1.1 200 OK\r\nx HTTP/1.1')
})

test('a manager may restart or leave only if the others keep a quorum', (t) => {
  const allows = (states: string, change: 'restart' | 'removal'): boolean => {
    const nodes = states
      .split('')
      .map((state, index) => node(`m${index}`, 'manager', state === '+' ? 'ready' : 'down'))
    return quorumProblem(nodes, nodes[0] as NodeJson, change) === undefined
  }
  for (const states of ['+', '++', '+++', '-++', '++++-']) t.true(allows(states, 'restart'), states)
  for (const states of ['++-', '+++-', '+++--']) t.false(allows(states, 'restart'), states)
  for (const states of ['++', '-++', '+++-', '-+++-']) t.true(allows(states, 'removal'), states)
  for (const states of ['++-', '+++--']) t.false(allows(states, 'removal'), states)
})

test('a machine is found by name, ID or address, and must answer as that node', (t) => {
  const nodes = [
    node('a', 'manager'),
    node('b', 'worker', 'down'),
    node('c', 'worker'),
    node('c', 'worker'),
  ]
  const inventory = { nodes, ownId: '', hosts: new Map([['a-0123456789', 'ssh://root@x']]) }
  for (const given of ['A', 'a-012345', 'root@x']) {
    t.like(resolveTarget(inventory, given), { host: 'ssh://root@x', node: nodes[0] })
  }
  t.throws(() => resolveTarget(inventory, 'c'), { message: /matches several nodes/ })
  const identify = (given: string, NodeID: string, Name = given) =>
    identifyNode(inventory, resolveTarget(inventory, given), {
      Name,
      Swarm: { NodeID },
    } as InfoJson)
  t.is(identify('root@y', 'a-0123456789'), nodes[0])
  t.is(identify('b', ''), nodes[1])
  t.throws(() => identify('a', ''), { message: /does not answer as node a/ })
  t.throws(() => identify('b', '', 'other'), { message: /does not answer as node b/ })
  t.throws(() => identify('b', 'other'), { message: /does not answer as node b/ })
})

test("a unit's options are kept, except those that the settings file already has", (t) => {
  const variables = {
    SKEIN_SEED: 'a,b',
    SKEIN_OFFLINE: 'true',
    SKEIN_HOSTNAME: 'x',
    SKEIN_OTHER: '1',
  }
  t.deepEqual(unitSettings({ flags: ['--hostname', 'y'], variables }, ['SKEIN_OFFLINE']), [
    '--seed=a',
    '--seed=b',
    '--hostname',
    'y',
  ])
})

test("contexts follow their swarm, and another daemon's context is never overwritten", (t) => {
  const environment = { XDG_CONFIG_HOME: temporaryDirectory(t) }
  const other = { host: 'ssh://other', description: '' }
  writeContexts(environment, { current: 'pi', contexts: { pi: other } })
  t.is(useContextFor(environment, 'ssh://a/run/x.sock', 'pi'), 'pi-2')
  t.is(useContextFor(environment, 'ssh://a/run/x.sock', 'pi'), 'pi-2')
  t.deepEqual(moveContexts(environment, { from: 'ssh://a', to: 'ssh://b' }), ['pi-2'])
  t.like(readContexts(environment), { current: 'pi-2', contexts: { 'pi-2': { host: 'ssh://b' } } })
  moveContexts(environment, { from: 'ssh://b', to: undefined })
  t.deepEqual(readContexts(environment), { current: 'default', contexts: { pi: other } })
})
