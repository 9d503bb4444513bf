import test from 'ava'
import { SwarmError } from '../base/errors.ts'
import type { Task } from '../store/tables/tasks.ts'
import { planRetryDelayMs } from './plan-retries.ts'

function isRetried(origin: 'local' | 'store', isFailing: boolean, attempt: number): boolean {
  const task = { spec: { ContainerSpec: { Image: 'app:1' } } } as Task
  const failure = { error: new SwarmError('UNAVAILABLE', 'not now'), attempt }
  return planRetryDelayMs({ isFailing: () => isFailing }, { task, origin }, failure) !== undefined
}

test('only a task that no leader knows keeps waiting for its runtime', (t) => {
  t.true(isRetried('store', true, 1))
  t.false(isRetried('store', true, 100))
  t.true(isRetried('local', true, 100))
  t.false(isRetried('local', false, 100))
})
