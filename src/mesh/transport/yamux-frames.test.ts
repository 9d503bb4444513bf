import { randomBytes } from 'node:crypto'
import type { Stream, StreamMuxerFactory } from '@libp2p/interface'
import { multiaddrConnectionPair } from '@libp2p/utils'
import { yamux } from '@libp2p/yamux'
import test from 'ava'
import { until } from '../../base/testing/until.ts'
import { writable } from './muxed-stream.ts'
import { FrameEncoder, withDirectFrames } from './yamux-frames.ts'

const WINDOW_BYTES = 256 * 1024

const update = (streamID: number, length: number, flag = 0) => ({ type: 1, flag, streamID, length })
const hex = (bytes?: Uint8Array) => bytes && Buffer.from(bytes).toString('hex')

test('window updates wait for the next frame and are summed per stream', (t) => {
  const encoder = new FrameEncoder(1000)
  for (const header of [update(1, 10), update(3, 5), update(1, 20)])
    t.is(encoder.encode(header), undefined)
  const encodeData = () =>
    hex(encoder.encode({ type: 0, flag: 0, streamID: 1, length: 1 }, Uint8Array.of(42)))
  const data = '0000000000000001000000012a'
  t.is(encodeData(), `00010000000000010000001e000100000000000300000005${data}`)
  t.is(encodeData(), data)
})

test('updates are sent once they reach a quarter of a window', (t) => {
  const encoder = new FrameEncoder(1000)
  t.is(encoder.encode(update(1, 249)), undefined)
  t.is(hex(encoder.encode(update(2, 1))), '0001000000000001000000f9000100000000000200000001')
})

test('stream opens and closes, pings and go-aways are not delayed', (t) => {
  const encoder = new FrameEncoder(1000)
  const headers = [1, 2, 4, 8].map((flag) => update(1, 0, flag))
  headers.push({ type: 2, flag: 1, streamID: 0, length: 9 }, { ...update(0, 0), type: 3 })
  for (const header of headers) t.is(encoder.encode(header)?.length, 12)
})

const plain = yamux({
  enableKeepAlive: false,
  streamOptions: { initialStreamWindowSize: WINDOW_BYTES, maxStreamWindowSize: WINDOW_BYTES },
})
const direct = withDirectFrames(plain, WINDOW_BYTES)

/** Opens a stream over a connection that splits what is sent at arbitrary points. */
async function streamPair(from: () => StreamMuxerFactory, to: () => StreamMuxerFactory) {
  const end = { maxMessageSize: 50_001 }
  const [outbound, inbound] = multiaddrConnectionPair({ delay: 0, outbound: end, inbound: end })
  const accepted = new Promise<Stream>((resolve) => {
    to()
      .createStreamMuxer(inbound)
      .addEventListener('stream', ({ detail }) => resolve(detail))
  })
  return [await from().createStreamMuxer(outbound).createStream(), await accepted] as const
}

for (const [title, from, to] of [
  ['to libp2p’s own Yamux', direct, plain],
  ['from libp2p’s own Yamux', plain, direct],
] as const) {
  test(`data sent ${title} arrives in order, and a paused reader stops the writer`, async (t) => {
    const [writer, reader] = await streamPair(from, to)
    const received: Uint8Array[] = []
    reader.addEventListener('message', ({ data }) => received.push(data.subarray()))
    const ended = new Promise((resolve) => reader.addEventListener('end', resolve))
    const chunks = [1, 300, 70_000, 2, WINDOW_BYTES, 40, 600_000, 7].map((n) => randomBytes(n))
    reader.pause()
    const writing = (async () => {
      for (const chunk of chunks) {
        await writable(writer)
        writer.send(chunk)
      }
      await writer.close()
    })()
    await until('the window is full', () => reader.readBufferLength === WINDOW_BYTES)
    t.is(received.length, 0)
    reader.resume()
    await Promise.all([writing, ended])
    t.true(Buffer.concat(received).equals(Buffer.concat(chunks)))
  })
}
