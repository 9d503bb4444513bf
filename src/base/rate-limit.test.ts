import test from 'ava'
import { SimulatedClock } from '../raft/runtime/in-memory/simulated-clock.ts'
import { RateLimit } from './rate-limit.ts'

/** Reads all of it; when each piece came, and how many bytes had come by then. */
async function read(
  clock: SimulatedClock,
  source: AsyncIterable<Uint8Array>,
  seen: { atMs: number; bytes: number }[] = [],
): Promise<typeof seen> {
  let bytes = 0
  for await (const piece of source) {
    bytes += piece.length
    seen.push({ atMs: clock.monotonicMs(), bytes })
  }
  return seen
}

test('bytes pass at the rate, in small pieces and equal shares', async (t) => {
  const clock = new SimulatedClock()
  const limit = new RateLimit(clock, 10_000)
  const startMs = clock.monotonicMs()
  const alone = read(clock, limit.paced([new Uint8Array(20_000)]))
  while (clock.monotonicMs() < startMs + 3_000) await clock.advance(10)
  const seen = await alone
  t.is(seen.at(-1)?.bytes, 20_000)
  for (const { atMs, bytes } of seen) {
    const allowed = ((atMs - startMs) / 1_000) * 10_000
    t.true(bytes <= allowed + 2_000, `${bytes} bytes after ${atMs - startMs} ms`)
  }
  const tookMs = (seen.at(-1)?.atMs ?? 0) - startMs
  t.true(tookMs >= 1_700 && tookMs <= 2_000, `${tookMs} ms`)

  const large = read(clock, limit.paced([new Uint8Array(10_000)]))
  const small = read(clock, limit.paced(Array.from({ length: 100 }, () => new Uint8Array(1_000))))
  const beganMs = clock.monotonicMs()
  while (clock.monotonicMs() < beganMs + 12_000) await clock.advance(10)
  const firstMs = ((await large).at(-1)?.atMs ?? 0) - beganMs
  t.true(firstMs >= 1_600 && firstMs <= 2_000, `half of the rate is its share: ${firstMs} ms`)
  t.is((await small).at(-1)?.bytes, 100_000)
})

test('who gives up does not wait, and nobody waits for an idle limit', async (t) => {
  const clock = new SimulatedClock()
  const limit = new RateLimit(clock, 1_000)
  await limit.take(1_000)
  const leaving = new AbortController()
  const waiting = limit.take(100, leaving.signal)
  leaving.abort(new Error('left'))
  await t.throwsAsync(waiting, { message: 'left' })
  await clock.advance(60_000)
  await limit.take(100)
  t.pass()
})
