import { readFileSync } from 'node:fs'
import test from 'ava'
import { SwarmError } from '../../base/errors.ts'
import { describeError } from './open-log.ts'

test('an operational error is logged with its causes, but without a stack', (t) => {
  const cause = t.throws(() => readFileSync('/dev/null/file'))
  t.like(describeError({ err: cause }), { err: cause.message, stack: undefined })
  t.deepEqual(
    describeError({ task: 'a', err: new SwarmError('UNAVAILABLE', 'image', { cause }) }),
    {
      task: 'a',
      err: `image: ${cause.message}`,
      errorCode: 'UNAVAILABLE',
      stack: undefined,
    },
  )
})

test('a bug is logged with its stack, even if another error wraps and quotes it', (t) => {
  const cause = new TypeError('x is not a function')
  const wrapper = new SwarmError('INTERNAL', `cannot start (${cause.message})`, { cause })
  for (const err of [cause, wrapper]) {
    t.like(describeError({ err }), { err: err.message, stack: cause.stack })
  }
})
