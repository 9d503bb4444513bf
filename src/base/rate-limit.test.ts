import test from 'ava'
import { SimulatedClock } from '../raft/runtime/in-memory/simulated-clock.ts'
import { RateLimit } from './rate-limit.ts'

/** Reads the whole source, recording the time and the running total after each piece. */
async function read(
  clock: SimulatedClock,
  source: AsyncIterable<Uint8Array>,
  samples: { atMs: number; bytes: number }[] = [],
): Promise<typeof samples> {
  let bytes = 0
  for await (const piece of source) {
    bytes += piece.length
    samples.push({ atMs: clock.monotonicMs(), bytes })
  }
  return samples
}

test('data is sent at the configured rate, in small pieces, and streams share the rate equally', async (t) => {
  const clock = new SimulatedClock()
  const limit = new RateLimit(clock, 10_000)
  const startMs = clock.monotonicMs()
  const singleStream = read(clock, limit.throttle([new Uint8Array(20_000)]))
  while (clock.monotonicMs() < startMs + 3_000) await clock.advance(10)
  const samples = await singleStream
  t.is(samples.at(-1)?.bytes, 20_000)
  for (const { atMs, bytes } of samples) {
    const allowed = ((atMs - startMs) / 1_000) * 10_000
    t.true(bytes <= allowed + 2_000, `${bytes} bytes after ${atMs - startMs} ms`)
  }
  const elapsedMs = (samples.at(-1)?.atMs ?? 0) - startMs
  t.true(elapsedMs >= 1_700 && elapsedMs <= 2_000, `${elapsedMs} ms`)

  const large = read(clock, limit.throttle([new Uint8Array(10_000)]))
  const small = read(
    clock,
    limit.throttle(Array.from({ length: 100 }, () => new Uint8Array(1_000))),
  )
  const sharedStartMs = clock.monotonicMs()
  while (clock.monotonicMs() < sharedStartMs + 12_000) await clock.advance(10)
  const firstMs = ((await large).at(-1)?.atMs ?? 0) - sharedStartMs
  t.true(
    firstMs >= 1_600 && firstMs <= 2_000,
    `each of two streams gets half the rate: ${firstMs} ms`,
  )
  t.is((await small).at(-1)?.bytes, 100_000)
})

test('an aborted caller stops waiting, and there is no delay after an idle period', async (t) => {
  const clock = new SimulatedClock()
  const limit = new RateLimit(clock, 1_000)
  await limit.take(1_000)
  const controller = new AbortController()
  const waiting = limit.take(100, controller.signal)
  controller.abort(new Error('left'))
  await t.throwsAsync(waiting, { message: 'left' })
  await clock.advance(60_000)
  await limit.take(100)
  t.pass()
})
