import test from 'ava'
import type { Connection } from '@libp2p/interface'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { STREAMS_UNWATCHED, UNREAD_BYTES_MAX, UnreadBytes } from './unread-bytes.ts'

test('the fullest of many unread streams are reset, and idle ones stay', async (t) => {
  const clock = new ManualClock()
  const unread = new UnreadBytes(clock)
  const streams: { readBufferLength: number; abort(): void }[] = []
  const connection = { streams } as unknown as Connection
  const open = (readBufferLength: number): void => {
    const stream = {
      readBufferLength,
      abort: () => void streams.splice(streams.indexOf(stream), 1),
    }
    streams.push(stream)
    unread.note(connection)
  }
  for (let count = 0; count < 3 * STREAMS_UNWATCHED; count += 1) open(0)
  await clock.advance(1_000)
  t.is(streams.length, 3 * STREAMS_UNWATCHED)
  const part = UNREAD_BYTES_MAX / 4
  for (const size of [part, part, 2 * part, part]) open(size)
  await clock.advance(1_000)
  t.deepEqual(
    streams.slice(-3).map(({ readBufferLength }) => readBufferLength),
    [part, part, part],
  )
  streams.length = 0
  await clock.advance(1_000)
  t.is(clock.pending, 0, 'the periodic check has stopped')
})
