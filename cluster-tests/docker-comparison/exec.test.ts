/** Compares `exec`: its options, streams, exit codes and errors. */
import { until } from '../../scripts/daemon-process.ts'
import { comparison, type Difference } from './comparison.ts'
import type { Engine } from './engine.ts'
import { openSession, readSession, runScript, untilLogged, type Session } from './sessions.ts'

const compare = comparison('exec')

const IDLE = 'echo ready; exec sleep 600'
const BOTH = 'echo out; sleep 0.1; echo err >&2; exit 3'
const OUTPUT = { AttachStdout: true, AttachStderr: true }

const STOPPED = {
  reason: 'The error says that the container has stopped, as the API reference specifies.',
  skein: 409,
}

function notFound(reason: string): Difference {
  return { reason: 'Current Docker also exits with 127.', skein: { code: 127, reason } }
}

/** An exec in the container `box`. */
class Exec {
  readonly #engine: Engine
  readonly #path: string

  private constructor(engine: Engine, id: string) {
    this.#engine = engine
    this.#path = `/exec/${id}`
  }

  static async create(engine: Engine, script: string, config: object = {}): Promise<Exec> {
    const request = { Cmd: ['sh', '-c', script], ...OUTPUT, ...config }
    const { body } = await engine.request('POST', '/containers/box/exec', request)
    return new Exec(engine, (body as { Id: string }).Id)
  }

  start(body: object = {}): Promise<Session> {
    return openSession(this.#engine, `${this.#path}/start`, body)
  }

  async post(action: string, body?: object): Promise<number> {
    return (await this.#engine.request('POST', `${this.#path}/${action}`, body)).status
  }

  /** Returns the exec's details, in which `Pid` only says whether there is one. */
  async inspect(): Promise<Record<string, unknown>> {
    const { status, body } = await this.#engine.request('GET', `${this.#path}/json`)
    const details = body as Record<string, unknown>
    return status === 200 ? { ...details, Pid: details['Pid'] !== 0 } : { status }
  }

  untilStarted(): Promise<unknown> {
    return until('the exec to start', async () => {
      const { Pid, ExitCode } = await this.inspect()
      return Pid === true || ExitCode !== null
    })
  }
}

async function check(
  engine: Engine,
  script: string,
  config: object = {},
  start: object = {},
): Promise<void> {
  const exec = await Exec.create(engine, script, config)
  const output = await readSession(await exec.start(start))
  const label = [script, ...[config, start].map((body) => JSON.stringify(body))].join(' ')
  engine.record(label, { ...output, code: (await exec.inspect())['ExitCode'] })
}

compare(
  'an exec obeys the fields of its create and start requests',
  async (engine) => {
    const HostConfig = { GroupAdd: ['77'] }
    await runScript(engine, 'box', IDLE, { Env: ['A=1', 'B=2'], WorkingDir: '/tmp', HostConfig })
    await check(engine, BOTH)
    await check(engine, BOTH, { AttachStdout: false })
    await check(engine, BOTH, { AttachStderr: false })
    await check(engine, BOTH, { Tty: true }, { Tty: true })
    await check(engine, BOTH, { Tty: true }, { Tty: false })
    await check(engine, BOTH, {}, { Tty: true })
    await check(engine, 'echo "$A ${B-unset} $C $TERM $PWD"', { Env: ['A=x=y', 'B', 'C='] })
    await check(engine, 'echo "$TERM $PWD"', { Tty: true, WorkingDir: '/etc' }, { Tty: true })
    for (const User of ['', '5', '5:6', 'root']) {
      await check(engine, 'echo $(id -u) $(id -G) $HOME', { User })
    }
    await check(engine, 'grep CapEff /proc/self/status')
    // crun sets the size while the process is starting, but before any input can reach it.
    const sized = { Tty: true, AttachStdin: true, ConsoleSize: [12, 34] }
    const exec = await Exec.create(engine, 'read -r line; stty size', sized)
    const session = await exec.start({ Tty: true })
    session.connection?.write('\n')
    engine.record('ConsoleSize', await readSession(session))
    await check(engine, 'kill -TERM $$')
    await check(engine, 'sleep 600 & echo left behind')
    await check(engine, 'cat; echo no input')
  },
  {
    ConsoleSize: {
      reason: 'ConsoleSize was added in Docker 23.',
      skein: { status: 101, raw: '\r\n12 34\r\n' },
    },
    [`${BOTH} {} {"Tty":true}`]: {
      reason: 'dockerd drops the standard error that the client asked for.',
      skein: { status: 101, raw: 'out\nerr\n', code: 3 },
    },
  },
)

compare('an exec that attaches only to stdin ends with its input', async (engine) => {
  const config = { AttachStdin: true, AttachStdout: false, AttachStderr: false }
  await runScript(engine, 'box', IDLE)
  const script = 'wc -c >/proc/1/fd/1; echo counted >/proc/1/fd/1; exec sleep 600'
  const session = await (await Exec.create(engine, script, config)).start()
  session.connection?.end(Buffer.alloc(1_000_000))
  engine.record('input ends first', await readSession(session))
  await untilLogged(engine, 'box', 'counted')
  await engine.check('logs', 'box')
})

compare('an exec and a health check can open their streams by path', async (engine) => {
  const Test = ['CMD-SHELL', 'cat /dev/stdin && echo out >/dev/stdout && echo err >/dev/stderr']
  const Healthcheck = { Test, Interval: 200_000_000, Retries: 1 }
  await runScript(engine, 'box', IDLE, { User: '5:6', Env: ['HOME=/data'], Healthcheck })
  const script = 'cat /dev/stdin; echo $HOME >/dev/stdout; echo err >/dev/stderr'
  for (const user of ['', '--user 0', '--user 7']) {
    engine.record(
      `exec -i ${user}`,
      await engine.shell(`echo in | docker exec -i ${user} box sh -c '${script}'`),
    )
  }
  const health = () => engine.ok('inspect', '--format', '{{.State.Health.Status}}', 'box')
  await until('the first check', async () => (await health()) !== 'starting')
  engine.record('health', await health())
  engine.record(
    'inspect',
    await (await Exec.create(engine, 'true', { Privileged: true })).inspect(),
  )
})

compare(
  'an exec is started once, and can be inspected and resized',
  async (engine) => {
    await runScript(engine, 'box', IDLE)
    const config = { Tty: true, AttachStdin: true, DetachKeys: 'ctrl-x', User: '5' }
    const exec = await Exec.create(engine, 'read -r line; stty size; exit 4', config)
    engine.record('created', await exec.inspect())
    const first = await exec.start({ Tty: true })
    await exec.untilStarted()
    engine.record('running', await exec.inspect())
    engine.record('second start', await exec.post('start', { Detach: false }))
    engine.record('second start with an upgrade', await readSession(await exec.start()))
    engine.record('second detached start', await exec.post('start', { Detach: true }))
    engine.record('invalid size', await exec.post('resize?h=tall&w=1'))
    engine.record('resize', await exec.post('resize?h=31&w=97'))
    first.connection?.write('\n')
    engine.record('output', await readSession(first))
    engine.record('start after the exit', await exec.post('start', { Detach: false }))
    engine.record('detached start after the exit', await exec.post('start', { Detach: true }))
    engine.record('exited', await exec.inspect())

    const left = await Exec.create(engine, 'exec sleep 600', config)
    const session = await left.start({ Tty: true })
    await left.untilStarted()
    session.connection?.write('\x18')
    await readSession(session)
    engine.record('after the detach keys', await left.inspect())
    const silent = await Exec.create(engine, 'exec sleep 600', {
      AttachStdout: false,
      AttachStderr: false,
    })
    engine.record('without streams', await readSession(await silent.start()))
    const detached = await Exec.create(engine, 'exec sleep 600')
    engine.record('detached start', await detached.post('start', { Detach: true }))
    engine.record('detached', await detached.inspect())
    await engine.request('POST', '/containers/box/kill')
    await until('the exec to end', async () => (await detached.inspect())['Running'] !== true)
    engine.record('killed with the container', await detached.inspect())
  },
  {
    'second start with an upgrade': {
      reason: 'The message has the wording of current Docker.',
      skein: { status: 101, stdout: 'exec command <id> is already running\r\n', stderr: '' },
    },
    'after the detach keys': {
      reason: 'dockerd 20.10 reports a detached process as failed; current Docker does not.',
      skein: /"Running":true,"ExitCode":null/,
    },
  },
)

compare(
  'an exec needs a running container and a valid request',
  async (engine) => {
    await runScript(engine, 'box', IDLE)
    const Cmd = ['true']
    const create = async (label: string, body: object, name = 'box'): Promise<void> => {
      engine.record(label, (await engine.request('POST', `/containers/${name}/exec`, body)).status)
    }
    await create('no command', { Cmd: [] })
    await create('invalid detach keys', { Cmd, DetachKeys: 'ctrl-nope' })
    await create('missing container', { Cmd }, 'absent')
    await engine.checkRequest('POST', '/exec/absent/start', {})
    await engine.checkRequest('GET', '/exec/absent/json')
    const exec = await Exec.create(engine, 'true')
    for (const action of ['pause', 'kill']) {
      await engine.request('POST', `/containers/box/${action}`)
      await create(`create after ${action}`, { Cmd })
      engine.record(`start after ${action}`, await exec.post('start', {}))
      engine.record(`resize after ${action}`, await exec.post('resize?h=1&w=1'))
    }
    await engine.request('DELETE', '/containers/box')
    engine.record('inspect after the removal', await exec.inspect())
  },
  {
    'invalid detach keys': {
      reason: 'An invalid parameter is the client’s mistake, so the status is 400 instead of 500.',
      skein: 400,
    },
    'start after kill': STOPPED,
    'resize after kill': STOPPED,
  },
)

compare(
  'a command that cannot start has the same exit code',
  async (engine) => {
    await runScript(engine, 'box', IDLE)
    const commands = [
      'box no-such-program',
      'box /no/such/program',
      'box /etc',
      'box /etc/passwd',
      '-t box /etc/passwd',
      '-u stranger box true',
      '-w /nowhere box true',
      '-d box no-such-program',
      'box sh -c no-such-program',
      'absent true',
    ]
    for (const command of commands) {
      const { code, stdout, stderr } = await engine.docker('exec', ...command.split(' '))
      const pattern =
        /executable file not found|no such file or directory|permission denied|unable to find user|not found|No such container/
      engine.record(`exec ${command}`, { code, reason: pattern.exec(stdout + stderr)?.[0] })
    }
  },
  {
    'exec box no-such-program': notFound('executable file not found'),
    'exec box /no/such/program': notFound('no such file or directory'),
    'exec -w /nowhere box true': notFound('no such file or directory'),
  },
)
