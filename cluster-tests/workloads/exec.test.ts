/**
 * Tests exec, cp, attach and related commands on task and standalone containers with the unmodified
 * docker CLI.
 */
import { spawn, type ChildProcessWithoutNullStreams } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { testRequiring } from '../../src/base/testing/needs.ts'
import type { CommandResult, Daemon } from '../../scripts/daemon-process.ts'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

/** Spawns the docker CLI with a pipe for standard input. */
function spawnDocker(daemon: Daemon, ...args: readonly string[]): ChildProcessWithoutNullStreams {
  return spawn('docker', ['--host', `unix://${daemon.socket}`, ...args])
}

/** Spawns the docker CLI in a real terminal provided by script(1). */
function spawnInTerminal(
  daemon: Daemon,
  ...args: readonly string[]
): ChildProcessWithoutNullStreams {
  const command = ['docker', '--host', `unix://${daemon.socket}`, ...args].join(' ')
  return spawn('script', ['--quiet', '--return', '--command', command, '/dev/null'])
}

/** Collects a client's output and waits for text to appear in it. */
class Screen {
  output = ''

  constructor({ stdout }: ChildProcessWithoutNullStreams) {
    stdout.on('data', (chunk: Buffer) => (this.output += chunk.toString()))
  }

  until(expected: string): Promise<unknown> {
    return until(`"${expected}" in ${this.output}`, () =>
      Promise.resolve(this.output.includes(expected)),
    )
  }
}

function untilExit(child: ChildProcessWithoutNullStreams): Promise<number | null> {
  return new Promise((resolve) => child.once('exit', resolve))
}

testRequiring('docker', 'root').serial(
  'exec, cp, attach and the other container commands work as in Docker',
  async (t) => {
    t.timeout(300_000)
    await using swarm = new TestSwarm(2, 103)
    await swarm.start()
    await swarm.form(1)
    await swarm.loadImage()
    const [manager, node] = [swarm.node(0), swarm.node(1)]
    const run = (...args: readonly string[]): Promise<CommandResult> => docker(node, ...args)
    const dockerOk = async (...args: readonly string[]): Promise<string> => {
      const { code, stdout, stderr } = await run(...args)
      t.is(code, 0, `docker ${args.join(' ')}\n${stdout}${stderr}`)
      return stdout.trim()
    }
    const script =
      'trap "exit 0" TERM; echo up; while read -r line; do echo "read $line"; done; sleep 9999 & wait'
    const create = (name: string, role: string, ...args: readonly string[]): Promise<string> => {
      const flags = ['--name', name, '--constraint', `node.role==${role}`]
      return skeinOk(manager, 'service', 'create', '--detach', ...flags, ...args)
    }
    await create('web', 'worker', '--entrypoint', 'sh', IMAGE, '-c', script)
    await swarm.untilRunning(manager, 1)
    const web = await dockerOk('ps', '--quiet', '--no-trunc', '--filter', 'name=web')

    // exec: streams, exit codes, options.
    const result = await run(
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
    t.deepEqual([result.stdout, result.stderr, result.code], ['more /tmp 5:6\n', 'bad\n', 5])
    const cat = spawnDocker(node, 'exec', '-i', web, 'cat')
    cat.stdin.end('typed\n')
    t.is(await text(cat.stdout), 'typed\n')
    await dockerOk('exec', '-d', web, 'touch', '/tmp/made')
    await until(
      'the detached process to create its file',
      async () => (await run('exec', web, 'test', '-e', '/tmp/made')).code === 0,
    )
    const missing = await run('exec', web, 'no-such-program')
    t.is(missing.code, 127)

    // exec with a terminal: the TTY, Ctrl-C and the shell's exit code.
    const terminal = spawnInTerminal(node, 'exec', '-it', web, 'sh')
    const screen = new Screen(terminal)
    const exited = untilExit(terminal)
    terminal.stdin.write('tty; echo re"ady"\n')
    await screen.until('ready')
    t.regex(screen.output, /\/dev\/pts\/\d/)
    terminal.stdin.write('sh -c \'echo sl"eeps"; exec sleep 600\'\n')
    await screen.until('sleeps')
    terminal.stdin.write('\u0003')
    terminal.stdin.write('exit 9\n')
    t.is(await exited, 9)

    // top, stats and diff.
    t.regex(await dockerOk('top', web), /PID[^]*sh -c/)
    t.regex(
      await dockerOk('stats', '--no-stream', '--format', '{{.Name}} {{.MemUsage}} {{.PIDs}}', web),
      /web\.1\S* [\d.]+\w*iB \/ .* [1-9]/,
    )
    t.regex(await dockerOk('diff', web), /^A \/tmp\/made$/m)

    // Copy files in both directions.
    const source = join(swarm.directory, 'source')
    mkdirSync(join(source, 'deep'), { recursive: true })
    writeFileSync(join(source, 'deep/file'), 'content')
    await dockerOk('cp', source, `${web}:/tmp/copied`)
    t.is(await dockerOk('exec', web, 'cat', '/tmp/copied/deep/file'), 'content')
    const target = join(swarm.directory, 'target')
    await dockerOk('cp', `${web}:/tmp/copied`, target)
    t.is(readFileSync(join(target, 'deep/file'), 'utf8'), 'content')
    await dockerOk('exec', web, 'ln', '-s', '/etc/hostname', '/tmp/link')
    await dockerOk('cp', '-L', `${web}:/tmp/link`, join(swarm.directory, 'name'))
    t.not(
      readFileSync(join(swarm.directory, 'name'), 'utf8'),
      readFileSync('/etc/hostname', 'utf8'),
    )
    await dockerOk('export', '--output', join(swarm.directory, 'all.tar'), web)
    t.true(existsSync(join(swarm.directory, 'all.tar')))

    // A manager reaches remote containers by task name, but a worker cannot.
    const remote = await skein(
      manager,
      'exec',
      'web.1',
      'sh',
      '-c',
      'cat /tmp/made; echo remote; exit 6',
    )
    t.deepEqual([remote.stdout, remote.stderr, remote.code], ['remote\n', '', 6])
    const remoteTerminal = spawnInTerminal(manager, 'exec', '-it', 'web.1', 'sh')
    const remoteExited = untilExit(remoteTerminal)
    remoteTerminal.stdin.write('exit 8\n')
    t.is(await remoteExited, 8)
    const fetched = join(swarm.directory, 'fetched')
    t.is((await docker(manager, 'cp', `${web}:/tmp/copied/deep/file`, fetched)).code, 0)
    t.is(readFileSync(fetched, 'utf8'), 'content')
    t.regex((await docker(manager, 'logs', 'web.1')).stdout, /^up$/m)
    await create('other', 'manager', IMAGE)
    await swarm.untilRunning(manager, 2)
    t.regex((await run('exec', 'other.1', 'true')).stderr, /this node is a worker/)

    // Pause and kill the container. Its service starts another one.
    await dockerOk('pause', web)
    t.regex((await run('exec', web, 'true')).stderr, /paused/)
    t.is(await dockerOk('inspect', '--format', '{{.State.Status}}', web), 'paused')
    await dockerOk('unpause', web)
    const waiting = run('wait', web)
    await dockerOk('kill', '--signal', 'TERM', web)
    t.is((await waiting).stdout.trim(), '0')
    const untilReplaced = async (before: string): Promise<string> =>
      until('the service to start a new container', async () => {
        const current = await dockerOk('ps', '--quiet', '--no-trunc', '--filter', 'name=web')
        return current !== '' && current !== before && current
      })
    const second = await untilReplaced(web)
    await dockerOk('stop', '--time', '1', second)
    const third = await untilReplaced(second)
    t.is((await skein(manager, 'exec', third, 'no-such-program')).code, 127)
    t.is((await skein(manager, 'kill', third)).code, 0)
    t.is(await dockerOk('inspect', '--format', '{{.State.Status}}', third), 'exited')
    t.is(await skeinOk(manager, 'wait', third), '137')

    // A foreground run delivers all output and the exit code.
    const foreground = spawnDocker(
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
    const foregroundExited = untilExit(foreground)
    foreground.stdin.end('begin\n')
    t.is(await text(foreground.stdout), 'begin\nend\n')
    t.is(await foregroundExited, 4)

    // Attach, then detach with the key sequence. The container keeps running.
    await dockerOk(
      'run',
      '-dit',
      '--name',
      'shell',
      '--network',
      'none',
      '--entrypoint',
      'sh',
      IMAGE,
    )
    const attached = spawnInTerminal(node, 'attach', 'shell')
    const view = new Screen(attached)
    const detached = untilExit(attached)
    attached.stdin.write('echo he"re"\n')
    await view.until('here')
    attached.stdin.write('\u0010\u0011')
    await detached
    t.is(await dockerOk('inspect', '--format', '{{.State.Running}}', 'shell'), 'true')
    await dockerOk('pause', 'shell')
    t.is(await dockerOk('ps', '--filter', 'status=paused', '--format', '{{.Names}}'), 'shell')
    await dockerOk('rm', '--force', 'shell')

    // While a replica waits to restart, its name stands for the task that failed.
    const crash = ['--restart-delay', '1h', '--entrypoint', 'sh', IMAGE, '-c', 'echo boom; exit 3']
    await create('crash', 'worker', ...crash)
    await until('the next task to be ready', async () => {
      const states = await skeinOk(
        manager,
        'service',
        'ps',
        '--format',
        '{{.CurrentState}}',
        'crash',
      )
      return /^Ready/m.test(states)
    })
    t.is(await skeinOk(manager, 'logs', 'crash.1').then((log) => log.split(' ').at(-1)), 'boom')
    t.is(await skeinOk(manager, 'inspect', '--format', '{{.State.ExitCode}}', 'crash.1'), '3')
    t.regex((await skein(manager, 'exec', 'crash', 'true')).stderr, /is not running/)
  },
)
