import test from 'ava'
import { wrongChoice } from './branches.ts'

/** Ten rows a second. */
const rows = (fromSeconds: number, toSeconds: number): number[] =>
  Array.from({ length: (toSeconds - fromSeconds) * 10 }, (_, row) => fromSeconds * 1e3 + row * 100)

test('a branch that clients used for long must not lose to one that they hardly used', (t) => {
  t.is(
    wrongChoice({ lostMs: rows(10, 30), wonMs: rows(0, 1), turnMs: 31_000 }),
    'a branch with 200 new rows lost to one with 10',
  )
})

test('rows that the winner received after the meeting do not justify its win', (t) => {
  t.truthy(wrongChoice({ lostMs: rows(0, 20), wonMs: rows(21, 90), turnMs: 21_000 }))
  t.is(wrongChoice({ lostMs: rows(0, 20), wonMs: rows(21, 90), turnMs: 80_000 }), undefined)
})

test('either of two similar branches may win, and so may a standby after a short run', (t) => {
  t.is(wrongChoice({ lostMs: rows(0, 30), wonMs: rows(0, 20), turnMs: 30_000 }), undefined)
  t.is(wrongChoice({ lostMs: rows(0, 4), wonMs: [], turnMs: 20_000 }), undefined)
})
