import test from 'ava'
import { SimulatedClock } from '../raft/runtime/in-memory/simulated-clock.ts'
import { deadline, discountingStalls } from './deadline.ts'

test('a deadline that discounts stalls expires on time, unless the process stalls', async (t) => {
  const clock = new SimulatedClock()
  using punctual = deadline(discountingStalls(clock), 600, 'punctual')
  await clock.advance(599)
  t.false(punctual.signal.aborted)
  await clock.advance(1)
  t.true(punctual.signal.aborted)

  using stalled = deadline(discountingStalls(clock), 600, 'stalled')
  clock.stall(5_000)
  await clock.advance(400)
  t.false(stalled.signal.aborted)
  await clock.advance(200)
  t.true(stalled.signal.aborted)
})
