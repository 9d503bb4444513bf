/** Tests event and log streams from a client's point of view. */
import { once } from 'node:events'
import { text as wholeText } from 'node:stream/consumers'
import test from 'ava'
import { SwarmError } from '../base/errors.ts'
import { startFixture } from '../api/testing/fixture.ts'
import { parseDetachKeys, withoutDetachKeys } from '../api/containers/detach-keys.ts'
import type { LogRecord } from '../logs/interfaces.ts'
import { frame } from './stream-frames.ts'
import { open, send } from '../api/testing/client.ts'
import { startManagerFixture, createService, withTimeout } from '../api/testing/manager-steps.ts'

test('filtered events are streamed as they are committed, until the client disconnects', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  const disconnect = new AbortController()
  const filters = encodeURIComponent('{"type":["service"]}')
  const stream = await open(fixture.socketPath, {
    path: `/events?filters=${filters}`,
    signal: disconnect.signal,
  })
  t.is(stream.headers['content-type'], 'application/json')
  await fixture.swarm.addNode({ role: 'worker', host: '127.0.0.2' })
  await createService(fixture, { Name: 'watched' })
  const [chunk] = (await once(stream.setEncoding('utf8'), 'data')) as [string]
  const [line = ''] = chunk.split('\n')
  const event = JSON.parse(line) as { Type: string; Action: string; Actor: { Attributes: object } }
  t.is(event.Type, 'service')
  t.is(event.Action, 'create')
  t.deepEqual(event.Actor.Attributes, { name: 'watched' })
  stream.on('error', () => {})
  disconnect.abort()
})

test('events end at `until`', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  const response = await send(fixture.socketPath, { path: '/events?until=1' })
  t.is(response.status, 200)
  t.is(response.text, '')
})

test('past events are replayed from `since`, including network events', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  const body = { Name: 'back', Driver: 'overlay' }
  await send(fixture.socketPath, { method: 'POST', path: '/networks/create', body })
  const until = Date.now() / 1000
  const filters = encodeURIComponent('{"network":["back"]}')
  const path = `/events?since=0&until=${until}&filters=${filters}`
  const { text } = await send(fixture.socketPath, { path })
  t.is((JSON.parse(text) as { Action: string }).Action, 'create')
})

test('a container is found by its ID or its name, but not by its service’s name', async (t) => {
  const fixture = await startManagerFixture()
  t.teardown(() => fixture.close())
  await createService(fixture, { Name: 'web' })
  const inspect = (name: string): ReturnType<typeof send> =>
    send(fixture.socketPath, { path: `/containers/${name}/json` })
  const [listed] = (await send(fixture.socketPath, { path: '/containers/json' })).json() as {
    readonly Id: string
    readonly Names: readonly string[]
  }[]
  for (const name of [listed?.Id.slice(0, 12) ?? '', listed?.Names[0]?.slice(1) ?? '']) {
    const found = (await inspect(name)).json() as { readonly Id: string; readonly State: object }
    t.is(found.Id, listed?.Id ?? '')
    t.like(found.State, { Status: 'running', Running: true })
  }
  t.is((await inspect('web')).status, 404)
})

test('logs are framed as Docker does, with details after the timestamp', async (t) => {
  const record: LogRecord = {
    taskId: 't1',
    nodeId: 'n1',
    serviceId: 's1',
    stream: 'stderr',
    timestamp: '2026-01-01T00:00:00Z',
    line: 'hello\n',
  }
  const logs = {
    async *read() {
      yield await Promise.resolve([record, { ...record, stream: 'stdout', line: 'é\n' } as const])
    },
  }
  const fixture = await startFixture({ logs })
  t.teardown(() => fixture.close())
  await send(fixture.socketPath, { method: 'POST', path: '/swarm/init', body: {} })
  await createService(fixture, { Name: 's' })
  const path = '/services/s/logs?stdout=1&stderr=1&timestamps=1&details=1'
  const stream = await open(fixture.socketPath, { path })
  t.is(stream.headers['content-type'], 'application/vnd.docker.multiplexed-stream')
  const chunks: Uint8Array[] = []
  for await (const chunk of stream as AsyncIterable<Uint8Array>) chunks.push(chunk)
  const prefix =
    '2026-01-01T00:00:00Z com.docker.swarm.node.id=n1,com.docker.swarm.service.id=s1,' +
    'com.docker.swarm.task.id=t1'
  const frames = [
    frame(2, Buffer.from(`${prefix} hello\n`)),
    frame(1, Buffer.from(`${prefix} é\n`)),
  ]
  t.deepEqual(Buffer.concat(chunks), Buffer.concat(frames))
  const neither = await send(fixture.socketPath, { path: '/services/s/logs' })
  t.is(neither.status, 400)
})

test('a log request fails with the status of the error that the reader throws', async (t) => {
  const read = (): never => {
    throw new SwarmError('NOT_SWARM_MEMBER', 'logs: this node is not part of a swarm')
  }
  const fixture = await startFixture({ logs: { read } })
  t.teardown(() => fixture.close())
  await send(fixture.socketPath, { method: 'POST', path: '/swarm/init', body: {} })
  await createService(fixture, { Name: 's' })
  t.is((await send(fixture.socketPath, { path: '/services/s/logs?stdout=1' })).status, 503)
})

test('a client that disconnects aborts its request', async (t) => {
  const aborted = Promise.withResolvers<void>()
  const fixture = await startFixture({
    logs: {
      async *read(_target, { signal }) {
        const disconnected = once(signal, 'abort')
        yield [EMPTY_RECORD]
        await disconnected
        aborted.resolve()
      },
    },
  })
  t.teardown(() => fixture.close())
  await send(fixture.socketPath, { method: 'POST', path: '/swarm/init', body: {} })
  await createService(fixture, { Name: 's' })
  const disconnect = new AbortController()
  const path = '/services/s/logs?stdout=1&follow=1'
  const stream = await open(fixture.socketPath, { path, signal: disconnect.signal })
  await once(stream, 'data')
  stream.on('error', () => {})
  disconnect.abort()
  await withTimeout(aborted.promise)
  t.pass()
})

const EMPTY_RECORD: LogRecord = {
  taskId: '',
  nodeId: '',
  serviceId: '',
  stream: 'stdout',
  timestamp: '',
  line: 'x\n',
}

test('detach keys are detected across chunk boundaries, and other input passes through', async (t) => {
  let count = 0
  const filter = withoutDetachKeys(parseDetachKeys(''), () => (count += 1))
  const passed = wholeText(filter)
  for (const keys of ['a\u0010b\u0010', '\u0011c']) filter.write(keys)
  filter.end()
  t.is(await passed, 'a\u0010b')
  t.is(count, 1)
  t.deepEqual([...parseDetachKeys('ctrl-a,x')], [1, 120])
  t.throws(() => parseDetachKeys('ctrl-alt'), { code: 'INVALID_ARGUMENT' })
})
