/* Tests the parts of the mesh that need no network: frames, addresses, backoff and limits. */
import test from 'ava'
import * as fc from 'fast-check'
import type { Connection, MultiaddrConnection } from '@libp2p/interface'
import { generateKeyPairFromSeed } from '@libp2p/crypto/keys'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { multiaddr } from '@multiformats/multiaddr'
import type { Clock } from '../../base/clock.ts'
import { systemRandom } from '../../base/random.ts'
import { Semaphore } from '../../base/semaphore.ts'
import { nodeKey } from '../../identity/node-key.ts'
import { SimulatedClock } from '../../raft/index.ts'
import {
  parseMultiaddr,
  formatHostPort,
  buildMultiaddr,
  parseHostPort,
  rateLimitKey,
} from '../addresses.ts'
import { decodeControl, encodeControl } from './control-message.ts'
import {
  FailureBackoff,
  FAILURES_BEFORE_BACKOFF,
  SOURCES_MAX,
  MAX_BACKOFF_MS,
} from '../links/failure-backoff.ts'
import { FrameWriter } from './frame-writer.ts'
import { encodeFrame, encodeParts, FrameReader, SEND_BYTES_MAX } from './frames.ts'
import {
  HANDSHAKES_PER_SOURCE_MAX,
  Handshakes,
  NON_MEMBERS_MAX,
  NON_MEMBER_CHECK_MS,
  NON_MEMBER_IDLE_TIMEOUT_MS,
  NON_MEMBER_TIMEOUT_MS,
  NON_MEMBER_STREAMS_MAX,
  NonMembers,
} from '../links/non-members.ts'
import type { MuxedStream } from '../transport/muxed-stream.ts'

test('frames round-trip however the bytes are split', async (t) => {
  const bodies = fc.array(fc.uint8Array({ maxLength: 300 }), { maxLength: 12 })
  await fc.assert(
    fc.property(
      bodies,
      fc.array(fc.integer({ min: 1, max: 97 }), { minLength: 1 }),
      (list, splitSizes) => {
        const bytes = Buffer.concat(list.map((body) => encodeFrame(body)))
        const reader = new FrameReader(300)
        const out: Uint8Array[] = []
        let offset = 0
        for (let turn = 0; offset < bytes.length; turn += 1) {
          const end = offset + (splitSizes[turn % splitSizes.length] ?? 1)
          out.push(...reader.push(Uint8Array.from(bytes.subarray(offset, end))))
          offset = end
        }
        t.deepEqual(
          out.map((body) => Buffer.from(body).toString('hex')),
          list.map((body) => Buffer.from(body).toString('hex')),
        )
        t.is(reader.bufferedBytes, 0)
      },
    ),
  )
})

test('an oversized frame is rejected based on its header, before its body arrives', (t) => {
  const reader = new FrameReader(10)
  t.deepEqual(reader.push(encodeFrame(new Uint8Array(10))).length, 1)
  t.throws(() => reader.push(Uint8Array.of(0, 0, 0, 11)), { code: 'RESOURCE_EXHAUSTED' })
})

/** A stream that is congested while `writableNeedsDrain` is set, until `drain` is called. */
class CongestedStream extends EventTarget {
  readonly sent: Uint8Array[] = []
  writableNeedsDrain = false
  writeBufferLength = 0
  /** Whether every send congests the stream. */
  congestsOnSend = false
  send(data: Uint8Array): boolean {
    this.sent.push(Uint8Array.from(data))
    this.writableNeedsDrain = this.congestsOnSend
    return !this.congestsOnSend
  }
  drain(): void {
    this.writableNeedsDrain = false
    this.dispatchEvent(new Event('drain'))
  }
}

function congestedStream(): { readonly fake: CongestedStream; readonly stream: MuxedStream } {
  const fake = new CongestedStream()
  return { fake, stream: fake as unknown as MuxedStream }
}

const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve))

test('frames written in one turn are coalesced into one send', async (t) => {
  const { fake, stream } = congestedStream()
  const writer = new FrameWriter(stream, { queueBytesMax: 1_000 })
  for (let n = 0; n < 5; n += 1) t.true(writer.write(Uint8Array.of(n)))
  await turn()
  t.is(fake.sent.length, 1)
  t.is(new FrameReader(10).push(fake.sent[0] ?? new Uint8Array(0)).length, 5)
})

test('nothing is sent while a stream is congested; once it drains, the latest heartbeat goes first', async (t) => {
  const { fake, stream } = congestedStream()
  const writer = new FrameWriter(stream, { queueBytesMax: 100 })
  fake.writableNeedsDrain = true
  t.true(writer.write(new Uint8Array(80).fill(1)))
  t.false(writer.write(new Uint8Array(80).fill(2)))
  for (let n = 0; n < 50; n += 1) t.true(writer.writeLatest('beat', Uint8Array.of(n)))
  await turn()
  t.deepEqual(fake.sent, [])
  fake.drain()
  await turn()
  const frames = new FrameReader(100).push(Buffer.concat(fake.sent))
  t.deepEqual(
    frames.map((frame) => [frame.length, frame[0]]),
    [
      [1, 49],
      [80, 1],
    ],
  )
  t.is(writer.queuedBytes, 0)
})

test('a large message is sent in parts, and a heartbeat can be sent between them', async (t) => {
  const { fake, stream } = congestedStream()
  const writer = new FrameWriter(stream, { queueBytesMax: 10 * SEND_BYTES_MAX })
  const body = systemRandom.bytes(4 * SEND_BYTES_MAX)
  fake.congestsOnSend = true
  writer.write(body)
  await turn()
  writer.writeLatest('beat', Uint8Array.of(7))
  for (let n = 0; n < 8; n += 1) {
    fake.drain()
    await turn()
  }
  t.true(fake.sent.every((part) => part.length <= SEND_BYTES_MAX))
  const reader = new FrameReader(body.length)
  const frames = fake.sent.flatMap((sent) => reader.push(sent))
  t.deepEqual(
    frames.map((frame) => frame.length),
    [1, body.length],
  )
  t.true(Buffer.from(body).equals(frames[1] ?? new Uint8Array(0)))
  t.is(reader.bufferedBytes, 0)
})

test('an oversized multi-part message is rejected before it is complete', (t) => {
  const parts = encodeParts(new Uint8Array(3 * SEND_BYTES_MAX))
  const reader = new FrameReader(2 * SEND_BYTES_MAX)
  t.throws(() => parts.flatMap((part) => reader.push(part)), { code: 'RESOURCE_EXHAUSTED' })
  t.true(reader.bufferedBytes <= 3 * SEND_BYTES_MAX)
})

test('control messages round-trip, and random bytes are rejected', async (t) => {
  const request = { type: 'request', id: 4, method: 'm', body: { a: [1, null] } } as const
  t.deepEqual<unknown, unknown>(decodeControl(encodeControl(request)), request)
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 60 }), (bytes) => {
      t.throws(() => decodeControl(bytes), { code: 'INVALID_ARGUMENT' })
    }),
  )
})

test('peer IDs match those of libp2p', async (t) => {
  for (let n = 0; n < 20; n += 1) {
    const seed = systemRandom.bytes(32)
    const key = await generateKeyPairFromSeed('Ed25519', seed)
    t.is(nodeKey(seed).peerId, peerIdFromPrivateKey(key).toString())
  }
})

test('host:port and multiaddrs convert in both directions', (t) => {
  const cases: readonly [string, string, string][] = [
    ['127.0.0.1:2377', '/ip4/127.0.0.1/tcp/2377', '127.0.0.1:2377'],
    ['10.0.0.1', '/ip4/10.0.0.1/tcp/2377', '10.0.0.1:2377'],
    ['[::1]:99', '/ip6/::1/tcp/99', '[::1]:99'],
    ['fd00::1', '/ip6/fd00::1/tcp/2377', '[fd00::1]:2377'],
    ['node-1.example.org:80', '/dns/node-1.example.org/tcp/80', 'node-1.example.org:80'],
  ]
  for (const [text, address, formatted] of cases) {
    t.is(buildMultiaddr(parseHostPort(text)), address)
    t.is(multiaddr(address).toString(), address)
    t.is(formatHostPort(parseMultiaddr(`${address}/p2p/12D3KooWx`)), formatted)
  }
  t.is(buildMultiaddr(parseHostPort('fe80::1%eth0')), '/dns6/fe80::1%eth0/tcp/2377')
  for (const bad of [
    '',
    ':80',
    'a b',
    'host:99999',
    'host:x',
    '[1.2.3.4]:5',
    '-a',
    'a..b',
    'fe80::1',
  ]) {
    t.throws(() => parseHostPort(bad), { code: 'INVALID_ARGUMENT' }, bad)
  }
  for (const bad of ['', '/ip4/1.2.3.4', '/ip4/1.2.3.4/udp/1', '/ip4/1.2.3.4/tcp/70000']) {
    t.throws(() => parseMultiaddr(bad), { code: 'INVALID_ARGUMENT' }, bad)
  }
})

test('the backoff grows for an address that keeps failing', (t) => {
  let now = 0
  const clock: Clock = {
    monotonicMs: () => now,
    wallMs: () => 0,
    after: () => ({ cancel: () => {} }),
  }
  const backoff = new FailureBackoff(clock)
  for (let n = 0; n < FAILURES_BEFORE_BACKOFF; n += 1) backoff.recordFailure('a')
  t.is(backoff.waitMs('a'), 0)
  backoff.recordFailure('a')
  t.is(backoff.waitMs('a'), 1_000)
  backoff.recordFailure('a')
  t.is(backoff.waitMs('a'), 2_000)
  now += 1_500
  t.is(backoff.waitMs('a'), 500)
  for (let n = 0; n < 40; n += 1) backoff.recordFailure('a')
  t.is(backoff.waitMs('a'), MAX_BACKOFF_MS)
  t.is(backoff.waitMs('b'), 0)
  for (let n = 0; n < SOURCES_MAX; n += 1) backoff.recordFailure(`x${n}`)
  t.is(backoff.waitMs('a'), 0)
})

test('a non-member is disconnected if it opens too many streams, idles or times out', (t) => {
  let now = 0
  let timers: { readonly atMs: number; readonly run: () => void }[] = []
  const clock: Clock = {
    monotonicMs: () => now,
    wallMs: () => 0,
    after: (delayMs, run) => {
      const timer = { atMs: now + delayMs, run }
      timers.push(timer)
      return { cancel: () => (timers = timers.filter((other) => other !== timer)) }
    },
  }
  const nonMembers = new NonMembers(clock, { isMember: (peerId) => peerId === 'member' })
  const disconnectAfterMs = (peerId: string, streams: number): number | undefined => {
    const startMs = now
    const disconnectsMs: number[] = []
    const connection = {
      id: `${peerId}${streams}`,
      remoteAddr: multiaddr('/ip4/127.0.0.1/tcp/1'),
      direction: 'inbound',
      remotePeer: { toString: () => peerId },
      streams: Array.from({ length: streams }),
      abort: () => disconnectsMs.push(now - startMs),
    } as unknown as Connection
    nonMembers.onOpen(connection)
    for (
      ;
      disconnectsMs.length === 0 && now - startMs < 2 * NON_MEMBER_TIMEOUT_MS;
      now += NON_MEMBER_CHECK_MS
    ) {
      const ready = timers.filter(({ atMs }) => atMs <= now)
      timers = timers.filter(({ atMs }) => atMs > now)
      for (const { run } of ready) run()
    }
    return disconnectsMs[0]
  }
  t.is(disconnectAfterMs('outsider', NON_MEMBER_STREAMS_MAX + 1), NON_MEMBER_CHECK_MS)
  t.is(disconnectAfterMs('outsider', 0), NON_MEMBER_IDLE_TIMEOUT_MS)
  t.is(disconnectAfterMs('outsider', 1), NON_MEMBER_TIMEOUT_MS)
  t.is(disconnectAfterMs('member', 50), undefined)
  t.deepEqual(timers, [])
})

test('connection slots for non-members are shared fairly between sources', (t) => {
  const nonMembers = new NonMembers(new SimulatedClock(), { isMember: () => false })
  const evicted: string[] = []
  let serial = 0
  const connect = (host: string): boolean => {
    const remoteAddr = multiaddr(`/ip4/${host}/tcp/1`)
    if (!nonMembers.tryAdmit(rateLimitKey(remoteAddr.toString()))) return false
    serial += 1
    const [id, abort] = [`${host} ${serial}`, () => evicted.push(id)]
    const remotePeer = { toString: () => id }
    nonMembers.onOpen({ id, remoteAddr, remotePeer, streams: [], abort } as unknown as Connection)
    return true
  }
  const fill = (host: string, count: number): number =>
    Array.from({ length: count }, () => connect(host)).filter(Boolean).length
  t.is(fill('10.0.0.1', 70), NON_MEMBERS_MAX)
  t.is(fill('10.0.0.2', 16), 16, 'a site that joins sixteen nodes at once')
  t.deepEqual(
    evicted.slice(0, 2),
    ['10.0.0.1 1', '10.0.0.1 2'],
    'the oldest connections were evicted',
  )
  t.is(fill('10.0.0.3', 70), 24, 'a source gets no more than its fair share')
  t.is(evicted.filter((id) => id.startsWith('10.0.0.2')).length, 0)
})

test('handshakes are limited per source, and an IPv6 /64 counts as one source', (t) => {
  const handshakes = new Handshakes()
  const rawConnection = (address: string): MultiaddrConnection =>
    Object.assign(new EventTarget(), { remoteAddr: multiaddr(address) }) as MultiaddrConnection
  const started = Array.from({ length: HANDSHAKES_PER_SOURCE_MAX }, (_, index) => {
    const raw = rawConnection(`/ip6/fd00::1:${index + 1}/tcp/1`)
    t.true(handshakes.begin(raw))
    return raw
  })
  t.false(handshakes.begin(rawConnection('/ip6/fd00:0:0:0:5::/tcp/1')))
  t.true(handshakes.begin(rawConnection('/ip6/fd00:0:0:1::/tcp/1')))
  t.true(handshakes.begin(rawConnection('/ip4/10.0.0.1/tcp/1')))
  started[0]?.dispatchEvent(new Event('close'))
  t.true(handshakes.begin(rawConnection('/ip6/fd00::2/tcp/1')))
  t.is(rateLimitKey('/ip6/1::2:3:4:5:6:7/tcp/1'), '1:0:2:3::/64')
  t.is(rateLimitKey('/ip6/fe80::7/tcp/1'), 'fe80::7')
})

test('a semaphore grants in order, and closing it releases all waiters', async (t) => {
  const slots = new Semaphore(1)
  const first = await slots.take()
  const order: string[] = []
  const second = slots.take().then((slot) => {
    order.push('second')
    return slot
  })
  const third = slots.take().then((slot) => {
    order.push('third')
    return slot
  })
  t.true(first.granted)
  first[Symbol.dispose]()
  t.true((await second).granted)
  t.deepEqual(order, ['second'])
  slots.close()
  t.false((await third).granted)
  t.false((await slots.take()).granted)
})
