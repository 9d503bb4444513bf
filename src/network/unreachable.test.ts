/** Tests datagrams that cannot be sent, as happens on a host without a route. */
import { createSocket } from 'node:dgram'
import test from 'ava'
import { systemClock } from '../base/clock.ts'
import { sendDatagram } from '../base/datagram.ts'
import { seededRandom } from '../base/random.ts'
import { Upstream } from './dns/upstream.ts'
import { SocketLink } from './userspace/datagram-link.ts'

/** The loopback broadcast address. A socket can connect to it only with SO_BROADCAST. */
const REFUSED = '127.255.255.255'

test('an unreachable name server fails the query without crashing the process', async (t) => {
  const servers = () => Promise.resolve([REFUSED])
  const upstream = new Upstream({ clock: systemClock, random: seededRandom(1), servers })
  const question = { type: 'A', name: 'example.org' } as const
  await t.throwsAsync(upstream.query(question, new AbortController().signal), {
    code: 'UNAVAILABLE',
    message: /EACCES/,
  })
})

test('an unreachable replica ends the flow without crashing the process', async (t) => {
  const ended = Promise.withResolvers<void>()
  const events = { onDatagram: () => t.fail(), onEnd: () => ended.resolve() }
  new SocketLink({ address: REFUSED, port: 9 }, 1, events).send(Uint8Array.of(1))
  await t.notThrowsAsync(ended.promise)
})

test('a reply to source port 0 fails without crashing the process', async (t) => {
  await using socket = createSocket('udp4')
  const sent = Promise.withResolvers<Error | null>()
  sendDatagram(socket, Uint8Array.of(1), { address: '127.0.0.1', port: 0 }, sent.resolve)
  t.regex((await sent.promise)?.message ?? '', /its source port is 0/)
})
