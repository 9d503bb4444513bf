/* Tests idle mode on real loopback connections. */
import { execFileSync } from 'node:child_process'
import type { Connection, MessageStream } from '@libp2p/interface'
import { noise } from '@libp2p/noise'
import test from 'ava'
import { systemRandom } from '../../base/random.ts'
import { nodeKey } from '../../identity/node-key.ts'
import { startHost, type Host } from './host.ts'
import { keepaliveOf, IdleKeepalive, IdleKeepalives, keepaliveNoise } from './idle-keepalive.ts'
import { securedPair } from '../testing/secured-pair.ts'
import { components } from '../testing/swarm.ts'
import { timeoutSignal } from '../../base/testing/until.ts'

const PROTOCOL = '/skein/echo/1'

interface Fixture {
  readonly keepalives: readonly [IdleKeepalive, IdleKeepalive]
  /** Sends a string and returns the echo. */
  readonly echo: (text: string) => Promise<string>
  readonly hosts: readonly [Host, Host]
}

async function createFixture(): Promise<Fixture> {
  const gate = { isMember: () => true, admitsNonMembers: () => false }
  const seeds = [systemRandom.bytes(32), systemRandom.bytes(32)] as const
  const listenAddresses = ['/ip4/127.0.0.1/tcp/0']
  const from = await startHost(components, { privateKeySeed: seeds[0], listenAddresses }, gate)
  const to = await startHost(components, { privateKeySeed: seeds[1], listenAddresses }, gate)
  const accepted = Promise.withResolvers<Connection>()
  await to.handle(PROTOCOL, (stream, connection) => {
    stream.addEventListener('message', ({ data }) => stream.send(data))
    accepted.resolve(connection)
  })
  const { peerId } = nodeKey(seeds[1])
  const signal = timeoutSignal()
  const connection = await from.dial(to.addresses()[0] ?? '', peerId, signal)
  const stream = await connection.newStream(PROTOCOL, { signal })
  const [local, remote] = [keepaliveOf(connection), keepaliveOf(await accepted.promise)]
  if (local === undefined || remote === undefined)
    throw new Error('both connections should support idle mode')
  return {
    keepalives: [local, remote],
    echo: (text) => transfer(stream, stream, text),
    hosts: [from, to],
  }
}

/** Enters idle mode and resolves when it ends, with the time for which the peer had been silent. */
function runIdle(keepalive: IdleKeepalive, isSecond: boolean): Promise<number> {
  const intervals = { beatMs: 10, silentMs: 60_000 }
  return new Promise((resolve, reject) => {
    if (!keepalive.begin(intervals, isSecond, (silentMs = Infinity) => resolve(silentMs)))
      reject(new Error('could not enter idle mode'))
  })
}

test('keepalives flow without JavaScript, and no data sent meanwhile is lost', async (t) => {
  const { keepalives, echo, hosts } = await createFixture()
  t.teardown(() => Promise.all(hosts.map((host) => host.stop())))
  t.is(await echo('before'), 'before')
  const startMs = components.clock.monotonicMs()
  // Idle mode ends on its own once all the prepared keepalives have arrived.
  const silences = await Promise.all(
    keepalives.map((keepalive, index) => runIdle(keepalive, index === 1)),
  )
  const elapsedMs = components.clock.monotonicMs() - startMs
  t.true(Math.max(...silences) < elapsedMs, 'keepalives were received')
  t.is(await echo('after idle'), 'after idle')
  const [local, remote] = [runIdle(keepalives[0], false), runIdle(keepalives[1], true)]
  t.is(await echo('during idle'), 'during idle')
  await Promise.all([local, remote])
  t.deepEqual(
    keepalives.map(({ inIdleMode }) => inIdleMode),
    [false, false],
  )
  keepalives[0].sendKeepalive()
  keepalives[1].sendKeepalive()
  t.is(await echo('after single keepalives'), 'after single keepalives')
})

test('a child process does not inherit an idle connection', async (t) => {
  const { keepalives, hosts } = await createFixture()
  t.teardown(() => Promise.all(hosts.map((host) => host.stop())))
  const listDescriptors = () => execFileSync('ls', ['/proc/self/fd'], { encoding: 'utf8' })
  const before = listDescriptors()
  const idle = runIdle(keepalives[0], false)
  t.is(listDescriptors(), before)
  keepalives[0].end()
  await idle
})

test('idle mode ends when the peer stops, even if only one side is idle', async (t) => {
  const { keepalives, echo, hosts } = await createFixture()
  t.teardown(() => hosts[0].stop())
  await echo('hello')
  const ended = runIdle(keepalives[0], false)
  await hosts[1].stop()
  await ended
  t.false(keepalives[0].inIdleMode)
})

test('a peer with libp2p’s own Noise reads all data and ignores keepalives', async (t) => {
  const keepalives = new IdleKeepalives()
  t.teardown(() => keepalives.close())
  for (const isDialled of [true, false]) {
    const pair = isDialled
      ? await securedPair(keepaliveNoise(keepalives), noise())
      : await securedPair(noise(), keepaliveNoise(keepalives))
    const [local, peer] = isDialled ? pair : [pair[1], pair[0]]
    const keepalive =
      'stream' in local ? (local.stream as { readonly idleKeepalive?: unknown }).idleKeepalive : 0
    if (!(keepalive instanceof IdleKeepalive))
      throw new Error('the connection should support idle mode')
    t.is(await transfer(local, peer, 'one'), 'one')
    keepalive.sendKeepalive()
    keepalive.sendKeepalive()
    t.is(await transfer(local, peer, 'two'), 'two')
    t.is(await transfer(peer, local, 'three'), 'three')
  }
})

/** Sends a string on `from` and returns the next message received on `to`. */
function transfer(from: MessageStream, to: MessageStream, text: string): Promise<string> {
  return new Promise((resolve) => {
    const onMessage = ({ data }: { readonly data: { subarray(): Uint8Array } }): void => {
      resolve(Buffer.from(data.subarray()).toString())
    }
    to.addEventListener('message', onMessage, { once: true })
    from.send(Buffer.from(text))
  })
}
