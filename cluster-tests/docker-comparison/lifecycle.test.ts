/** Compares `kill`, `stop`, `restart`, `wait` and `attach`, and the exit codes of failed starts. */
import { json } from 'node:stream/consumers'
import { until } from '../../scripts/daemon-process.ts'
import { open } from '../../src/api/testing/client.ts'
import { IMAGE } from '../harness/swarm.ts'
import { comparison } from './comparison.ts'
import type { Engine } from './engine.ts'
import {
  checkStatus,
  createScript,
  openSession,
  readSession,
  runScript,
  untilLogged,
} from './sessions.ts'

const compare = comparison('lifecycle', { swarm: true })

const IDLE = 'echo ready; while :; do sleep 600 & wait; done'
const ALWAYS = { HostConfig: { RestartPolicy: { Name: 'always' } } }

const BAD_REQUEST = {
  reason: 'An invalid parameter is the client’s mistake, so the status is 400 instead of 500.',
  skein: { status: 400, state: 'running 0' },
}

async function state(engine: Engine, name: string): Promise<string> {
  const { status, body } = await engine.request('GET', `/containers/${name}/json`)
  if (status === 404) return 'removed'
  const { Status, ExitCode } = (body as { State: { Status: string; ExitCode: number } }).State
  return `${Status} ${ExitCode}`
}

/** Sends a request, and records its status and the container's state directly afterwards. */
async function checkEffect(engine: Engine, name: string, action: string): Promise<void> {
  const { status } = await engine.request('POST', `/containers/${name}/${action}`)
  engine.record(`${action} ${name}`, { status, state: await state(engine, name) })
}

/** Starts a wait, and returns a function that records its result. */
async function startWait(
  engine: Engine,
  name: string,
  condition = '',
): Promise<() => Promise<void>> {
  const path = `/v1.41/containers/${name}/wait?condition=${condition}`
  const body = json(await open(engine.socket, { method: 'POST', path }))
  return async () => void engine.record(`wait ${name} ${condition}`, await body)
}

compare(
  'kill answers when the signal has had its effect',
  async (engine) => {
    await runScript(engine, 'box', `trap "echo got HUP" HUP; ${IDLE}`)
    await checkEffect(engine, 'box', 'kill?signal=HUP')
    await untilLogged(engine, 'box', 'got HUP')
    for (const signal of ['NOPE', '0', '99', 'sigwinch', '28']) {
      await checkEffect(engine, 'box', `kill?signal=${signal}`)
    }
    for (const action of ['kill', 'kill', 'kill?signal=TERM', 'start', 'start', 'kill?signal=9']) {
      await checkEffect(engine, 'box', action)
    }
    for (const action of ['start', 'pause', 'start', 'kill'])
      await checkEffect(engine, 'box', action)
    await engine.checkRequest('DELETE', '/containers/box')
    for (const action of ['kill', 'stop', 'restart', 'wait', 'start']) {
      await engine.checkRequest('POST', `/containers/box/${action}`)
    }
  },
  {
    'kill?signal=99 box': BAD_REQUEST,
    'POST /containers/box/kill': {
      reason: 'The error for a missing container is the same for every request.',
      skein: { status: 404, body: { message: 'No such container: box' } },
    },
  },
)

compare('a signal that asks a container to stop cancels its restart policy', async (engine) => {
  const script = `trap "exit 4" TERM USR1 USR2; ${IDLE}`
  const cases = { KILL: {}, TERM: {}, USR1: { StopSignal: 'USR1' }, USR2: {} }
  for (const [signal, config] of Object.entries(cases)) {
    await runScript(engine, signal, script, { ...ALWAYS, ...config })
    const recordWait = await startWait(engine, signal)
    await engine.request('POST', `/containers/${signal}/kill?signal=${signal}`)
    await recordWait()
    engine.record(
      `stays stopped after ${signal}`,
      (await state(engine, signal)).startsWith('exited'),
    )
  }
  await runScript(engine, 'looping', 'echo ready; exit 3', ALWAYS)
  await until('the restart delay to grow', async () => {
    const { body } = await engine.request('GET', '/containers/looping/json')
    const { RestartCount, State } = body as {
      RestartCount: number
      State: { Restarting: boolean }
    }
    return RestartCount >= 5 && State.Restarting
  })
  await checkStatus(engine, 'POST', '/containers/looping/exec', { Cmd: ['true'] })
  await checkStatus(engine, 'POST', '/containers/looping/attach?stream=1&stdout=1')
  await checkEffect(engine, 'looping', 'kill')
})

compare(
  'stop and restart obey the signal and the timeout',
  async (engine) => {
    await runScript(engine, 'polite', `trap "exit 5" TERM; ${IDLE}`)
    for (const action of ['stop?t=soon', 'stop?t=-1', 'stop', 'restart', 'restart?t=0', 'pause']) {
      await checkEffect(engine, 'polite', action)
    }
    await checkEffect(engine, 'polite', 'restart?t=0')
    await runScript(engine, 'custom', `trap "exit 6" USR1; ${IDLE}`, { StopSignal: 'SIGUSR1' })
    await checkEffect(engine, 'custom', 'stop')
    await runScript(engine, 'chosen', `trap "exit 7" USR2; ${IDLE}`, { StopTimeout: 1 })
    await checkEffect(engine, 'chosen', 'stop?signal=USR2')
    await runScript(engine, 'unlimited', `trap "sleep 1; exit 8" TERM; ${IDLE}`, {
      StopTimeout: -1,
    })
    await checkEffect(engine, 'unlimited', 'stop')
    await checkStatus(engine, 'POST', '/containers/chosen/start?checkpoint=saved')
    await checkStatus(engine, 'POST', '/containers/chosen/start', { Privileged: true })
    for (const [name, path] of Object.entries({ first: 'stop?t=0', second: 'kill' })) {
      await runScript(engine, name, `trap "echo ignored" TERM; ${IDLE}`)
      const slowStop = engine.request('POST', `/containers/${name}/stop?t=600`)
      await untilLogged(engine, name, 'ignored')
      await checkEffect(engine, name, path)
      engine.record(`a stop that is overtaken by ${path}`, (await slowStop).status)
    }
  },
  {
    'stop?t=soon polite': BAD_REQUEST,
    'stop?signal=USR2 chosen': {
      reason: 'The signal parameter was added in Docker 23.',
      skein: { status: 204, state: 'exited 7' },
    },
  },
)

compare(
  'wait ends at the exit that its condition names',
  async (engine) => {
    await createScript(engine, 'job', 'exit 3')
    await engine.checkRequest('POST', '/containers/job/wait')
    await checkStatus(engine, 'POST', '/containers/job/wait?condition=tomorrow')
    const [nextExit, removed] = [
      await startWait(engine, 'job', 'next-exit'),
      await startWait(engine, 'job', 'removed'),
    ]
    await engine.request('POST', '/containers/job/start')
    await nextExit()
    await engine.check('wait', 'job')
    await engine.checkRequest('DELETE', '/containers/job')
    await removed()

    await runScript(engine, 'again', 'echo ready; sleep 0.3; exit 8', ALWAYS)
    await (
      await startWait(engine, 'again')
    )()
    await (
      await startWait(engine, 'again', 'next-exit')
    )()

    await runScript(engine, 'brief', IDLE, { HostConfig: { AutoRemove: true } })
    const [restarted, gone] = [
      await startWait(engine, 'brief'),
      await startWait(engine, 'brief', 'removed'),
    ]
    await checkEffect(engine, 'brief', 'restart?t=0')
    await restarted()
    await engine.request('POST', '/containers/brief/kill')
    await gone()
    engine.record('after the removal', await state(engine, 'brief'))
  },
  {
    'POST /containers/job/wait?condition=tomorrow': {
      reason: 'Docker 23 and later also reject an unknown condition.',
      skein: 400,
    },
  },
)

compare('attach delivers the streams that the client selects', async (engine) => {
  const attach = (name: string, query: string) =>
    openSession(engine, `/containers/${name}/attach?${query}`)
  const check = async (name: string, query: string): Promise<void> => {
    engine.record(`attach ${name} ${query}`, await readSession(await attach(name, query)))
  }
  const script =
    'echo early >&2; sleep 0.1; echo ready; read -r line; echo "got $line"; echo late >&2'
  await runScript(engine, 'box', script, { OpenStdin: true })
  for (const query of ['stdout=1', 'logs=1', 'logs=1&stdout=1', 'logs=1&stdout=1&stderr=1']) {
    await check('box', query)
  }
  await check('box', 'stream=1&stdout=1&detachKeys=ctrl-nope')
  await check('absent', 'stream=1&stdout=1')
  await engine.request('POST', '/containers/box/pause')
  await check('box', 'stream=1&stdout=1')
  await engine.request('POST', '/containers/box/unpause')
  const queries = ['stream=1&stderr=1', 'stream=1&logs=1&stdout=1', 'stream=1&stdin=1&stdout=1']
  const sessions = await Promise.all(queries.map((query) => attach('box', query)))
  await engine.checkRequest('POST', '/containers/box/resize?h=10&w=20')
  sessions.at(-1)?.connection?.write('typed\n')
  engine.record('three clients', await Promise.all(sessions.map(readSession)))
  await engine.request('POST', '/containers/box/wait')
  await check('box', 'logs=1&stdout=1&stderr=1')
  await checkStatus(engine, 'POST', '/containers/box/resize?h=10&w=20')

  await createScript(engine, 'filter', 'tr a-z A-Z', { OpenStdin: true, StdinOnce: true })
  const early = await attach('filter', 'stream=1&stdin=1&stdout=1')
  await engine.request('POST', '/containers/filter/start')
  early.connection?.end('typed')
  engine.record('attached before the start', await readSession(early))
})

compare('a client that attaches only to stdin delivers all of its input', async (engine) => {
  const run = `docker run -i -a stdin --name sink --network none ${IMAGE} wc -c`
  engine.record('run', await engine.shell(`seq 100000 | ${run}`))
  await engine.check('wait', 'sink')
  await engine.check('logs', 'sink')
})

compare(
  'a terminal can be resized, left with the detach keys and attached again',
  async (engine) => {
    const script = 'stty -echo; echo ready; read -r line; stty size; echo "got $line"'
    await runScript(engine, 'shell', script, { Tty: true, OpenStdin: true, StdinOnce: true })
    const path = '/containers/shell/attach?stream=1&stdin=1&stdout=1'
    for (const [query, keys] of [
      ['', ['\x10', '\x11']],
      ['&detachKeys=ctrl-x', ['\x18']],
    ] as const) {
      const session = await openSession(engine, path + query)
      for (const key of keys) session.connection?.write(key)
      engine.record(`detach${query}`, await readSession(session))
    }
    await engine.checkRequest('POST', '/containers/shell/resize?h=31&w=97')
    await checkStatus(engine, 'POST', '/containers/shell/resize?h=tall&w=97')
    const session = await openSession(engine, path)
    session.connection?.write('typed\n')
    engine.record('attached again', await readSession(session))
    const HostConfig = { ConsoleSize: [12, 34] }
    await runScript(engine, 'sized', 'stty size; echo ready', { Tty: true, HostConfig })
    await engine.checkRequest('GET', '/containers/sized/logs?stdout=1')
  },
  {
    'GET /containers/sized/logs?stdout=1': {
      reason: 'ConsoleSize has applied to Linux containers since Docker 23.',
      skein: { status: 200, body: '12 34\r\nready\r\n' },
    },
  },
)

compare(
  'a container that cannot start has the same exit codes',
  async (engine) => {
    const failures = {
      missing: [IMAGE, 'no-such-program'],
      'missing-path': [IMAGE, '/no/such/program'],
      directory: [IMAGE, '/etc'],
      'not-executable': [IMAGE, '/etc/passwd'],
      'below-a-file': [IMAGE, '/etc/passwd/program'],
      'unknown-user': ['--user', 'stranger', IMAGE, 'true'],
      'missing-device': ['--device', '/dev/no-such-device', IMAGE, 'true'],
      'directory-on-file': ['--volume', `${engine.directory}:/etc/passwd`, IMAGE, 'true'],
      'unknown-network': ['--network', 'nowhere', IMAGE, 'true'],
    }
    for (const [name, args] of Object.entries(failures)) {
      const network = args.includes('--network') ? [] : ['--network', 'none']
      const { code } = await engine.docker('run', '--name', name, ...network, ...args)
      engine.record(`run ${name}`, { code, state: await state(engine, name) })
    }
    await checkEffect(engine, 'missing', 'start')
    await checkEffect(engine, 'not-executable', 'start')
    engine.record('start', (await engine.docker('start', 'missing')).code)
    engine.record('start -a', (await engine.docker('start', '-a', 'missing')).code)
    engine.record('run -d', (await engine.docker('run', '-d', IMAGE, '/etc')).code)
    engine.record('run --rm', (await engine.docker('run', '--rm', IMAGE, 'no-such-program')).code)
    engine.record('no image', (await engine.docker('run', '--pull', 'never', 'absent:1')).code)
  },
  {
    'run unknown-network': {
      reason: 'The network is checked first, so no unusable container is left to hold the name.',
      skein: { code: 125, state: 'removed' },
    },
  },
)

compare('a service container can be killed, stopped and waited for', async (engine) => {
  const ContainerSpec = { Image: IMAGE, Command: ['sh', '-c', `trap "exit 5" TERM; ${IDLE}`] }
  const TaskTemplate = { ContainerSpec, RestartPolicy: { Condition: 'none' } }
  const Mode = { Replicated: { Replicas: 2 } }
  await engine.request('POST', '/services/create', { Name: 'web', TaskTemplate, Mode })
  let ids: string[] = []
  await until('both containers to run', async () => {
    ids = ((await engine.request('GET', '/containers/json')).body as { Id: string }[]).map(
      ({ Id }) => Id,
    )
    return ids.length === 2
  })
  for (const [index, action] of ['kill', 'stop'].entries()) {
    const id = ids[index] ?? ''
    const post = (path: string) => engine.request('POST', `/containers/${id}/${path}`)
    await untilLogged(engine, id, 'ready')
    const { status } = await post(action)
    engine.record(action, { status, state: await state(engine, id) })
    engine.record(`${action} again`, (await post(action)).status)
    engine.record(`wait after ${action}`, await post('wait'))
    const logs = await openSession(engine, `/containers/${id}/attach?logs=1&stdout=1`)
    engine.record(`attach after ${action}`, await readSession(logs))
  }
})
