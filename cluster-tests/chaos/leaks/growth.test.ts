import test from 'ava'
import { ROUNDS_MIN, findGrowth, type Measurements } from './growth.ts'

const MIB = 2 ** 20

/** Builds the snapshots of a default-length run with the single scope `n1`. */
function buildSnapshots(measure: (round: number) => Measurements): { readonly n1: Measurements }[] {
  return Array.from({ length: 12 }, (_, round) => ({ n1: measure(round) }))
}

test('a leak that occurs in every round is reported with its scope and its start and end values', (t) => {
  const snapshots = buildSnapshots((round) => ({ links: 5 + round, routes: 9 }))
  t.deepEqual(findGrowth(snapshots), [
    { scope: 'n1', metric: 'links', from: 9, to: 14, allowed: 1 },
  ])
  t.is(findGrowth(snapshots.slice(0, ROUNDS_MIN)).length, 1, 'the shortest run must detect it too')
})

test('a leak in every other round is detected', (t) => {
  const snapshots = buildSnapshots((round) => ({ links: 5 + Math.floor(round / 2) }))
  t.is(findGrowth(snapshots).length, 1)
})

test('warm-up growth and brief spikes are not reported', (t) => {
  const snapshots = buildSnapshots((round) => ({
    a: Math.min(round, 2),
    b: round % 3 === 0 ? 50 : 0,
  }))
  t.deepEqual(findGrowth(snapshots), [])
})

test('memory may fluctuate but must not keep growing', (t) => {
  const heap = (bytesPerRound: number) => (round: number) => {
    return { 'bytes of objects': 40 * MIB + round * bytesPerRound }
  }
  t.deepEqual(findGrowth(buildSnapshots(heap(10_000))), [])
  t.is(findGrowth(buildSnapshots(heap(MIB)))[0]?.metric, 'bytes of objects')
})
