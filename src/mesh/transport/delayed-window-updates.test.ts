import test from 'ava'
import { DelayedWindowUpdates } from './delayed-window-updates.ts'

const WINDOW_BYTES = 1000

function windowUpdateFrame(stream: number, length: number, flags = 0): Uint8Array {
  const frame = new Uint8Array(12)
  const view = new DataView(frame.buffer)
  frame[1] = 1
  view.setUint16(2, flags)
  view.setUint32(4, stream)
  view.setUint32(8, length)
  return frame
}

function setUp() {
  const sent: string[] = []
  const updates = new DelayedWindowUpdates(WINDOW_BYTES, (bytes) => {
    sent.push(Buffer.from(bytes).toString('hex'))
    return true
  })
  return { credit: updates, sent }
}

const hex = (...frames: readonly Uint8Array[]): string => Buffer.concat(frames).toString('hex')

test('window updates wait for the next frame and are summed per stream', (t) => {
  const { credit: updates, sent } = setUp()
  t.is(updates.send(windowUpdateFrame(1, 10)), undefined)
  t.is(updates.send(windowUpdateFrame(3, 5)), undefined)
  t.is(updates.send(windowUpdateFrame(1, 20)), undefined)
  t.deepEqual(sent, [])
  const data = Uint8Array.from([0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 1, 42])
  t.true(updates.send(data))
  t.deepEqual(sent, [hex(windowUpdateFrame(1, 30), windowUpdateFrame(3, 5), data)])
  t.true(updates.send(data))
  t.is(sent[1], hex(data))
})

test('updates are sent once they reach a quarter of a window', (t) => {
  const { credit: updates, sent } = setUp()
  t.is(updates.send(windowUpdateFrame(1, 249)), undefined)
  t.true(updates.send(windowUpdateFrame(2, 1)))
  t.deepEqual(sent, [hex(windowUpdateFrame(1, 249), windowUpdateFrame(2, 1))])
})

test('stream opens and closes, pings and go-aways are not delayed', (t) => {
  const { credit: updates, sent } = setUp()
  for (const flags of [1, 2, 4, 8]) updates.send(windowUpdateFrame(1, 0, flags))
  updates.send(Uint8Array.from([0, 2, 0, 1, 0, 0, 0, 0, 0, 0, 0, 9]))
  updates.send(Uint8Array.from([0, 3, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]))
  t.is(sent.length, 6)
})
