/* Tests `TunnelWire` between two real libp2p hosts, through a relay that records what it sees. */
import type { Connection } from '@libp2p/interface'
import test, { type ExecutionContext } from 'ava'
import { timeoutSignal, until } from '../../base/testing/until.ts'
import { SwarmError } from '../../base/errors.ts'
import { systemRandom } from '../../base/random.ts'
import { nodeKey } from '../../identity/node-key.ts'
import { type Host, startHost } from '../transport/host.ts'
import type { Duplex } from '../interfaces.ts'
import { components, rejectionOf } from '../testing/swarm.ts'
import { TunnelWire, WIRE_QUEUE_BYTES, relayOf } from './tunnel-wire.ts'

const PROTOCOL = '/skein/test/1'

/** One direction of a stream, with a queue of one chunk and a record of everything sent. */
class Pipe {
  readonly written: Uint8Array[] = []
  #chunk: Uint8Array | undefined
  #outcome: 'ended' | Error | undefined
  readonly #wake: (() => void)[] = []

  async write(data: Uint8Array): Promise<void> {
    while (this.#chunk !== undefined && this.#outcome === undefined) await this.#nextChange()
    if (this.#outcome instanceof Error) throw this.#outcome
    this.written.push(Uint8Array.from(data))
    this.#chunk = Uint8Array.from(data)
    this.#changed()
  }

  async *read(): AsyncGenerator<Uint8Array> {
    for (;;) {
      const data = this.#chunk
      this.#chunk = undefined
      this.#changed()
      if (data !== undefined) yield data
      else if (this.#outcome === 'ended') return
      else if (this.#outcome !== undefined) throw this.#outcome
      else await this.#nextChange()
    }
  }

  finish(outcome: 'ended' | Error): void {
    this.#outcome ??= outcome
    this.#changed()
  }

  #nextChange(): Promise<void> {
    return new Promise((resolve) => this.#wake.push(resolve))
  }

  #changed(): void {
    for (const wake of this.#wake.splice(0)) wake()
  }
}

function duplexOver(out: Pipe, back: Pipe): Duplex {
  return {
    nodeId: 'relay',
    source: { [Symbol.asyncIterator]: () => back.read() },
    write: (chunk) => out.write(chunk),
    end: () => Promise.resolve(out.finish('ended')),
    closed: () => new Promise(() => {}),
    abort: (reason) => [out, back].forEach((pipe) => pipe.finish(reason)),
  }
}

interface TestPeer {
  readonly host: Host
  readonly peerId: string
}

async function startPeer(t: ExecutionContext): Promise<TestPeer> {
  const privateKeySeed = systemRandom.bytes(32)
  const gate = { isMember: () => true, admitsNonMembers: () => false }
  const host = await startHost(components, { privateKeySeed, listenAddresses: [] }, gate)
  t.teardown(() => host.stop())
  return { host, peerId: nodeKey(privateKeySeed).peerId }
}

interface Fixture {
  readonly forward: Pipe
  /** The caller's connection. Rejects if the handshake fails. */
  readonly connection: Promise<Connection>
  readonly accepted: Promise<void>
}

/**
 * Connects `caller` to `acceptor`. The caller expects its peer to authenticate as `expected`, and
 * the acceptor expects its peer to authenticate as `claimed`.
 */
function connect(
  caller: TestPeer,
  acceptor: TestPeer,
  { expected, claimed }: { readonly expected: TestPeer; readonly claimed: TestPeer },
): Fixture {
  const [forward, back] = [new Pipe(), new Pipe()]
  const relayPeerId = nodeKey(systemRandom.bytes(32)).peerId
  const out = new TunnelWire(duplexOver(forward, back), {
    peerId: expected.peerId,
    relayPeerId,
    direction: 'outbound',
  })
  const into = new TunnelWire(duplexOver(back, forward), {
    peerId: claimed.peerId,
    relayPeerId,
    direction: 'inbound',
  })
  const signal = timeoutSignal()
  const abortOn =
    (wire: TunnelWire) =>
    (error: unknown): never => {
      wire.abort(new SwarmError('PERMISSION_DENIED', 'handshake failed', { cause: error }))
      throw error
    }
  return {
    forward,
    connection: caller.host.upgradeOutbound(out, signal).catch(abortOn(out)),
    accepted: acceptor.host.upgradeInbound(into, signal).catch(abortOn(into)),
  }
}

test.serial('the relay cannot read the bytes that it carries', async (t) => {
  const [a, c] = [await startPeer(t), await startPeer(t)]
  const received: Uint8Array[] = []
  await c.host.handle(PROTOCOL, (stream) => {
    stream.addEventListener('message', ({ data }) => received.push(data.subarray()))
  })
  const fixture = connect(a, c, { expected: c, claimed: a })
  const connection = await fixture.connection
  await fixture.accepted
  t.is(connection.remotePeer.toString(), c.peerId)
  t.not(relayOf(connection), undefined)
  const stream = await connection.newStream(PROTOCOL)
  const secret = 'the password of the database'
  stream.send(Buffer.from(secret))
  await until(() => Buffer.concat(received).toString() === secret)
  const seen = Buffer.concat(fixture.forward.written)
  t.true(seen.length > secret.length)
  t.false(seen.includes(secret))
  t.false(seen.includes(PROTOCOL), 'even the protocol ID is hidden')
})

test.serial('a caller disconnects if the wrong peer answers', async (t) => {
  const [a, b, c] = [await startPeer(t), await startPeer(t), await startPeer(t)]
  const fixture = connect(a, b, { expected: c, claimed: a })
  fixture.accepted.catch(() => {})
  await rejectionOf(fixture.connection)
  t.is(a.host.connectionCount(), 0)
})

test.serial('a caller with a false identity is rejected', async (t) => {
  const [a, b, c] = [await startPeer(t), await startPeer(t), await startPeer(t)]
  const fixture = connect(b, c, { expected: c, claimed: a })
  fixture.connection.catch(() => {})
  await rejectionOf(fixture.accepted)
  t.is(c.host.connectionCount(), 0)
})

test.serial('more data than a wire’s queue holds reaches a slow reader', async (t) => {
  const [forward, back] = [new Pipe(), new Pipe()]
  const peerId = nodeKey(systemRandom.bytes(32)).peerId
  const ends = { peerId, relayPeerId: peerId, direction: 'outbound' } as const
  const wire = new TunnelWire(duplexOver(forward, back), ends)
  const reader = forward.read()
  let drains = 0
  wire.addEventListener('drain', () => (drains += 1))
  const data = systemRandom.bytes(48 * 1024)
  const count = 4 * Math.ceil(WIRE_QUEUE_BYTES / data.length)
  let readBytes = 0
  let blocked = 0
  for (let sent = 0; sent < count; sent += 1) {
    if (!wire.send(data)) blocked += 1
    readBytes += (await reader.next()).value?.length ?? 0
    wire.send(data)
  }
  while (readBytes < 2 * count * data.length) readBytes += (await reader.next()).value?.length ?? 0
  t.true(blocked > 0, 'the writer was told to wait')
  t.true(drains > 0, 'the writer was told to resume')
  t.is(readBytes, 2 * count * data.length)
})
