import { once } from 'node:events'
import { connect, createServer, type AddressInfo, type Socket } from 'node:net'
import { duplexPair } from 'node:stream'
import { text } from 'node:stream/consumers'
import test, { type ExecutionContext } from 'ava'
import { SwarmError } from '../../base/errors.ts'
import { parsePortPair } from './cli/port-pairs.ts'
import { relayFrames } from './framed-relay.ts'
import { connectAnywhere } from './routes.ts'

async function socketPair(t: ExecutionContext): Promise<[Socket, Socket]> {
  const server = createServer({ allowHalfOpen: true }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  const near = connect({ host: '127.0.0.1', port, allowHalfOpen: true })
  const [far] = (await once(server, 'connection')) as [Socket]
  server.close()
  t.teardown(() => [near, far].forEach((socket) => socket.destroy()))
  return [near, far]
}

/** Connects a client to a server through both ends of the relay. */
async function setUp(t: ExecutionContext) {
  const [[client, accepted], [dialled, server]] = [await socketPair(t), await socketPair(t)]
  const [near, far] = duplexPair()
  const relays = Promise.allSettled([relayFrames(accepted, near), relayFrames(dialled, far)])
  return { client, server, accepted, near, far, relays }
}

test('either side can close its direction and keep receiving', async (t) => {
  for (const isClientFirst of [true, false]) {
    const { client, server, relays } = await setUp(t)
    const [first, second] = isClientFirst ? [client, server] : [server, client]
    first.end('request')
    t.is(await text(second.iterator({ destroyOnReturn: false })), 'request')
    second.end('answer')
    t.is(await text(first), 'answer')
    t.like(await relays, [{ status: 'fulfilled' }, { status: 'fulfilled' }])
  }
})

test('a session that ends early resets both connections', async (t) => {
  const { client, server, near, far, relays } = await setUp(t)
  const errors = Promise.all([once(client.resume(), 'error'), once(server.resume(), 'error')])
  near.end()
  far.end()
  t.like(await errors, [[{ code: 'ECONNRESET' }], [{ code: 'ECONNRESET' }]])
  t.like(await relays, [{ status: 'rejected' }, { status: 'rejected' }])
})

test('the relay reads no further ahead of a slow server than the kernel buffers', async (t) => {
  const { client, server, accepted } = await setUp(t)
  const size = 64 * 2 ** 20
  client.end(Buffer.alloc(size))
  let [received, leadMax] = [0, 0]
  for await (const chunk of server as AsyncIterable<Buffer>) {
    received += chunk.length
    leadMax = Math.max(leadMax, accepted.bytesRead - received)
    for (let turn = 0; turn < 8; turn++) await new Promise(setImmediate)
  }
  t.is(received, size)
  t.true(leadMax < size / 2, `${leadMax} bytes were buffered`)
})

test('ports are parsed in the usual spellings, and refused with a reason', (t) => {
  const accepted = { '80': 80, ':80': 0, '0:80': 0, '8:80/TCP': 8, '127.0.0.1:8:80': 8 }
  for (const [given, local] of Object.entries(accepted)) {
    t.deepEqual(parsePortPair(given), { local, remote: 80 })
  }
  const refused = {
    '53/udp': /only TCP/,
    '0.0.0.0:8:80': /only on 127\.0\.0\.1/,
    '0': /range from 1/,
    '70000:80': /range from 1/,
    http: /must be PORT or LOCAL:PORT/,
  }
  for (const [given, message] of Object.entries(refused)) {
    t.throws(() => parsePortPair(given), { message })
  }
})

test('an unreachable task is reported with its name and the host name of its node', async (t) => {
  const store = { get: () => ({ description: { hostname: 'goose' } }) }
  const forward = () => Promise.reject(new SwarmError('UNAVAILABLE', 'node n2 is unreachable'))
  const components = { context: () => ({ nodeId: 'n1', store }), remoteContainers: { forward } }
  const task = { id: 't', nodeId: 'n2', serviceName: 'db', slot: 1 }
  await t.throwsAsync(connectAnywhere(components as never, {} as never, task as never, 80), {
    code: 'UNAVAILABLE',
    message: 'cannot reach task db.1 on node goose; to check the node, run: skein status',
  })
})
