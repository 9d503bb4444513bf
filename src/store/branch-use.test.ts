import test from 'ava'
import * as fc from 'fast-check'
import { UNUSED, isWorthStoring, outweighs, type BranchUse } from './branch-use.ts'

const use = (requests: number, seconds: number, uncounted = 0): BranchUse => {
  return { requests, serviceMs: seconds * 1000, uncountedMs: uncounted * 1000 }
}

test('two branches never outweigh each other', (t) => {
  const anyUse = fc
    .tuple(fc.nat(200), fc.nat(20_000), fc.nat(20_000))
    .map(([requests, counted, uncounted]) => use(requests, counted + uncounted, uncounted))
  const property = fc.property(anyUse, anyUse, (a, b) => !(outweighs(a, b) && outweighs(b, a)))
  t.notThrows(() => fc.assert(property, { numRuns: 5_000 }))
})

test('requests decide before time, and a small lead decides nothing', (t) => {
  const winner = (a: BranchUse, b: BranchUse) => (outweighs(a, b) ? 'a' : outweighs(b, a) && 'b')
  t.is(winner(use(1, 0), use(0, 600)), 'a')
  t.is(winner(use(105, 60), use(100, 600)), 'b')
  t.is(winner(use(105, 60), use(100, 50)), false)
  t.is(winner(use(10, 0), use(0, 7 * 86_400)), 'b', 'stray requests against a week of work')
  t.is(winner(use(50, 60), use(0, 600, 600)), 'b', 'a node that cannot count')
})

test('a year of use costs a few hundred writes', (t) => {
  let [stored, writes] = [UNUSED, 0]
  for (let seconds = 2; seconds < 365 * 86_400; seconds += 20) {
    if (!isWorthStoring(use(seconds * 10, seconds), stored)) continue
    stored = use(seconds * 10, seconds)
    writes += 1
  }
  t.true(writes > 10 && writes < 300)
})
