import test from 'ava'
import { Lazy } from './lazy.ts'

test('the value is created once, and only when it is requested', async (t) => {
  let attempts = 0
  const lazy = new Lazy(() => Promise.resolve((attempts += 1)))
  t.is(await lazy.peek(), undefined)
  t.deepEqual(await Promise.all([lazy.get(), lazy.get(), lazy.peek()]), [1, 1, 1])
  t.is(await lazy.get(), 1)
})

test('a failure reaches the caller, and the next call tries again', async (t) => {
  let attempts = 0
  const lazy = new Lazy(() => {
    attempts += 1
    return attempts === 1 ? Promise.reject(new Error('too many open files')) : Promise.resolve('ok')
  })
  const [failing, peeked] = [lazy.get(), lazy.peek()]
  await t.throwsAsync(failing, { message: 'too many open files' })
  t.is(await peeked, undefined)
  t.is(await lazy.get(), 'ok')
})
