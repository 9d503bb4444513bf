/* How patient a link is, from its answers alone. */
import test from 'ava'
import { linkPace, meteredBeatMs } from './heartbeat-intervals.ts'
import { DEFAULT_LINK_TIMERS } from './link-parts.ts'
import { LATE_MAX_MS, RoundTrips } from './round-trips.ts'

/** What a link grants after answers that took so long. */
function after(samples: readonly number[], beatMs = 0): ReturnType<typeof linkPace> {
  const trips = new RoundTrips()
  for (const sampleMs of samples) trips.note(sampleMs)
  const { lateMs, isSettled } = trips
  return linkPace(DEFAULT_LINK_TIMERS, { lateMs, isSettled, beatMs })
}

test('a fast line is as strict as ever, also when a busy machine answers late now and then', (t) => {
  const { deadAfterMs } = DEFAULT_LINK_TIMERS
  t.is(after([0.5, 0.4, 0.6, 0.5]).deadAfterMs, deadAfterMs)
  t.is(after([1, 1, 900, 1, 1, 700, 1, 1]).deadAfterMs, deadAfterMs)
  t.true(after([]).deadAfterMs > deadAfterMs, 'before any answer nobody knows')
})

test('a slow or lossy line has ten round trips, up to a bound', (t) => {
  t.is(after([600, 600, 1_500, 600, 600, 600, 600, 600]).deadAfterMs, 6_500)
  t.true(after([20, 250, 20, 450, 20, 250, 20, 250]).deadAfterMs > 2_500)
  t.is(after([60_000]).deadAfterMs, DEFAULT_LINK_TIMERS.deadAfterMs + LATE_MAX_MS)
})

test('a metered link is asked rarely, more rarely the more links there are', (t) => {
  t.is(meteredBeatMs(2), 10_000)
  t.is(meteredBeatMs(6), 30_000)
  t.is(meteredBeatMs(500), 300_000)
  const pace = after([1, 1, 1, 1], 10_000)
  t.true(pace.pingIntervalMs > 10_000, "Raft's heartbeats come first")
  t.is(pace.deadAfterMs, 22_500)
})

test('up to 60 links of a metered node take less than 1 kbit/s together', (t) => {
  /** On the wire: a question with its answer, and one look at the overlay's tunnel from each end. */
  const [beatBytes, lookBytes] = [290, 400]
  for (let links = 1; links <= 60; links += 1) {
    const beats = 1_000 / meteredBeatMs(links)
    t.true(links * beats * (beatBytes + lookBytes / 8) < 125, `${links} links`)
  }
})
