/* Tests how a link's timeouts follow from its RTT samples. */
import test from 'ava'
import { heartbeatIntervals, meteredHeartbeatMs } from './heartbeat-intervals.ts'
import { DEFAULT_LINK_TIMERS } from './link-interfaces.ts'
import { MAX_ALLOWANCE_MS, RttEstimator } from './rtt-estimator.ts'

/** Returns a link's intervals after these RTT samples. */
function intervalsAfter(
  samples: readonly number[],
  beatMs = 0,
): ReturnType<typeof heartbeatIntervals> {
  const estimator = new RttEstimator()
  for (const sampleMs of samples) estimator.record(sampleMs)
  const { lateMs, isSettled } = estimator
  return heartbeatIntervals(DEFAULT_LINK_TIMERS, { lateMs, isSettled, beatMs })
}

test('a fast link keeps the default timeout, even if a busy machine sometimes responds late', (t) => {
  const { deadAfterMs } = DEFAULT_LINK_TIMERS
  t.is(intervalsAfter([0.5, 0.4, 0.6, 0.5]).deadAfterMs, deadAfterMs)
  t.is(intervalsAfter([1, 1, 900, 1, 1, 700, 1, 1]).deadAfterMs, deadAfterMs)
  t.true(
    intervalsAfter([]).deadAfterMs > deadAfterMs,
    'the RTT is unknown before the first response',
  )
})

test('a slow or lossy link is allowed ten round trips, up to a limit', (t) => {
  t.is(intervalsAfter([600, 600, 1_500, 600, 600, 600, 600, 600]).deadAfterMs, 6_500)
  t.true(intervalsAfter([20, 250, 20, 450, 20, 250, 20, 250]).deadAfterMs > 2_500)
  t.is(intervalsAfter([60_000]).deadAfterMs, DEFAULT_LINK_TIMERS.deadAfterMs + MAX_ALLOWANCE_MS)
})

test('in a large swarm, heartbeats become rarer while responses are late', (t) => {
  const intervalsAt = (lateMs: number, isInLargeSwarm: boolean) =>
    heartbeatIntervals(DEFAULT_LINK_TIMERS, { lateMs, isSettled: false, beatMs: 0, isInLargeSwarm })
  t.deepEqual(intervalsAt(0, true), intervalsAt(0, false))
  t.deepEqual(intervalsAt(8_000, false), {
    pingIntervalMs: 500,
    measureAfterMs: 1_000,
    deadAfterMs: 9_500,
  })
  t.deepEqual(intervalsAt(8_000, true), {
    pingIntervalMs: 2_500,
    measureAfterMs: 5_000,
    deadAfterMs: 9_500,
  })
})

test('a metered link is pinged rarely, and less often the more links there are', (t) => {
  t.is(meteredHeartbeatMs(2), 10_000)
  t.is(meteredHeartbeatMs(6), 30_000)
  t.is(meteredHeartbeatMs(500), 300_000)
  const intervals = intervalsAfter([1, 1, 1, 1], 10_000)
  t.true(intervals.pingIntervalMs > 10_000, "Raft's heartbeats come first")
  t.is(intervals.deadAfterMs, 22_500)
})

test('up to 60 links of a metered node use less than 1 kbit/s in total', (t) => {
  /** Wire sizes of one ping with its response, and of one overlay tunnel probe from each end. */
  const [beatBytes, probeBytes] = [290, 400]
  for (let links = 1; links <= 60; links += 1) {
    const beats = 1_000 / meteredHeartbeatMs(links)
    t.true(links * beats * (beatBytes + probeBytes / 8) < 125, `${links} links`)
  }
})
