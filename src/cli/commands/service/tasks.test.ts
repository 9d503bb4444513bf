import test from 'ava'
import { currentFirst, waitSubject } from './tasks.ts'

test('a running task is listed before a newer successor that was cancelled', (t) => {
  const task = (ID: string, DesiredState: string, day: number) =>
    ({ ID, DesiredState, CreatedAt: `2026-01-0${day}T00:00:00Z` }) as never
  const [old, current, cancelled] = [
    task('old', 'shutdown', 1),
    task('current', 'running', 2),
    task('cancelled', 'shutdown', 3),
  ]
  t.deepEqual([old, cancelled, current].toSorted(currentFirst), [current, cancelled, old])
})

test("a job's failed run is listed before an earlier one that completed", (t) => {
  const completed = { DesiredState: 'complete', JobIteration: {} } as never
  const failed = { DesiredState: 'shutdown', JobIteration: { Index: 1 } } as never
  t.deepEqual([completed, failed].toSorted(currentFirst), [failed, completed])
})

test('a reason that several tasks share is said to apply to each of them', (t) => {
  t.is(waitSubject(['db.1']), 'db.1')
  t.is(waitSubject(['db.1', 'web.1']), 'For each of db.1 and web.1')
})
