/** Checks that the crash test's history checker detects every kind of violation. */
import test from 'ava'
import { History } from './history.ts'
import { extendDigest } from './ledger.ts'
import { KEYS } from './protocol.ts'

function computeDigest(values: readonly number[]): number {
  return values.reduce(extendDigest, 0)
}

/** Acknowledges the values 1, 2 and 3 at positions 0, 1 and 2, in sequence. */
function historyWithThreeWrites(): History {
  const history = new History()
  for (const value of [1, 2, 3]) history.onWritten(value, value - 1, history.beginWrite(value))
  return history
}

function read(history: History, values: readonly number[]): readonly string[] {
  history.onTail(values, computeDigest(values), history.begin())
  return history.violations
}

test('a valid history passes, even with unknown outcomes and late responses', (t) => {
  const history = historyWithThreeWrites()
  const early = history.begin()
  const late = history.beginWrite(4)
  history.beginWrite(5)
  history.onRejected(5)
  history.onRead({ key: 3, last: 3 }, 4, early)
  t.deepEqual(read(history, [1, 2, 3, 4]), [])
  history.onWritten(4, 3, late)
  history.onRead({ key: 4, last: 4 }, 4, history.begin())
  t.deepEqual(history.violations, [])
  t.is(history.acknowledgedWrites, 4)
})

test('a missing acknowledged write is detected', (t) => {
  t.regex(read(historyWithThreeWrites(), [1, 2]).join(), /3 were seen/)
  const history = historyWithThreeWrites()
  history.beginWrite(4)
  t.regex(read(history, [1, 4, 3]).join(), /acknowledged write 2 is lost/)
})

test('a write that is lost after being read is detected', (t) => {
  const history = historyWithThreeWrites()
  read(history, [1, 2, 3])
  history.beginWrite(4)
  history.onTail([4], computeDigest([1, 3, 3, 4]), history.begin())
  t.regex(history.violations.join(), /values before 4 have changed/)
})

test('a duplicated, moved or rejected write in the ledger is detected', (t) => {
  t.regex(read(historyWithThreeWrites(), [1, 2, 3, 2]).join(), /value 2 took effect twice/)
  t.regex(read(historyWithThreeWrites(), [2, 1, 3]).join(), /value 2 moved from position 1 to 0/)
  const history = historyWithThreeWrites()
  history.beginWrite(4)
  history.onRejected(4)
  t.regex(read(history, [1, 2, 3, 4]).join(), /value 4 was rejected, but took effect/)
  t.regex(read(historyWithThreeWrites(), [1, 2, 3, 9]).join(), /value 9 was never written/)
})

test('two writes at one position and reordered writes are detected', (t) => {
  const history = historyWithThreeWrites()
  history.onWritten(4, 2, history.beginWrite(4))
  t.regex(history.violations.join(), /3 and 4 both got position 2/)
  t.regex(history.violations.join(), /got position 2, but 3 values had already been seen/)
})

test('a stale read is detected, but a read concurrent with the write is allowed', (t) => {
  const history = historyWithThreeWrites()
  const overlapping = history.begin()
  history.onWritten(4, 3, history.beginWrite(4))
  history.onRead({ key: 1, last: 1 }, 3, overlapping)
  t.deepEqual(history.violations, [])
  history.onRead({ key: 1, last: 1 }, 3, history.begin())
  t.regex(history.violations.join(), /stale read of key 1: 3 values, but 4 had already been seen/)
})

test('a read that does not return the latest value of its key is detected', (t) => {
  const checked = historyWithThreeWrites()
  read(checked, [1, 2, 3])
  checked.onRead({ key: 2, last: 0 }, 3, checked.begin())
  t.regex(checked.violations.join(), /key 2 had 2 at 3, a read returned 0/)
  const unchecked = historyWithThreeWrites()
  unchecked.onWritten(1 + KEYS, 3, unchecked.beginWrite(1 + KEYS))
  unchecked.onRead({ key: 1, last: 1 }, 4, unchecked.begin())
  t.regex(read(unchecked, [1, 2, 3, 1 + KEYS]).join(), /key 1 had 62 at 4, a read returned 1/)
})

test('a value that is read before its write starts is detected', (t) => {
  const history = historyWithThreeWrites()
  history.onRead({ key: 0, last: 0 }, 4, history.begin())
  history.beginWrite(4)
  t.regex(read(history, [1, 2, 3, 4]).join(), /before all were written/)
})
