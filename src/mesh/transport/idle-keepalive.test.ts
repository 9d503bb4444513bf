/* Connections on which only the addon speaks: real ones, on loopback. */
import type { Connection, MessageStream } from '@libp2p/interface'
import { noise } from '@libp2p/noise'
import test from 'ava'
import { systemRandom } from '../../base/random.ts'
import { nodeKey } from '../../identity/node-key.ts'
import { startHost, type Host } from './host.ts'
import { quietLineOf, QuietLine, QuietLines, quietNoise } from './idle-keepalive.ts'
import { secured } from '../testing/secured.ts'
import { components } from '../testing/swarm.ts'

const PROTOCOL = '/skein/echo/1'

interface Ends {
  readonly lines: readonly [QuietLine, QuietLine]
  /** Sends a text and gives what comes back. */
  readonly ask: (text: string) => Promise<string>
  readonly hosts: readonly [Host, Host]
}

async function ends(): Promise<Ends> {
  const gate = { isMember: () => true, admitsStrangers: () => false }
  const seeds = [systemRandom.bytes(32), systemRandom.bytes(32)] as const
  const listenAddresses = ['/ip4/127.0.0.1/tcp/0']
  const from = await startHost(components, { privateKeySeed: seeds[0], listenAddresses }, gate)
  const to = await startHost(components, { privateKeySeed: seeds[1], listenAddresses }, gate)
  const answered = Promise.withResolvers<Connection>()
  await to.handle(PROTOCOL, (stream, connection) => {
    stream.addEventListener('message', ({ data }) => stream.send(data))
    answered.resolve(connection)
  })
  const { peerId } = nodeKey(seeds[1])
  const signal = AbortSignal.timeout(10_000)
  const connection = await from.dial(to.addresses()[0] ?? '', peerId, signal)
  const stream = await connection.newStream(PROTOCOL, { signal })
  const [near, far] = [quietLineOf(connection), quietLineOf(await answered.promise)]
  if (near === undefined || far === undefined) throw new Error('connections have lines')
  return { lines: [near, far], ask: (text) => passes(stream, stream, text), hosts: [from, to] }
}

/** Resolves when the quiet ends, with the time for which nothing had come. */
function quiet(line: QuietLine, isSecond: boolean): Promise<number> {
  const pace = { beatMs: 10, silentMs: 60_000 }
  return new Promise((resolve, reject) => {
    if (!line.begin(pace, isSecond, resolve)) reject(new Error('the line cannot be quiet'))
  })
}

test('both ends hear each other without JavaScript, and nothing that is said then is lost', async (t) => {
  const { lines, ask, hosts } = await ends()
  t.teardown(() => Promise.all(hosts.map((host) => host.stop())))
  t.is(await ask('before'), 'before')
  const startMs = components.clock.monotonicMs()
  // They end by themselves when all messages that were made for them have come.
  const silences = await Promise.all(lines.map((line, index) => quiet(line, index === 1)))
  const tookMs = components.clock.monotonicMs() - startMs
  t.true(Math.max(...silences) < tookMs, 'something came')
  t.is(await ask('after all'), 'after all')
  const [near, far] = [quiet(lines[0], false), quiet(lines[1], true)]
  t.is(await ask('in between'), 'in between')
  await Promise.all([near, far])
  t.deepEqual(
    lines.map(({ isQuiet }) => isQuiet),
    [false, false],
  )
  lines[0].say()
  lines[1].say()
  t.is(await ask('and by itself'), 'and by itself')
})

test('an end that is alone in its quiet hears of the other one’s death', async (t) => {
  const { lines, ask, hosts } = await ends()
  t.teardown(() => hosts[0].stop())
  await ask('hello')
  const ended = quiet(lines[0], false)
  await hosts[1].stop()
  await ended
  t.false(lines[0].isQuiet)
})

test('a peer with libp2p’s own Noise reads all, and passes over what says nothing', async (t) => {
  const lines = new QuietLines()
  t.teardown(() => lines.close())
  for (const isDialled of [true, false]) {
    const pair = isDialled
      ? await secured(quietNoise(lines), noise())
      : await secured(noise(), quietNoise(lines))
    const [own, other] = isDialled ? pair : [pair[1], pair[0]]
    const line = 'stream' in own ? (own.stream as { readonly quietLine?: unknown }).quietLine : 0
    if (!(line instanceof QuietLine)) throw new Error('the connection has a line')
    t.is(await passes(own, other, 'one'), 'one')
    line.say()
    line.say()
    t.is(await passes(own, other, 'two'), 'two')
    t.is(await passes(other, own, 'three'), 'three')
  }
})

/** Sends a text and gives what comes then. */
function passes(from: MessageStream, to: MessageStream, text: string): Promise<string> {
  return new Promise((resolve) => {
    const heard = ({ data }: { readonly data: { subarray(): Uint8Array } }): void => {
      resolve(Buffer.from(data.subarray()).toString())
    }
    to.addEventListener('message', heard, { once: true })
    from.send(Buffer.from(text))
  })
}
