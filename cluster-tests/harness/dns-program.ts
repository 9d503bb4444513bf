/**
 * A DNS client and server for running inside a network namespace (see `dns-probe.ts`).
 *
 *   query SERVER QUERY…   prints the answers as JSON; a query is `NAME [TYPE [tcp]]`
 *   serve ADDRESS NAME…   resolves these names to 192.0.2.1 until its input closes
 *   watch SERVER NAME     queries from one socket until its input closes, and prints a `.` for each
 *                         answer and an `x` for each query without one
 */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { isIPv6 } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { decode, encode, type RecordType } from 'dns-packet'
import { data, rcode, sendQuery, sendStreamQuery } from '../../src/network/dns/testing/fixture.ts'

const NXDOMAIN = 3
const TIMEOUT_MS = 5_000
const INTERVAL_MS = 20
const [command, host = '', ...words] = process.argv.slice(2)

async function query(text: string): Promise<readonly [string, unknown]> {
  const [name = '', type = 'A', protocol] = text.split(' ')
  const send = protocol === 'tcp' ? sendStreamQuery : sendQuery
  const answer = await send({ host, port: 53 }, undefined, { name, type: type as RecordType })
  return [text, rcode(answer) === 'NOERROR' ? data(answer) : rcode(answer)]
}

function serve(): void {
  const socket = createSocket(isIPv6(host) ? 'udp6' : 'udp4')
  socket.on('message', (bytes, from) => {
    const { id = 0, questions = [] } = decode(bytes)
    const known = questions.filter(({ name }) => words.includes(name))
    const answers = known.map(({ name }) => ({ type: 'A' as const, name, data: '192.0.2.1' }))
    const flags = known.length === 0 ? NXDOMAIN : 0
    socket.send(
      encode({ type: 'response', id, flags, questions, answers }),
      from.port,
      from.address,
    )
  })
  socket.bind(53, host, () => process.stdout.write('ready\n'))
  process.stdin.resume().once('close', () => socket.close())
}

async function watch(): Promise<void> {
  const socket = createSocket('udp4')
  const questions = words.map((name) => ({ name, type: 'A' as const }))
  process.stdin.resume()
  while (process.stdin.readable) {
    socket.send(encode({ type: 'query', questions }), 53, host)
    const isAnswered = await once(socket, 'message', {
      signal: AbortSignal.timeout(TIMEOUT_MS),
    }).then(
      ([bytes]) => data(decode(bytes as Buffer)).length > 0,
      () => false,
    )
    process.stdout.write(isAnswered ? '.' : 'x')
    await sleep(INTERVAL_MS)
  }
  socket.close()
}

if (command === 'serve') serve()
else if (command === 'watch') await watch()
else process.stdout.write(JSON.stringify(Object.fromEntries(await Promise.all(words.map(query)))))
