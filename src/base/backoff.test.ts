import test from 'ava'
import { backoffMs } from './backoff.ts'

test('the delay starts at the minimum and doubles until it reaches the maximum', (t) => {
  const delays = [0, 1, 2, 3, 4].map((step) => backoffMs(step, { minMs: 100, maxMs: 500 }))
  t.deepEqual(delays, [100, 200, 400, 500, 500])
})

test('the delay stays at the maximum when the power of two overflows', (t) => {
  t.is(backoffMs(5_000, { minMs: 100, maxMs: 500 }), 500)
})
