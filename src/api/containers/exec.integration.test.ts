/* Tests the exec routes through a real server. Host processes stand in for exec processes. */
import { once } from 'node:events'
import { connect } from 'node:net'
import { Readable, type Duplex } from 'node:stream'
import { text } from 'node:stream/consumers'
import test from 'ava'
import { SwarmError } from '../../base/errors.ts'
import { until } from '../../base/testing/until.ts'
import { ApiClient } from '../../client/connection.ts'
import { readFrames } from '../../formats/log-stream.ts'
import { runSkein } from '../../cli/testing/skein.ts'
import { AllContainers } from '../../containers/all-containers.ts'
import { HostOperations } from '../../containers/testing/host-operations.ts'
import type { ExecProcess } from '../../runtime/operations/process-session.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { taskDraft } from '../../store/testing/fixtures.ts'
import type { ContainerOperations, NodeContainer } from '../../containers/interfaces.ts'
import { startFixture } from '../testing/fixture.ts'

interface ExecJson {
  readonly Running: boolean
  readonly ExitCode: number | null
  readonly Pid: number
}

function container(name: string, state: Task['status']['state']): NodeContainer {
  const draft = taskDraft(name)
  return { id: name, name, task: { ...draft, status: { ...draft.status, state } } as Task }
}

/** Starts a daemon with the containers `up` and `down`. */
async function startDaemon(overrides: Partial<ContainerOperations> = {}) {
  const host = new HostOperations(overrides)
  const containers = new AllContainers([
    () => [container('up', 'running'), container('down', 'complete')],
  ])
  const fixture = await startFixture({ operations: host.operations, containers })
  const client = new ApiClient(`unix://${fixture.socketPath}`, 'test')
  const create = async (body: object, name = 'up'): Promise<string> =>
    ((await client.call('POST', `/containers/${name}/exec`, { body })) as { Id: string }).Id
  return {
    host,
    fixture,
    client,
    create,
    shell: (script: string, extra: object = {}) =>
      create({ Cmd: ['sh', '-c', script], AttachStdout: true, AttachStderr: true, ...extra }),
    start: (id: string, body = {}) => client.openSession(`/exec/${id}/start`, { body }),
    inspect: async (id: string) => (await client.get(`/exec/${id}/json`)) as ExecJson,
    async [Symbol.asyncDispose]() {
      await fixture.close()
      host[Symbol.dispose]()
    },
  }
}

async function readOutputs(session: Duplex): Promise<{ stdout: string; stderr: string }> {
  const outputs = { stdout: '', stderr: '' }
  for await (const { stream, bytes } of readFrames(session)) outputs[stream] += bytes.toString()
  return outputs
}

test('a command gets its input and options, and reports its output and exit code', async (t) => {
  await using daemon = await startDaemon()
  const options = { AttachStdin: true, Env: ['A=b'], WorkingDir: '/tmp', User: '5:6' }
  const id = await daemon.shell('cat; echo oops >&2; exit 7', options)
  t.like(await daemon.inspect(id), { Running: false, ExitCode: null, ContainerID: 'up' })
  const session = await daemon.start(id)
  t.like(await daemon.inspect(id), { Running: true, ExitCode: null })
  t.deepEqual(await readOutputs(session.end('typed')), { stdout: 'typed', stderr: 'oops\n' })
  t.like(await daemon.inspect(id), { Running: false, ExitCode: 7 })
  t.like(daemon.host.requests, [{ env: ['A=b'], cwd: '/tmp', user: '5:6', streams: 'all' }])
})

test('a session without output stays open until its input has been delivered', async (t) => {
  const started = Promise.withResolvers<ExecProcess>()
  await using daemon: Awaited<ReturnType<typeof startDaemon>> = await startDaemon({
    run(_container, request) {
      started.resolve(daemon.host.run(request))
      return started.promise
    },
  })
  const id = await daemon.create({ Cmd: ['wc', '-c'], AttachStdin: true })
  const socket = connect({ path: daemon.fixture.socketPath, allowHalfOpen: true })
  const headers = 'Host: a\r\nConnection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: 2'
  socket.write(`POST /exec/${id}/start HTTP/1.1\r\n${headers}\r\n\r\n`)
  // Send the body separately, as Python's clients and the relay do.
  await daemon.inspect(id)
  socket.write('{}')
  const child = await started.promise
  const count = text(child.output)
  await text(socket.end(Buffer.alloc(3_000_000)))
  t.true(child.input.writableFinished)
  t.is((await count).trim(), '3000000')
})

test('a session without output and with open input ends when its process exits', async (t) => {
  await using daemon = await startDaemon()
  // A terminal has no separate stderr, so attaching to it selects no output.
  for (const options of [{}, { Tty: true, AttachStderr: true }]) {
    const Cmd = ['sh', '-c', 'read -r code; exit $code']
    const id = await daemon.create({ Cmd, AttachStdin: true, ...options })
    const session = await daemon.start(id)
    const output = text(session)
    await until(async () => (await daemon.inspect(id)).Pid !== 0)
    await daemon.inspect(id)
    t.false(session.readableEnded)
    session.write('3\n')
    t.is(await output, '')
    t.like(await daemon.inspect(id), { Running: false, ExitCode: 3 })
  }
})

test('a second start reports that the command has started, and does not run it again', async (t) => {
  await using daemon = await startDaemon()
  const id = await daemon.shell('cat; exit 7', { AttachStdin: true })
  const first = await daemon.start(id)
  t.regex((await readOutputs(await daemon.start(id))).stdout, /is already running/)
  t.is((await readOutputs(first.end('typed'))).stdout, 'typed')
  t.regex((await readOutputs(await daemon.start(id))).stdout, /has already run/)
  const detached = daemon.client.call('POST', `/exec/${id}/start`, { body: { Detach: true } })
  await t.throwsAsync(detached, { message: /has already run/ })
  t.like(await daemon.inspect(id), { Running: false, ExitCode: 7 })
  t.is(daemon.host.requests.length, 1)
})

test('a detached command runs without a session', async (t) => {
  await using daemon = await startDaemon()
  const id = await daemon.shell('exit 3')
  await daemon.client.call('POST', `/exec/${id}/start`, { body: { Detach: true } })
  await until(async () => (await daemon.inspect(id)).ExitCode === 3)
  t.like(daemon.host.requests, [{ streams: 'none' }])
})

test('a detached command is not blocked by its unread terminal', async (t) => {
  await using daemon = await startDaemon()
  const id = await daemon.shell('head -c 1000000 /dev/zero; exit 3', { Tty: true })
  await daemon.client.call('POST', `/exec/${id}/start`, { body: { Detach: true } })
  await until(async () => !(await daemon.inspect(id)).Running)
  t.is((await daemon.inspect(id)).ExitCode, 3)
})

test('invalid requests are rejected before anything runs', async (t) => {
  let isFrozen = false
  await using daemon = await startDaemon({ isFrozen: () => Promise.resolve(isFrozen) })
  const { create, client } = daemon
  const Cmd = ['true']
  await t.throwsAsync(create({ Cmd: [] }), { message: 'No exec command specified' })
  await t.throwsAsync(create({ Cmd, WorkingDir: 'tmp' }), { message: /absolute path/ })
  await t.throwsAsync(create({ Cmd, DetachKeys: 'ctrl-é' }), { message: /Unknown character/ })
  await t.throwsAsync(create({ Cmd }, 'down'), { message: /is not running/ })
  await t.throwsAsync(create({ Cmd }, 'absent'), { message: /No such container/ })
  await t.throwsAsync(daemon.start('absent'), { message: /No such exec instance/ })
  const resize = client.call('POST', `/exec/${await create({ Cmd })}/resize`, { query: { h: 'x' } })
  await t.throwsAsync(resize, { message: /must be numbers/ })
  isFrozen = true
  await t.throwsAsync(create({ Cmd }), { message: /is paused/ })
  t.deepEqual(daemon.host.requests, [])
})

test('a command that cannot be started has exit code 126', async (t) => {
  await using daemon = await startDaemon()
  const id = await daemon.create({ Cmd: ['/no/such/program'], AttachStderr: true })
  t.regex((await readOutputs(await daemon.start(id))).stderr, /could not be started/)
  t.like(await daemon.inspect(id), { Running: false, ExitCode: 126 })
})

test('a failure to obtain the exit code fails the command, not the daemon', async (t) => {
  await using daemon: Awaited<ReturnType<typeof startDaemon>> = await startDaemon({
    async run(_container, request) {
      const exec = await daemon.host.run(request)
      const exitCode = exec.exitCode.then(() => {
        throw new SwarmError('INTERNAL', 'the clean-up failed')
      })
      return { ...exec, exitCode }
    },
  })
  const attached = await daemon.shell('true')
  await t.throwsAsync(readOutputs(await daemon.start(attached)), { message: /the clean-up failed/ })
  t.like(await daemon.inspect(attached), { Running: false, ExitCode: 255 })
  const detached = await daemon.shell('true')
  await daemon.client.call('POST', `/exec/${detached}/start`, { body: { Detach: true } })
  await until(async () => (await daemon.inspect(detached)).ExitCode === 255)
})

test('sessions end with an error when the daemon stops', async (t) => {
  await using daemon = await startDaemon()
  const piped = await daemon.start(await daemon.shell('exec sleep 300'))
  const terminal = await daemon.start(await daemon.shell('exec sleep 300', { Tty: true }), {
    Tty: true,
  })
  await Promise.all([
    t.throwsAsync(readOutputs(piped), { message: /the daemon is stopping/ }),
    text(terminal).then((output) => t.regex(output, /the daemon is stopping/)),
    daemon.fixture.close(),
  ])
})

test('skein exec fails when its session ends while the command still runs', async (t) => {
  await using daemon: Awaited<ReturnType<typeof startDaemon>> = await startDaemon({
    async run(_container, request) {
      const exec = await daemon.host.run(request)
      // The session ends without an error frame, as it does when a 0.2.0 daemon stops.
      const abortedStream = (): Readable =>
        new Readable({
          read() {
            this.destroy()
          },
        })
      return { ...exec, output: abortedStream(), errors: abortedStream() }
    },
  })
  const host = `unix://${daemon.fixture.socketPath}`
  const outcome = await runSkein({ args: ['--host', host, 'exec', 'up', 'sleep', '300'] })
  t.is(outcome.exitCode, 1)
  t.regex(outcome.err, /the connection was lost before the command finished/)
})

test('a command gets a hang-up if its client disconnects while it is starting', async (t) => {
  const starting = Promise.withResolvers<void>()
  const disconnected = Promise.withResolvers<void>()
  await using daemon: Awaited<ReturnType<typeof startDaemon>> = await startDaemon({
    async run(_container, request) {
      starting.resolve()
      await disconnected.promise
      return daemon.host.run(request)
    },
  })
  const id = await daemon.shell('exec sleep 300')
  const socket = connect(daemon.fixture.socketPath)
  socket.write(`POST /exec/${id}/start HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n{}`)
  await starting.promise
  await once(socket.end().resume(), 'close')
  await daemon.inspect(id)
  disconnected.resolve()
  await until(() => daemon.host.hangUps === 1)
  t.is(daemon.host.requests.length, 1)
})

test('a background process does not keep the session open', async (t) => {
  await using daemon = await startDaemon()
  const id = await daemon.shell('sleep 300 & echo $!')
  const { stdout } = await readOutputs(await daemon.start(id))
  t.regex(stdout, /^[1-9]\d+\n$/)
  t.true(process.kill(Number(stdout), 'SIGKILL'))
  t.like(await daemon.inspect(id), { Running: false, ExitCode: 0 })
})

test('an attached exec gets its response headers before its process starts', async (t) => {
  const headersReceived = Promise.withResolvers<void>()
  await using daemon: Awaited<ReturnType<typeof startDaemon>> = await startDaemon({
    run: (_container, request) => headersReceived.promise.then(() => daemon.host.run(request)),
  })
  const session = await daemon.start(await daemon.shell('echo quick'))
  headersReceived.resolve()
  t.deepEqual(await readOutputs(session), { stdout: 'quick\n', stderr: '' })
})
