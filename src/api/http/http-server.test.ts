import { once } from 'node:events'
import { connect } from 'node:net'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { pipeline } from 'node:stream/promises'
import test from 'ava'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { HttpServer } from './http-server.ts'

test('bytes that a client sends before the upgrade is confirmed are not lost', async (t) => {
  await using server = new HttpServer(
    { clock: systemClock, log: silentLogger },
    {
      headers: () => ({}),
      handle: async (message) => {
        t.is(await text(message), 'body')
        return {
          type: 'session',
          contentType: 'x',
          isFramed: false,
          proxy: (connection) => pipeline(connection, connection),
        }
      },
    },
  )
  server.listener.listen(0, '127.0.0.1')
  await once(server.listener, 'listening')
  const { port } = server.listener.address() as AddressInfo
  const client = connect({ port, host: '127.0.0.1', allowHalfOpen: true })
  const head = 'POST / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n'
  client.end(`${head}Content-Length: 4\r\n\r\nbodytyped early`)
  t.regex(await text(client), /^HTTP\/1.1 101 [^]*\r\n\r\ntyped early$/)
})
