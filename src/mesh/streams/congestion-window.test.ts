/* The congestion window against a simulated line: one queue, a rate, and a delay of its own. */
import test from 'ava'
import {
  CongestionWindow,
  REST_MS,
  TARGET_DELAY_MS,
  WINDOW_BYTES_MAX,
  WINDOW_BYTES_MIN,
  WINDOW_BYTES_SMALL,
} from './congestion-window.ts'

const STANDING = { monotonicMs: () => 0 }

interface Line {
  readonly bytesPerMs: number
  readonly delayMs: number
  /** Both ends look at what has arrived only this often. */
  readonly busyMs?: number
}

/** Fills the window at every moment; returns what arrived and how long the last pieces waited. */
function run(
  window: CongestionWindow,
  { bytesPerMs, delayMs, busyMs = 1 }: Line,
  forMs: number,
): { bytes: number; queueMs: number } {
  const underWay: { readonly size: number; readonly sentMs: number; readonly arrivesMs: number }[] =
    []
  let lineFreeMs = 0
  let bytes = 0
  let queueMs = 0
  for (let now = 0; now < forMs; now += busyMs) {
    let size = window.pieceBytes
    while (window.underWayBytes === 0 || window.underWayBytes + size <= window.limitBytes) {
      void window.acquire(size)
      lineFreeMs = Math.max(lineFreeMs, now) + size / bytesPerMs
      underWay.push({ size, sentMs: now, arrivesMs: lineFreeMs + delayMs })
      size = window.pieceBytes
    }
    let [oldest] = underWay
    while (oldest !== undefined && oldest.arrivesMs <= now) {
      underWay.shift()
      queueMs = now - oldest.sentMs - delayMs
      window.arrived(oldest.size, now - oldest.sentMs)
      bytes += oldest.size
      oldest = underWay[0]
    }
  }
  return { bytes, queueMs }
}

test('on a thin line a heartbeat waits less than 0.7 s, and the line stays full', (t) => {
  for (const bytesPerMs of [32, 128, 1_250]) {
    const window = new CongestionWindow(STANDING)
    const { bytes, queueMs } = run(window, { bytesPerMs, delayMs: 25 }, 60_000)
    t.true(bytes > 0.95 * bytesPerMs * 60_000, `${bytes} at ${bytesPerMs}`)
    t.true(queueMs < 700, `${queueMs} ms at ${bytesPerMs}`)
  }
  const thinnest = new CongestionWindow(STANDING)
  run(thinnest, { bytesPerMs: 8, delayMs: 25 }, 60_000)
  t.true(thinnest.limitBytes < 1.5 * WINDOW_BYTES_MIN)
})

test('processors that are busy for 0.1 s at a time leave the window open', (t) => {
  const window = new CongestionWindow(STANDING)
  const { bytes } = run(window, { bytesPerMs: 100_000, delayMs: 1, busyMs: 100 }, 20_000)
  t.true(window.limitBytes >= WINDOW_BYTES_SMALL)
  t.true(bytes > 2_000 * 20_000, `${bytes}`)
})

test('processors that are busy for a second at a time are no queue where the kernel says so', (t) => {
  const window = new CongestionWindow(STANDING, () => 0)
  run(window, { bytesPerMs: 100_000, delayMs: 1, busyMs: 1_000 }, 60_000)
  t.is(window.limitBytes, WINDOW_BYTES_MAX)
})

test('on a middling line the queue settles near the target', (t) => {
  const window = new CongestionWindow(STANDING)
  const { bytes, queueMs } = run(window, { bytesPerMs: 8_000, delayMs: 10 }, 20_000)
  t.true(bytes > 0.95 * 8_000 * 20_000)
  t.true(queueMs > TARGET_DELAY_MS / 2 && queueMs < TARGET_DELAY_MS * 1.5, `${queueMs} ms`)
})

test('on a long fast line the window opens, since its own delay is no queue', (t) => {
  const window = new CongestionWindow(STANDING)
  run(window, { bytesPerMs: 100_000, delayMs: 150 }, 10_000)
  t.is(window.limitBytes, WINDOW_BYTES_MAX)
})

test('waiters are served in order, and what is given back serves the next', async (t) => {
  const window = new CongestionWindow(STANDING)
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
  t.is(window.underWayBytes, 0)
})

test('after a rest the window begins anew, since the line may have become thin', (t) => {
  let nowMs = 0
  const window = new CongestionWindow({ monotonicMs: () => nowMs })
  run(window, { bytesPerMs: 100_000, delayMs: 1 }, 200)
  window.release(window.underWayBytes)
  nowMs += REST_MS
  t.is(window.limitBytes, WINDOW_BYTES_MAX)
  nowMs += REST_MS
  t.is(window.pieceBytes, WINDOW_BYTES_MIN / 2)
  t.is(window.acquire(WINDOW_BYTES_MIN), undefined)
  t.not(window.acquire(1), undefined)
})
