import test from 'ava'
import { withTimeLimit } from './time-limit.ts'

test('a computation returns its result or its own error', (t) => {
  t.is(
    withTimeLimit('outer', () => withTimeLimit('inner', () => 1) + 1),
    2,
  )
  const error = new RangeError('own')
  t.throws(
    () =>
      withTimeLimit('input', () => {
        throw error
      }),
    { is: error },
  )
})

test('a computation that has had to wait gets more time', (t) => {
  const waitForOthers = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2_100)
  t.is(withTimeLimit('input', waitForOthers), 'timed-out')
})

test('a regular expression that would never finish is interrupted', (t) => {
  t.throws(() => withTimeLimit('filter', () => /(a+)+b/.test('a'.repeat(100))), {
    code: 'INVALID_ARGUMENT',
    message: /^filter: too complex/,
  })
})
