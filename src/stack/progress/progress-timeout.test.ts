import test from 'ava'
import type { TaskJson } from '../../api/services/task-json.ts'
import { slowStartError, startMessage } from '../../store/specs/start-time.ts'
import { ProgressTimeout, TIMEOUT_DEFAULT_MS } from './progress-timeout.ts'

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

test('a slow start extends the wait by an hour, unless it follows a crash', (t) => {
  const time = { allowedMs: 90_000, maxMs: 1_800_000 }
  const minutes = (Err: string, limitMs = TIMEOUT_DEFAULT_MS): number => {
    const tasks = [
      { CreatedAt: '1', Spec: {}, Status: { State: 'failed', Err } },
      { CreatedAt: '2', Spec: {}, Status: { State: 'starting', Message: startMessage(1) } },
    ].map((task) => ({ ...task, Status: { Timestamp: '', ...task.Status } }) as TaskJson)
    const timeout = new ProgressTimeout(0, limitMs)
    let count = 0
    while (!timeout.hasExpired(count * 60_000, { services: [], tasks, done: 0 })) count += 1
    return count
  }
  t.is(minutes(slowStartError(time)), 65)
  t.is(minutes(slowStartError(time), 60_000), 1)
  t.is(minutes('task: non-zero exit (1)'), 5)
})

test('a slow start is recognised early, whatever the timeout', (t) => {
  const Status = { State: 'starting', Message: startMessage(1), Timestamp: '' }
  const snapshot = {
    services: [],
    tasks: [{ CreatedAt: '1', Spec: {}, Status } as TaskJson],
    done: 0,
  }
  for (const limitMs of [0, 120_000, TIMEOUT_DEFAULT_MS]) {
    const timeout = new ProgressTimeout(0, limitMs)
    timeout.hasExpired(10_000, snapshot)
    t.false(timeout.isSlowStart)
    timeout.hasExpired(30_000, snapshot)
    t.true(timeout.isSlowStart)
  }
})
