import { once } from 'node:events'
import { connect, type AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { pipeline } from 'node:stream/promises'
import test from 'ava'
import { systemClock } from '../base/clock.ts'
import { silentLogger } from '../base/log.ts'
import { HttpServer } from './http-server.ts'
import { ITEMS_PER_SLICE, jsonList } from './json-list.ts'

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

test('a list of any length arrives as compact JSON with its content length', async (t) => {
  const format = (number: number): object => ({ Name: `é${number}` })
  const numbers = (length: number): number[] => Array.from({ length }, (_, index) => index)
  await using server = new HttpServer(
    { clock: systemClock, log: silentLogger },
    {
      headers: () => ({}),
      handle: ({ url = '' }) => jsonList(numbers(Number(url.slice(1))), format),
    },
  )
  await once(server.listener.listen(0, '127.0.0.1'), 'listening')
  const { port } = server.listener.address() as AddressInfo
  for (const length of [0, 1, ITEMS_PER_SLICE, 2 * ITEMS_PER_SLICE + 1]) {
    const client = connect({ port, host: '127.0.0.1' })
    client.write(`GET /${length} HTTP/1.0\r\n\r\n`)
    const [head = '', body] = (await text(client)).split('\r\n\r\n')
    const expected = `${JSON.stringify(numbers(length).map(format))}\n`
    t.is(body, expected)
    t.true(head.includes(`Content-Length: ${Buffer.byteLength(expected)}\r\n`))
  }
})
