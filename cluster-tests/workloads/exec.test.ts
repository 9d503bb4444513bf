/** Working with the containers of services and of `docker run`, by the unmodified docker CLI. */
import { spawn } from 'node:child_process'
import type { ChildProcessWithoutNullStreams } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { needing } from '../../src/base/testing/needs.ts'
import type { CommandResult, Daemon } from '../../scripts/daemon-process.ts'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

/** A client with standard input. */
function typing(daemon: Daemon, ...words: readonly string[]): ChildProcessWithoutNullStreams {
  return spawn('docker', ['--host', `unix://${daemon.socket}`, ...words])
}

/** The same at a real terminal, which script(1) gives it. */
function atTerminal(daemon: Daemon, ...words: readonly string[]): ChildProcessWithoutNullStreams {
  const command = ['docker', '--host', `unix://${daemon.socket}`, ...words].join(' ')
  return spawn('script', ['--quiet', '--return', '--command', command, '/dev/null'])
}

/** Collects what a client shows, and waits for parts of it. */
class Screen {
  shown = ''

  constructor({ stdout }: ChildProcessWithoutNullStreams) {
    stdout.on('data', (chunk: Buffer) => (this.shown += chunk.toString()))
  }

  until(wanted: string): Promise<unknown> {
    return until(`"${wanted}" in ${this.shown}`, () => Promise.resolve(this.shown.includes(wanted)))
  }
}

function exitOf(child: ChildProcessWithoutNullStreams): Promise<number | null> {
  return new Promise((resolve) => child.once('exit', resolve))
}

needing('docker', 'root').serial('people work with containers as with Docker', async (t) => {
  t.timeout(300_000)
  await using swarm = new TestSwarm(2, 103)
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const [manager, node] = [swarm.node(0), swarm.node(1)]
  const run = (...words: readonly string[]): Promise<CommandResult> => docker(node, ...words)
  const ok = async (...words: readonly string[]): Promise<string> => {
    const { code, stdout, stderr } = await run(...words)
    t.is(code, 0, `docker ${words.join(' ')}\n${stdout}${stderr}`)
    return stdout.trim()
  }
  const script =
    'trap "exit 0" TERM; echo up; while read -r line; do echo "read $line"; done; sleep 9999 & wait'
  const create = (name: string, role: string, ...words: readonly string[]): Promise<string> => {
    const place = ['--name', name, '--constraint', `node.role==${role}`]
    return skeinOk(manager, 'service', 'create', '--detach', ...place, ...words)
  }
  await create('web', 'worker', '--entrypoint', 'sh', IMAGE, '-c', script)
  await swarm.untilRunning(manager, 1)
  const web = await ok('ps', '--quiet', '--no-trunc', '--filter', 'name=web')

  // exec: streams, exit codes, options.
  const said = await run(
    'exec',
    '-e',
    'MORE=more',
    '-w',
    '/tmp',
    '-u',
    '5:6',
    web,
    'sh',
    '-c',
    'echo "$MORE $(pwd) $(id -u):$(id -g)"; echo bad >&2; exit 5',
  )
  t.deepEqual([said.stdout, said.stderr, said.code], ['more /tmp 5:6\n', 'bad\n', 5])
  const cat = typing(node, 'exec', '-i', web, 'cat')
  cat.stdin.end('typed\n')
  t.is(await text(cat.stdout), 'typed\n')
  await ok('exec', '-d', web, 'touch', '/tmp/made')
  await until(
    'what a detached program makes',
    async () => (await run('exec', web, 'test', '-e', '/tmp/made')).code === 0,
  )
  const missing = await run('exec', web, 'no-such-program')
  t.true([126, 127].includes(missing.code), String(missing.code))

  // A terminal: its size, Ctrl-C, the shell's exit code.
  const terminal = atTerminal(node, 'exec', '-it', web, 'sh')
  const screen = new Screen(terminal)
  const ended = exitOf(terminal)
  terminal.stdin.write('tty; echo re"ady"\n')
  await screen.until('ready')
  t.regex(screen.shown, /\/dev\/pts\/\d/)
  terminal.stdin.write('sh -c \'echo sl"eeps"; exec sleep 600\'\n')
  await screen.until('sleeps')
  terminal.stdin.write('\u0003')
  terminal.stdin.write('exit 9\n')
  t.is(await ended, 9)

  // What it takes, runs and has changed.
  t.regex(await ok('top', web), /PID[^]*sh -c/)
  t.regex(
    await ok('stats', '--no-stream', '--format', '{{.Name}} {{.MemUsage}} {{.PIDs}}', web),
    /web\.1\S* [\d.]+\w*iB \/ .* [1-9]/,
  )
  t.regex(await ok('diff', web), /^A \/tmp\/made$/m)

  // Files, both ways.
  const source = join(swarm.directory, 'source')
  mkdirSync(join(source, 'deep'), { recursive: true })
  writeFileSync(join(source, 'deep/file'), 'content')
  await ok('cp', source, `${web}:/tmp/copied`)
  t.is(await ok('exec', web, 'cat', '/tmp/copied/deep/file'), 'content')
  const target = join(swarm.directory, 'target')
  await ok('cp', `${web}:/tmp/copied`, target)
  t.is(readFileSync(join(target, 'deep/file'), 'utf8'), 'content')
  await ok('exec', web, 'ln', '-s', '/etc/hostname', '/tmp/link')
  await ok('cp', '-L', `${web}:/tmp/link`, join(swarm.directory, 'name'))
  t.not(readFileSync(join(swarm.directory, 'name'), 'utf8'), readFileSync('/etc/hostname', 'utf8'))
  await ok('export', '--output', join(swarm.directory, 'all.tar'), web)
  t.true(existsSync(join(swarm.directory, 'all.tar')))

  // From a manager, by the name that people know; not from one worker to another node.
  const far = await skein(manager, 'exec', 'web.1', 'sh', '-c', 'cat /tmp/made; echo far; exit 6')
  t.deepEqual([far.stdout, far.stderr, far.code], ['far\n', '', 6])
  const farTerminal = atTerminal(manager, 'exec', '-it', 'web.1', 'sh')
  const farEnded = exitOf(farTerminal)
  farTerminal.stdin.write('exit 8\n')
  t.is(await farEnded, 8)
  const fetched = join(swarm.directory, 'fetched')
  t.is((await docker(manager, 'cp', `${web}:/tmp/copied/deep/file`, fetched)).code, 0)
  t.is(readFileSync(fetched, 'utf8'), 'content')
  t.regex((await docker(manager, 'logs', 'web.1')).stdout, /^up$/m)
  await create('other', 'manager', IMAGE)
  await swarm.untilRunning(manager, 2)
  t.regex((await run('exec', 'other.1', 'true')).stderr, /this node is a worker/)

  // Held, and ended; its service starts another one.
  await ok('pause', web)
  t.regex((await run('exec', web, 'true')).stderr, /paused/)
  t.is(await ok('inspect', '--format', '{{.State.Status}}', web), 'paused')
  await ok('unpause', web)
  const waiting = run('wait', web)
  await ok('kill', '--signal', 'TERM', web)
  t.is((await waiting).stdout.trim(), '0')
  const newOne = async (before: string): Promise<string> =>
    until('a container that the service started', async () => {
      const now = await ok('ps', '--quiet', '--no-trunc', '--filter', 'name=web')
      return now !== '' && now !== before && now
    })
  const second = await newOne(web)
  await ok('stop', '--time', '1', second)
  await newOne(second)

  // In the foreground: from the first byte to the exit code.
  const brief = typing(
    node,
    'run',
    '--rm',
    '-i',
    '--network',
    'none',
    '--entrypoint',
    'sh',
    IMAGE,
    '-c',
    'cat; echo end; exit 4',
  )
  const briefEnd = exitOf(brief)
  brief.stdin.end('begin\n')
  t.is(await text(brief.stdout), 'begin\nend\n')
  t.is(await briefEnd, 4)

  // Attached to, left by its keys, and still there.
  await ok('run', '-dit', '--name', 'shell', '--network', 'none', '--entrypoint', 'sh', IMAGE)
  const attached = atTerminal(node, 'attach', 'shell')
  const view = new Screen(attached)
  const left = exitOf(attached)
  attached.stdin.write('echo he"re"\n')
  await view.until('here')
  attached.stdin.write('\u0010\u0011')
  await left
  t.is(await ok('inspect', '--format', '{{.State.Running}}', 'shell'), 'true')
  await ok('pause', 'shell')
  t.is(await ok('ps', '--filter', 'status=paused', '--format', '{{.Names}}'), 'shell')
  await ok('rm', '--force', 'shell')
})
