import test from 'ava'
import { SwarmError } from '../base/errors.ts'
import { planRetryDelayMs } from './plan-retries.ts'

function isRetried(origin: 'local' | 'store', attempt: number): boolean {
  const failure = { error: new SwarmError('UNAVAILABLE', 'not now'), attempt }
  return planRetryDelayMs({ origin }, failure) !== undefined
}

test('only a task that no leader knows keeps waiting', (t) => {
  t.true(isRetried('store', 1))
  t.false(isRetried('store', 100))
  t.true(isRetried('local', 100))
})
