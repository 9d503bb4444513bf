/*
 * Tests container requests between a manager and a worker, using real API servers, real meshes with
 * a link that can be broken, and real processes. An unhandled error or rejection fails the whole
 * file.
 */
import { once } from 'node:events'
import { request as httpRequest, type IncomingMessage } from 'node:http'
import { PassThrough, Readable, type Duplex } from 'node:stream'
import { buffer, text } from 'node:stream/consumers'
import test from 'ava'
import type { ContainerOperations, NodeContainer } from './interfaces.ts'
import { ContainerApiServer } from '../api/server.ts'
import { FRAME_STREAMS, frame } from '../http/stream-frames.ts'
import { open, send } from '../api/testing/client.ts'
import { startFixture } from '../api/testing/fixture.ts'
import { at } from '../base/assert.ts'
import { skein } from '../cli/testing/skein.ts'
import type { ExecProcess } from '../runtime/operations/process-session.ts'
import { until } from '../base/testing/until.ts'
import { ApiClient } from '../client/connection.ts'
import { readFrames } from '../formats/log-stream.ts'
import type { Mesh } from '../mesh/interfaces.ts'
import { FaultyLinks } from '../mesh/testing/faulty-links.ts'
import { waitUntilConnected, rejectionOf } from '../mesh/testing/swarm.ts'
import { HostOperations } from './testing/host-operations.ts'
import { AllContainers, taskContainers } from './all-containers.ts'
import { CONTAINERS_METHOD, ContainerRelay, RelayListener } from './container-relay.ts'
import type { ContainerServer } from './container-relay.ts'
import { CONTAINER_NAME_LABEL } from '../store/specs/spec.ts'
import { unchecked } from '../base/testing/mesh-methods.ts'

const FILE = { name: 'f', sizeBytes: 0, mode: 0o100644, modifiedMs: 0, linkTarget: '' }
const BLOCK = Buffer.alloc(64 * 1024, 'x')
const HEAD =
  'HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n' +
  'Content-Type: application/vnd.docker.multiplexed-stream\r\n\r\n'
const WITHOUT_OUTPUT = { AttachStdout: false, AttachStderr: false }

type RelayFixture = Awaited<ReturnType<typeof startRelayFixture>>

/** Starts a manager, and a worker that runs the two tasks of the service `web`. */
async function startRelayFixture(overrides: Partial<ContainerOperations> = {}) {
  const cleanup = new AsyncDisposableStack()
  const net = cleanup.use(await FaultyLinks.create(2))
  const host = cleanup.use(new HostOperations(overrides))
  const state = { isManager: true, opened: 0, open: 0, served: 0 }
  const headers: unknown[] = []
  const openStream: Mesh['openStream'] = async (...parameters) => {
    const stream = await net.mesh(0).openStream(...parameters)
    state.opened += 1
    state.open += 1
    void stream.closed().then(() => (state.open -= 1))
    return stream
  }
  const relay: ContainerRelay = new ContainerRelay({
    context: () => manager.components.context(),
    mesh: () => ({ openStream }),
    isManager: () => state.isManager,
  })
  const standalone: NodeContainer[] = []
  const containers = new AllContainers([() => standalone])
  const manager = await startFixture({
    remoteContainers: relay,
    operations: host.operations,
    containers,
  })
  cleanup.defer(() => manager.close())
  const { swarm, socketPath } = manager
  const client = new ApiClient(`unix://${socketPath}`, 'test')
  await client.call('POST', '/swarm/init', { body: { ListenAddr: '127.0.0.1:2377' } })
  await swarm.addNode({ id: net.id(0), role: 'manager', host: '127.0.0.1' })
  await swarm.addNode({ id: net.id(1), role: 'worker', host: '127.0.0.2' })
  manager.images.add('web:1')
  const TaskTemplate = { ContainerSpec: { Image: 'web:1' } }
  const body = { Name: 'web', TaskTemplate, Mode: { Replicated: { Replicas: 2 } } }
  await client.call('POST', '/services/create', { body })
  await until(() => swarm.store.list('tasks').length === 2)
  await swarm.proposer.propose(
    swarm.store.list('tasks').map(({ meta, ...task }) => {
      const status = { ...task.status, container: { id: task.id, pid: 42 } }
      const object = { ...task, nodeId: net.id(1), status }
      return { type: 'update', table: 'tasks', object, version: meta.version }
    }),
  )

  const server = new ContainerApiServer({
    ...manager.components,
    containers: new AllContainers([taskContainers(() => swarm.store.list('tasks'))]),
    swarm: Object.assign(Object.create(swarm) as typeof swarm, {
      status: () => ({ ...swarm.status(), nodeId: net.id(1) }),
    }),
  })
  const worker: { server: ContainerServer } = { server: cleanup.use(server) }
  const listener = new RelayListener(() => worker.server)
  for (const mesh of net.meshes) {
    mesh.setManagerCheck((nodeId) => nodeId === net.id(0))
    mesh.handleStream(CONTAINERS_METHOD, async (header, stream) => {
      state.served += 1
      headers.push(header)
      await listener.serve(header, stream).finally(() => (state.served -= 1))
    })
  }
  net.join()
  await waitUntilConnected(net.meshes)
  return {
    net,
    host,
    state,
    headers,
    relay,
    listener,
    worker,
    client,
    socketPath,
    standalone,
    store: swarm.store,
    proposer: swarm.proposer,
    /** Stops the worker's components in the same order as the daemon does. */
    async stopWorker(): Promise<void> {
      listener[Symbol.dispose]()
      await server[Symbol.asyncDispose]()
      await net.mesh(1).close()
    },
    /** Waits until neither node has an open stream. */
    idle: () => until(() => state.open === 0 && state.served === 0),
    [Symbol.asyncDispose]: () => cleanup.disposeAsync(),
  }
}

async function exec({ client }: RelayFixture, script: string, extra: object = {}): Promise<Duplex> {
  const streams = { AttachStdin: true, AttachStdout: true, AttachStderr: true }
  const body = { Cmd: ['sh', '-c', script], ...streams, ...extra }
  const { Id } = (await client.call('POST', '/containers/web.1/exec', { body })) as { Id: string }
  return client.openSession(`/exec/${Id}/start`, { body: extra })
}

async function readOutput(session: AsyncIterable<Uint8Array>): Promise<string> {
  let output = ''
  for await (const { bytes } of readFrames(session)) output += bytes.toString()
  return output
}

/** Starts an upload whose body the caller writes. */
function upload({ socketPath }: RelayFixture) {
  const path = '/containers/web.1/archive?path=/'
  const request = httpRequest({ socketPath, method: 'PUT', path, agent: false })
  const response = once(request, 'response').then(([message]) => message as IncomingMessage)
  return { request, response }
}

/** Returns operations that record their start and then run until their request is cancelled. */
function endlessOperations() {
  const seen = { begun: 0, ended: 0 }
  const operations: Partial<ContainerOperations> = {
    stat: () => Promise.resolve(FILE),
    async *read() {
      seen.begun += 1
      try {
        for (;;) yield await Promise.resolve(BLOCK)
      } finally {
        seen.ended += 1
      }
    },
    async write(_container, _path, { tar }) {
      seen.begun += 1
      await buffer(tar).finally(() => (seen.ended += 1))
    },
    async waitForExit(_container, { signal }) {
      seen.begun += 1
      await once(signal, 'abort')
      seen.ended += 1
      // Return normally, like a log stream that ends without an error when it is cancelled.
      return 0
    },
    processes() {
      seen.begun += 1
      return new Promise(() => {})
    },
  }
  return { seen, operations }
}

test.serial(
  'finished requests leave no stream open, so a later link loss is harmless',
  async (t) => {
    let written = ''
    await using fixture = await startRelayFixture({
      processes: () => Promise.resolve({ titles: ['PID'], rows: [['42']] }),
      stat: () => Promise.resolve(FILE),
      async *read() {
        yield await Promise.resolve(Buffer.from('archive'))
      },
      write: async (_container, _path, { tar }) => void (written = await text(tar)),
    })
    const { client, socketPath } = fixture
    const table = await client.get('/containers/web.1/top')
    t.deepEqual(table, { Titles: ['PID'], Processes: [['42']] })
    const path = '/containers/web.2/archive?path=/f'
    const headers = { Connection: 'keep-alive' }
    t.is((await send(socketPath, { path, headers })).text, 'archive')
    t.is((await send(socketPath, { path, headers, method: 'HEAD' })).status, 200)
    t.is((await send(socketPath, { path, headers, method: 'PUT', body: 'upload' })).status, 200)
    t.is(written, 'upload')
    await t.throwsAsync(client.get('/containers/web.1/changes'), { message: /does not provide/ })
    const session = await exec(fixture, 'cat; echo done >&2')
    session.end(BLOCK)
    t.is((await readOutput(session)).length, BLOCK.length + 'done\n'.length)

    t.is(fixture.state.opened, 7)
    await fixture.idle()
    fixture.net.set([0, 1], 'down')
    await until(() => fixture.net.path(0, 1) === 'none')
    await t.throwsAsync(client.get('/containers/web.1/top'), {
      message: /is currently unreachable/,
    })
    t.regex((await skein(fixture, 'inspect', 'web.1')).err, /is currently unreachable/)
  },
)

const FAULTS: Readonly<Record<string, (fixture: RelayFixture) => void | Promise<void>>> = {
  'the link is reset': ({ net }) => net.set([0, 1], 'down'),
  'the link drops all packets': ({ net }) => net.set([0, 1], 'blackhole'),
  'the worker stops': (fixture) => fixture.stopWorker(),
}

for (const [name, inject] of Object.entries(FAULTS)) {
  test.serial(`every request in progress fails and is released when ${name}`, async (t) => {
    const { seen, operations } = endlessOperations()
    await using fixture = await startRelayFixture(operations)
    const { client, socketPath } = fixture
    const quiet = await exec(fixture, 'exec sleep 300')
    const withoutInput = (await exec(fixture, 'exec sleep 300')).end()
    const withoutOutput = await exec(fixture, 'exec sleep 300', WITHOUT_OUTPUT)
    const busy = await exec(fixture, 'exec yes')
    const terminal = await exec(fixture, 'exec sleep 300', { Tty: true })
    const attached = await client.openSession('/containers/web.1/attach', {
      query: { stream: '1', stdout: '1' },
    })
    const download = await open(socketPath, { path: '/containers/web.1/archive?path=/f' })
    const wait = await open(socketPath, { method: 'POST', path: '/containers/web.1/wait' })
    const top = rejectionOf(client.get('/containers/web.1/top'))
    const { request, response } = upload(fixture)
    request.write(BLOCK)
    await until(() => seen.begun === 4)
    const abortedBodies = [download, wait].map((message) => rejectionOf(buffer(message)))

    await inject(fixture)
    const lost = new RegExp(`lost the connection to node ${fixture.net.id(1)}`)
    for (const session of [quiet, withoutInput, withoutOutput, busy, attached]) {
      await t.throwsAsync(readOutput(session), { message: lost })
    }
    t.regex(await text(terminal), lost)
    t.regex((await top).message, lost)
    for (const aborted of abortedBodies) t.is((await aborted).code, 'ECONNRESET')
    // A client may send its whole body before it reads the response.
    await once(request.end(Buffer.alloc(4 * 1024 * 1024)), 'finish')
    t.is((await response).statusCode, 503)
    t.regex(await text(await response), lost)
    await fixture.idle()
    await until(() => seen.ended === 3 && fixture.host.hangUps === 6)
  })
}

test.serial('a client that disconnects cancels its request on the worker', async (t) => {
  const { seen, operations } = endlessOperations()
  await using fixture = await startRelayFixture(operations)
  const session = await exec(fixture, 'exec yes')
  const download = await open(fixture.socketPath, { path: '/containers/web.1/archive?path=/f' })
  const wait = await open(fixture.socketPath, { method: 'POST', path: '/containers/web.1/wait' })
  const { request, response } = upload(fixture)
  request.write(BLOCK)
  await until(() => seen.begun === 3)
  for (const stream of [session, download, wait, request]) stream.destroy()
  await t.throwsAsync(response)
  await fixture.idle()
  await until(() => seen.ended === 3 && fixture.host.hangUps === 1)
})

test.serial('a session without output delivers all of its input', async (t) => {
  const received = Promise.withResolvers<Buffer>()
  await using fixture: RelayFixture = await startRelayFixture({
    async run(_container, request) {
      const child = await fixture.host.run(request)
      received.resolve(buffer(child.output))
      return child
    },
  })
  const session = await exec(fixture, 'wc -c', WITHOUT_OUTPUT)
  t.is(await readOutput(session.end(Buffer.alloc(3_000_000))), '')
  t.is(String(await received.promise).trim(), '3000000')
  await fixture.idle()
})

test.serial('input still arrives after an older node has ended the output', async (t) => {
  await using fixture = await startRelayFixture()
  const received = Promise.withResolvers<Buffer>()
  fixture.worker.server = { accept: (connection) => received.resolve(buffer(connection.end(HEAD))) }
  const session = await fixture.client.openSession('/containers/web.1/attach')
  session.allowHalfOpen = true
  await once(session.resume(), 'end')
  const input = Buffer.alloc(3_000_000, 'x')
  session.end(input)
  t.true((await received.promise).subarray(-input.length).equals(input))
  await fixture.idle()
})

test.serial(
  'a truncated frame is dropped, so that the error frame can still be parsed',
  async (t) => {
    await using fixture = await startRelayFixture()
    const completeFrame = frame(FRAME_STREAMS.stdout, Buffer.from('whole'))
    const partialFrame = frame(FRAME_STREAMS.stdout, BLOCK).subarray(0, 100)
    fixture.worker.server = {
      accept: (connection) =>
        connection.write(Buffer.concat([Buffer.from(HEAD), completeFrame, partialFrame])),
    }
    const frames = readFrames(await fixture.client.openSession('/containers/web.1/attach'))
    t.like(await frames.next(), { value: { bytes: Buffer.from('whole') } })
    fixture.net.set([0, 1], 'down')
    await t.throwsAsync(frames.next(), { message: /lost the connection/ })
  },
)

test.serial(
  'the worker accepts requests only from a manager, and only while its API is up',
  async (t) => {
    await using fixture = await startRelayFixture()
    const { net, client } = fixture
    const errorCode = async (from: number, header: unknown): Promise<string | undefined> => {
      const stream = await net
        .mesh(from)
        .openStream(net.id(1 - from), unchecked(CONTAINERS_METHOD.name), header)
      return (await rejectionOf(buffer(stream.source))).code
    }
    const caller = { user: 'ann', access: 'change' }
    t.is(await errorCode(1, caller), 'PERMISSION_DENIED')
    t.is(await errorCode(0, { user: 'ann', access: 'all' }), 'INVALID_ARGUMENT')
    fixture.listener[Symbol.dispose]()
    t.is(await errorCode(0, caller), 'UNAVAILABLE')
    await t.throwsAsync(client.get('/containers/web.1/top'), { message: /starting or stopping/ })
    fixture.state.isManager = false
    await t.throwsAsync(client.get('/containers/web.1/top'), { message: /this node is a worker/ })
    await fixture.idle()
  },
)

test.serial('inspecting a service with several containers as a container gives 404', async (t) => {
  await using fixture = await startRelayFixture()
  const inspected = await send(fixture.socketPath, { path: '/containers/web/json' })
  t.is(inspected.status, 404)
  t.regex(inspected.text, /use one of web\.\d, web\.\d/)
  const killed = await send(fixture.socketPath, { method: 'POST', path: '/containers/web/kill' })
  t.is(killed.status, 400)
})

/** Moves the second task of `web` to a node that is down, and into the given slot. */
async function loseSecondTask({ store, proposer, net }: RelayFixture, slot: number): Promise<void> {
  const { meta, ...task } = store.list('tasks').find((other) => other.slot === 2)
  const { meta: nodeMeta, ...node } = store.get('nodes', net.id(0))
  const lost = { ...task, slot, nodeId: node.id }
  const down = { ...node, status: { ...node.status, state: 'down' } }
  await proposer.propose([
    { type: 'update', table: 'tasks', object: lost, version: meta.version },
    { type: 'update', table: 'nodes', object: down, version: nodeMeta.version },
  ])
}

test.serial('a service’s name finds its only replica after a failover', async (t) => {
  await using fixture = await startRelayFixture()
  const survivor = fixture.store.list('tasks').find(({ slot }) => slot === 1)
  await loseSecondTask(fixture, 1)
  const { Config } = await fixture.client.call('GET', '/containers/web/json')
  t.is(Config.Labels['com.docker.swarm.task.id'], survivor.id)
})

test.serial('a service’s name stays ambiguous if one of two replicas is lost', async (t) => {
  await using fixture = await startRelayFixture()
  await loseSecondTask(fixture, 2)
  await t.throwsAsync(fixture.client.call('POST', '/containers/web/kill'), {
    message: /service web has several containers/,
  })
})

test.serial('a name finds the failed task of a slot until the next has a container', async (t) => {
  await using fixture = await startRelayFixture()
  const { store, proposer, relay } = fixture
  const { meta, ...task } = store.list('tasks').find(({ slot }) => slot === 1)
  const { container, ...status } = task.status
  const failed = { ...task, status: { ...status, container, state: 'failed' } }
  const next = { ...task, id: 'z'.repeat(task.id.length), status: { ...status, state: 'ready' } }
  await proposer.propose([
    { type: 'update', table: 'tasks', object: failed, version: meta.version },
    { type: 'create', table: 'tasks', object: next },
  ])
  t.is(relay.find('web.1').id, failed.id)
  t.is(relay.find(`web.1.${next.id}`).id, next.id)
})

test.serial('a name finds the running task of a slot, not a newer one that starts', async (t) => {
  await using fixture = await startRelayFixture()
  const { store, proposer, client } = fixture
  const { meta: _, ...running } = store.list('tasks').find(({ slot }) => slot === 1)
  const status = { ...running.status, state: 'starting' }
  const starting = { ...running, id: 'z'.repeat(running.id.length), status }
  await proposer.propose([{ type: 'create', table: 'tasks', object: starting }])
  const { Config } = await client.call('GET', '/containers/web.1/json')
  t.is(Config.Labels['com.docker.swarm.task.id'], running.id)
  t.is(store.get('tasks', starting.id).status.state, 'starting')
})

test.serial('a container name finds its task, unless a local container has it', async (t) => {
  await using fixture = await startRelayFixture()
  const { client, store, standalone } = fixture
  const { id, spec, meta } = at(store.list('services'), 0)
  const Labels = { [CONTAINER_NAME_LABEL]: 'db' }
  const body = { ...spec, Labels, Mode: { Replicated: { Replicas: 1 } } }
  await client.call('POST', `/services/${id}/update`, {
    query: { version: `${meta.version}` },
    body,
  })
  await until(() => store.list('tasks').length === 1)
  const task = at(store.list('tasks'), 0)
  const inspect = () => send(fixture.socketPath, { path: '/containers/db/json' })
  standalone.push({ id: 'db01', name: 'other', task })
  t.regex((await inspect()).text, new RegExp(`"Id":"${task.id}"`), 'it beats an ID prefix')
  await client.call('POST', '/services/create', { body: { ...body, Name: 'rival' } })
  t.regex((await inspect()).text, /several services have the container name db: .*rival.* web/)
  standalone.push({ id: 'a1', name: 'db', task })
  t.regex((await inspect()).text, /"Id":"a1"/)
})

test.serial('a node that lacks a route is reported as too old', async (t) => {
  await using fixture = await startRelayFixture()
  const answers = {
    'page not found': /is too old .*: upgrade it/,
    'No such container': /^No such container$/,
  }
  for (const [answer, message] of Object.entries(answers)) {
    const body = JSON.stringify({ message: answer })
    const response = `HTTP/1.1 404 Not Found\r\nContent-Length: ${body.length}\r\n\r\n${body}`
    fixture.worker.server = { accept: (connection) => void connection.resume().end(response) }
    await t.throwsAsync(fixture.client.get('/containers/web.1/top'), { message })
  }
})

test.serial('read-only access keeps the wire name that older releases use', async (t) => {
  await using fixture = await startRelayFixture()
  const caller = { user: 'ann', access: 'read' } as const
  const accepted: unknown[] = []
  fixture.worker.server = {
    accept(connection, sender) {
      accepted.push(sender)
      connection.end('HTTP/1.1 204 No Content\r\n\r\n')
    },
  }
  await fixture.relay.forward(fixture.net.id(1), {
    method: 'GET',
    path: '/v1.50/containers/web.1/top?',
    headers: {},
    body: Readable.from([]),
    caller,
    signal: new AbortController().signal,
  })
  t.deepEqual(fixture.headers, [{ user: 'ann', access: 'look' }])
  t.deepEqual(accepted, [caller])
})

test.serial('containers are found by task name or ID, and exec sessions by their ID', async (t) => {
  await using fixture = await startRelayFixture()
  const { relay } = fixture
  const nodeId = fixture.net.id(1)
  const second = fixture.store.list('tasks').filter((task) => task.slot === 2)
  const { id } = at(second, 0)
  for (const name of ['web.2', '/web.2', `web.2.${id}`, id, id.slice(0, 12)]) {
    t.deepEqual(relay.find(name), { id, nodeId }, name)
  }
  for (const name of ['', 'web.3', 'web.2.-', 'db']) t.is(relay.find(name), undefined, name)
  t.throws(() => relay.find('web'), { code: 'INVALID_ARGUMENT', message: /web\.1.*web\.2|2.*1/ })
  t.is(relay.nodeOfExec(`${nodeId}0123`), nodeId)
  t.is(relay.nodeOfExec('0'.repeat(64)), undefined)
})

test.serial(
  'the wait endpoint reports an error if output was not delivered to an attached client',
  async (t) => {
    const output = new PassThrough()
    const session = { input: new PassThrough(), output, errors: undefined, hangUp: () => {} }
    await using fixture = await startRelayFixture({
      attach: () => Promise.resolve(session),
      waitForExit: () => Promise.resolve(0),
    })
    const wait = (condition: string): Promise<IncomingMessage> =>
      open(fixture.socketPath, {
        method: 'POST',
        path: `/containers/web.1/wait?condition=${condition}`,
      })
    const attached = await fixture.client.openSession('/containers/web.1/attach?stream=1&stdout=1')
    const pendingWait = await wait('next-exit')
    t.deepEqual(JSON.parse(await text(await wait('not-running'))), { StatusCode: 0, Error: null })
    output.destroy(new Error('broken'))
    const failed = { StatusCode: 0, Error: { Message: 'the output is incomplete: broken' } }
    t.deepEqual(JSON.parse(await text(pendingWait)), failed)
    attached.destroy()
  },
)

test.serial('an exec whose terminal output was interrupted does not report success', async (t) => {
  await using fixture = await startRelayFixture()
  const { client } = fixture
  const body = { Cmd: ['sh', '-c', 'trap "" HUP; yes; exit 0'], Tty: true, AttachStdout: true }
  const { Id } = (await client.call('POST', '/containers/web.1/exec', { body })) as { Id: string }
  const session = await client.openSession(`/exec/${Id}/start`, { body: { Tty: true } })
  await once(session, 'data')
  session.destroy()
  const inspect = async () =>
    (await client.get(`/exec/${Id}/json`)) as { Running: boolean; ExitCode: number | null }
  await until(async () => !(await inspect()).Running)
  t.is((await inspect()).ExitCode, 255)
})

test.serial('an exec whose final output was lost fails even after the link recovers', async (t) => {
  const started = Promise.withResolvers<ExecProcess>()
  await using fixture: RelayFixture = await startRelayFixture({
    run(_container, request) {
      started.resolve(fixture.host.run(request))
      return started.promise
    },
  })
  const { client, net } = fixture
  const body = { Cmd: ['head', '-n1'], Tty: true, AttachStdin: true, AttachStdout: true }
  const { Id } = (await client.call('POST', '/containers/web.1/exec', { body })) as { Id: string }
  const session = await client.openSession(`/exec/${Id}/start`, { body: { Tty: true } })
  const child = await started.promise
  net.set([0, 1], 'blackhole')
  child.input.write('last\n')
  await child.exitCode
  await until(() => child.output.readableEnded)
  net.set([0, 1], 'down')
  t.regex(await text(session), /^\s*skein: lost the connection/)
  net.set([0, 1], 'up')
  await until(() => net.path(0, 1) !== 'none')
  await t.throwsAsync(client.get(`/exec/${Id}/json`), { message: /session was interrupted/ })
})

test.serial('a client of API 1.41 gets an error frame when the link is lost', async (t) => {
  await using fixture = await startRelayFixture()
  const { client, net, socketPath } = fixture
  const body = { Cmd: ['cat'], AttachStdin: true, AttachStdout: true }
  const { Id } = (await client.call('POST', '/containers/web.1/exec', { body })) as { Id: string }
  const headers = { Connection: 'Upgrade', Upgrade: 'tcp', 'Content-Type': 'application/json' }
  const path = `/v1.41/exec/${Id}/start`
  const request = httpRequest({ socketPath, method: 'POST', path, headers, agent: false })
  const [, session] = (await once(request.end('{}'), 'upgrade')) as [unknown, Duplex]
  net.set([0, 1], 'down')
  const output = await buffer(session)
  t.is(output[0], FRAME_STREAMS.error)
  t.regex(output.toString('utf8', 8), /^lost the connection/)
})

test.serial('an exec without a terminal does not report success after a reset', async (t) => {
  await using fixture = await startRelayFixture()
  const { client } = fixture
  const body = { Cmd: ['yes'], AttachStdout: true }
  const { Id } = (await client.call('POST', '/containers/web.1/exec', { body })) as { Id: string }
  const session = await client.openSession(`/exec/${Id}/start`)
  await once(session, 'data')
  // To the worker, this looks like a manager that was killed before it could send an error frame.
  session.destroy()
  await fixture.idle()
  t.like(await client.get(`/exec/${Id}/json`), { Running: true, ExitCode: 255 })
})
