import test from 'ava'
import type { TaskJson } from '../../api/services/task-json.ts'
import { ProgressTimeout } from './progress-timeout.ts'

function expires(fields: Partial<TaskJson>): boolean {
  const Status = { State: 'preparing', Err: 'no node could send it' }
  const tasks = [
    { ServiceID: 'web', Slot: 1, DesiredState: 'ready', Status, ...fields } as TaskJson,
  ]
  return new ProgressTimeout(0, 1_000).hasExpired(2_000, { services: [], tasks, done: 0 })
}

test('a download that has resumed after an error does not time out', (t) => {
  t.true(expires({}))
  t.false(expires({ SkeinImageFetch: { CurrentBytes: 1, TotalBytes: 9, Sources: ['n1'] } }))
})
