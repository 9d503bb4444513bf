import test from 'ava'
import type { Connection } from '@libp2p/interface'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import {
  MONITORING_THRESHOLD_STREAMS,
  UNREAD_BYTES_MAX,
  ReadBufferLimiter,
} from './read-buffer-limiter.ts'

test('resets the streams with the most unread data and leaves idle streams open', async (t) => {
  const clock = new ManualClock()
  const limiter = new ReadBufferLimiter(clock)
  const streams: { readBufferLength: number; abort(): void }[] = []
  const connection = { streams } as unknown as Connection
  const open = (readBufferLength: number): void => {
    const stream = {
      readBufferLength,
      abort: () => void streams.splice(streams.indexOf(stream), 1),
    }
    streams.push(stream)
    limiter.onStreamOpened(connection)
  }
  for (let count = 0; count < 3 * MONITORING_THRESHOLD_STREAMS; count += 1) open(0)
  await clock.advance(1_000)
  t.is(streams.length, 3 * MONITORING_THRESHOLD_STREAMS)
  const quarter = UNREAD_BYTES_MAX / 4
  for (const size of [quarter, quarter, 2 * quarter, quarter]) open(size)
  await clock.advance(1_000)
  t.deepEqual(
    streams.slice(-3).map(({ readBufferLength }) => readBufferLength),
    [quarter, quarter, quarter],
  )
  streams.length = 0
  await clock.advance(1_000)
  t.is(clock.pending, 0, 'the periodic check has stopped')
})
