/* Tests the congestion window against a simulated link with one queue, a rate and a base delay. */
import test from 'ava'
import {
  CongestionWindow,
  IDLE_RESET_MS,
  TARGET_DELAY_MS,
  WINDOW_BYTES_MAX,
  WINDOW_BYTES_MIN,
  SMALL_WINDOW_BYTES,
} from './congestion-window.ts'

const FROZEN_CLOCK = { monotonicMs: () => 0 }

interface SimulatedLink {
  readonly bytesPerMs: number
  readonly delayMs: number
  /** The interval at which both ends process arriving data, which simulates busy CPUs. */
  readonly busyMs?: number
}

/** Keeps the window full, and returns the bytes delivered and the last queueing delay. */
function simulate(
  window: CongestionWindow,
  { bytesPerMs, delayMs, busyMs = 1 }: SimulatedLink,
  durationMs: number,
): { bytes: number; queueMs: number } {
  const inFlight: { readonly size: number; readonly sentMs: number; readonly arrivesMs: number }[] =
    []
  let linkFreeMs = 0
  let bytes = 0
  let queueMs = 0
  for (let now = 0; now < durationMs; now += busyMs) {
    let size = window.chunkBytes
    while (window.inFlightBytes === 0 || window.inFlightBytes + size <= window.limitBytes) {
      void window.acquire(size)
      linkFreeMs = Math.max(linkFreeMs, now) + size / bytesPerMs
      inFlight.push({ size, sentMs: now, arrivesMs: linkFreeMs + delayMs })
      size = window.chunkBytes
    }
    let [oldest] = inFlight
    while (oldest !== undefined && oldest.arrivesMs <= now) {
      inFlight.shift()
      queueMs = now - oldest.sentMs - delayMs
      window.onAcknowledged(oldest.size, now - oldest.sentMs)
      bytes += oldest.size
      oldest = inFlight[0]
    }
  }
  return { bytes, queueMs }
}

test('on a slow link a heartbeat waits less than 0.7 s, and the link stays saturated', (t) => {
  for (const bytesPerMs of [32, 128, 1_250]) {
    const window = new CongestionWindow(FROZEN_CLOCK)
    const { bytes, queueMs } = simulate(window, { bytesPerMs, delayMs: 25 }, 60_000)
    t.true(bytes > 0.95 * bytesPerMs * 60_000, `${bytes} at ${bytesPerMs}`)
    t.true(queueMs < 700, `${queueMs} ms at ${bytesPerMs}`)
  }
  const slowest = new CongestionWindow(FROZEN_CLOCK)
  simulate(slowest, { bytesPerMs: 8, delayMs: 25 }, 60_000)
  t.true(slowest.limitBytes < 1.5 * WINDOW_BYTES_MIN)
})

test('CPUs that are busy for 0.1 s at a time leave the window open', (t) => {
  const window = new CongestionWindow(FROZEN_CLOCK)
  const { bytes } = simulate(window, { bytesPerMs: 100_000, delayMs: 1, busyMs: 100 }, 20_000)
  t.true(window.limitBytes >= SMALL_WINDOW_BYTES)
  t.true(bytes > 2_000 * 20_000, `${bytes}`)
})

test('CPU stalls of a second do not count as queueing if the kernel reports none', (t) => {
  const window = new CongestionWindow(FROZEN_CLOCK, () => 0)
  simulate(window, { bytesPerMs: 100_000, delayMs: 1, busyMs: 1_000 }, 60_000)
  t.is(window.limitBytes, WINDOW_BYTES_MAX)
})

test('on a medium-speed link the queue settles near the target', (t) => {
  const window = new CongestionWindow(FROZEN_CLOCK)
  const { bytes, queueMs } = simulate(window, { bytesPerMs: 8_000, delayMs: 10 }, 20_000)
  t.true(bytes > 0.95 * 8_000 * 20_000)
  t.true(queueMs > TARGET_DELAY_MS / 2 && queueMs < TARGET_DELAY_MS * 1.5, `${queueMs} ms`)
})

test('on a fast link with high latency the window opens fully', (t) => {
  const window = new CongestionWindow(FROZEN_CLOCK)
  simulate(window, { bytesPerMs: 100_000, delayMs: 150 }, 10_000)
  t.is(window.limitBytes, WINDOW_BYTES_MAX)
})

test('waiters are served in order as bytes are released', async (t) => {
  const window = new CongestionWindow(FROZEN_CLOCK)
  const order: number[] = []
  t.is(window.acquire(WINDOW_BYTES_MIN), undefined)
  const waiting = [1, 2, 3].map(async (number) => {
    await window.acquire(WINDOW_BYTES_MIN)
    order.push(number)
  })
  for (let turn = 0; turn < 3; turn += 1) {
    window.release(WINDOW_BYTES_MIN)
    await waiting[turn]
  }
  t.deepEqual(order, [1, 2, 3])
  window.release(WINDOW_BYTES_MIN)
  t.is(window.inFlightBytes, 0)
})

test('the window restarts after an idle period, since the link may have become slow', (t) => {
  let nowMs = 0
  const window = new CongestionWindow({ monotonicMs: () => nowMs })
  simulate(window, { bytesPerMs: 100_000, delayMs: 1 }, 200)
  window.release(window.inFlightBytes)
  nowMs += IDLE_RESET_MS
  t.is(window.limitBytes, WINDOW_BYTES_MAX)
  nowMs += IDLE_RESET_MS
  t.is(window.chunkBytes, WINDOW_BYTES_MIN / 2)
  t.is(window.acquire(WINDOW_BYTES_MIN), undefined)
  t.not(window.acquire(1), undefined)
})
