import { randomBytes } from 'node:crypto'
import type { MessageStream } from '@libp2p/interface'
import { noise } from '@libp2p/noise'
import test, { type ExecutionContext } from 'ava'
import { defined } from '../../base/assert.ts'
import { until } from '../../base/testing/until.ts'
import { securedPair } from '../testing/secured-pair.ts'
import { IdleKeepalives, keepaliveNoise } from './idle-keepalive.ts'
import { nativeAead, portableAead, TAG_BYTES } from './transport-cipher.ts'

/** Returns Skein's end of a connection, and an end that has libp2p's own Noise. */
function mixedPair(t: ExecutionContext) {
  const keepalives = new IdleKeepalives()
  t.teardown(() => keepalives.close())
  return securedPair(keepaliveNoise(keepalives), noise())
}

function collect(stream: MessageStream): () => Buffer {
  const chunks: Uint8Array[] = []
  stream.addEventListener('message', ({ data }) => chunks.push(data.subarray()))
  return () => Buffer.concat(chunks)
}

/** Returns the bytes that libp2p would send for `plaintext`. */
const encrypt = (peer: MessageStream, plaintext: Uint8Array): Buffer =>
  Buffer.from(
    (peer as never as { encrypt(bytes: Uint8Array): Buffer }).encrypt(plaintext).subarray(),
  )

/** Delivers `bytes` as if the socket had read them. */
const deliver = (local: MessageStream, bytes: Uint8Array): void =>
  (local as never as { stream: { onData(bytes: Uint8Array): void } }).stream.onData(bytes)

test('libp2p’s own Noise reads messages of every size', async (t) => {
  const [local, peer] = await mixedPair(t)
  const received = collect(peer)
  const chunks = [1, 300, 70_000, 65_519, 65_520, 2 * 65_519, 40].map((size) => randomBytes(size))
  const expected = Buffer.concat(chunks)
  for (const chunk of chunks) local.send(chunk)
  await until('everything has arrived', () => received().length >= expected.length)
  t.true(received().equals(expected))
})

test('messages are decrypted however the bytes are split', async (t) => {
  const [local, peer] = await mixedPair(t)
  const received = collect(local)
  const expected: Buffer[] = []
  for (const step of [1, 2, 3, 19, 20, 1_000, 65_536, 200_000]) {
    const chunks = [1, 300, step > 20 ? 70_000 : 5, 2].map((size) => randomBytes(size))
    const bytes = Buffer.concat(chunks.map((chunk) => encrypt(peer, chunk)))
    for (let offset = 0; offset < bytes.length; offset += step)
      deliver(local, bytes.subarray(offset, offset + step))
    expected.push(...chunks)
  }
  t.true(received().equals(Buffer.concat(expected)))
})

test('a damaged, repeated or truncated message aborts the connection unread', async (t) => {
  const flip = (bytes: Buffer, index: number) => bytes.map((b, n) => (n === index ? b ^ 1 : b))
  const faults = [
    (next: Buffer) => flip(next, 2),
    (next: Buffer) => flip(next, next.length - 1),
    (_next: Buffer, previous: Buffer) => previous,
    () => Uint8Array.of(0, 0),
    () => Uint8Array.of(0, 1, 7),
  ]
  for (const fault of faults) {
    const [local, peer] = await mixedPair(t)
    const received = collect(local)
    const first = encrypt(peer, Buffer.from('first'))
    deliver(local, Buffer.from(first))
    deliver(local, fault(encrypt(peer, Buffer.from('second')), first))
    t.is(local.status, 'aborted')
    t.is(received().toString(), 'first')
  }
})

test('the addon’s cipher agrees with libp2p’s', (t) => {
  const key = randomBytes(32)
  const aeads = [defined(nativeAead(key), 'the addon’s cipher'), portableAead(key)]
  for (const size of [0, 1, 63, 64, 193, 1_199, 1_200, 65_519]) {
    for (const counter of [0, 0x0102_0304, 0xffff_ffff]) {
      const plaintext = randomBytes(size)
      const results = aeads.map((aead) => {
        const message = Buffer.concat([plaintext, Buffer.alloc(TAG_BYTES)])
        aead.encrypt(counter, message)
        const ciphertext = message.toString('hex')
        t.throws(() => aead.decrypt((counter ^ 1) >>> 0, Buffer.from(message)))
        aead.decrypt(counter, message)
        t.true(message.subarray(0, size).equals(plaintext))
        return ciphertext
      })
      t.is(results[0], results[1])
    }
  }
})
