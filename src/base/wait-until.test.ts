import test from 'ava'
import { SimulatedClock } from '../raft/runtime/in-memory/simulated-clock.ts'
import { within } from './deadline.ts'
import { Listeners, type Subscribe } from './listeners.ts'
import { nextChange, waitUntil } from './wait-until.ts'

function source() {
  const listeners = new Listeners()
  const state = { subscriptions: 0 }
  const subscribe: Subscribe = (listener) => {
    const unsubscribe = listeners.subscribe(listener)
    state.subscriptions += 1
    return () => {
      state.subscriptions -= 1
      unsubscribe()
    }
  }
  return { state, sources: [subscribe], notify: () => listeners.notify() }
}

test('a wait ends at the change that makes its condition true, and unsubscribes', async (t) => {
  const { state, sources, notify } = source()
  const clock = new SimulatedClock()
  let count = 0
  const waiting = waitUntil(() => count === 2, { sources })
  for (const expected of [undefined, true]) {
    count += 1
    notify()
    const outcome = within(clock, 10, waiting)
    await clock.advance(10)
    t.is(await outcome, expected)
  }
  t.is(state.subscriptions, 0)
})

test('a wait returns false at its timeout, and throws the reason of its signal', async (t) => {
  const { state, sources } = source()
  const clock = new SimulatedClock()
  const timedOut = waitUntil(() => false, { sources, timeout: { clock, afterMs: 50 } })
  await clock.advance(50)
  t.false(await timedOut)
  const controller = new AbortController()
  const aborted = waitUntil(() => false, { sources, signal: controller.signal })
  controller.abort(new Error('stopped'))
  await t.throwsAsync(aborted, { message: 'stopped' })
  t.is(state.subscriptions, 0)
})

test('a change counts even if it comes before the caller waits for it', async (t) => {
  const { sources, notify } = source()
  using change = nextChange({ sources })
  notify()
  await t.notThrowsAsync(change.happened)
})
