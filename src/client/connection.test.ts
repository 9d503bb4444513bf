import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { ApiClient } from './connection.ts'

test('a broken stream names the host that it used, even after a failover', async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'skein-connection-'))
  const path = join(directory, 'a.sock')
  const server = createServer((_request, response) => response.write('line')).listen(path)
  t.teardown(() => rm(directory, { recursive: true }))
  t.teardown(() => server.close())
  await once(server, 'listening')
  const failover = {
    host: 'ssh://a',
    socketPath: () => Promise.resolve(path),
    reportFailure: () => t.fail(),
  }
  const chunks = new ApiClient('ssh://a', 'logs', failover).download('/logs')
  await chunks.next()
  failover.host = 'ssh://b'
  server.closeAllConnections()
  await t.throwsAsync(chunks.next(), { message: /^lost the connection to ssh:\/\/a / })
})

/** Returns a client for a local server that sends `response` to every request, and hangs up. */
async function clientFor(t: ExecutionContext, response: string | undefined): Promise<ApiClient> {
  const directory = await mkdtemp(join(tmpdir(), 'skein-connection-'))
  const path = join(directory, 'a.sock')
  const server = createServer(({ socket }) => response !== undefined && socket.end(response))
  t.teardown(() => rm(directory, { recursive: true }))
  t.teardown(() => server.close())
  await once(server.listen(path), 'listening')
  return new ApiClient(`unix://${path}`, 'service ls')
}

const WITH_LENGTH = 'HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n["café"]'
const IN_CHUNKS =
  'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nb;x=y\r\n[\r\n\r\n"café\r\n2\r\n"]\r\n0\r\n'

test('a local read accepts a body with a length, in chunks, or up to the end', async (t) => {
  for (const response of [WITH_LENGTH, `${IN_CHUNKS}\r\n`, 'HTTP/1.0 200 OK\r\n\r\n["café"]']) {
    t.deepEqual(await (await clientFor(t, response)).get('/services'), ['café'])
  }
})

test('a local read that is cut off anywhere reports a lost connection', async (t) => {
  for (const response of [WITH_LENGTH, IN_CHUNKS]) {
    for (let length = 0; length < response.length; length++) {
      const client = await clientFor(t, response.slice(0, length))
      await t.throwsAsync(client.get('/services'), { message: /^lost the connection to unix:/ })
    }
  }
})

test('a local read reports errors, and responses in another protocol', async (t) => {
  const refusing = await clientFor(t, 'HTTP/1.1 503 Unavailable\r\n\r\n{"message":"no leader"}')
  t.like(await t.throwsAsync(refusing.get('/services')), { status: 503, message: 'no leader' })
  const foreign = await clientFor(t, '220 ready\r\n\r\n')
  await t.throwsAsync(foreign.get('/services'), { message: /the response is not HTTP$/ })
})

test('a local read can be aborted, and never sends an unescaped path', async (t) => {
  const client = await clientFor(t, undefined)
  await t.throwsAsync(client.get('/services', {}, AbortSignal.timeout(1)), { name: 'AbortError' })
  await t.throwsAsync(client.get('/services/a\r\nb'), { code: 'ERR_UNESCAPED_CHARACTERS' })
})
