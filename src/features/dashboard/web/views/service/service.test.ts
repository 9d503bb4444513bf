import test from 'ava'
import type { TaskSummary } from '../../../../../api/changes/change-json.ts'
import { timeline, withObservation } from '../task/timeline.ts'
import { changeText } from './change-text.ts'
import { updateProgress, slotsOf } from './slots.ts'

const at = (second: number): string => new Date(Date.UTC(2026, 0, 1, 0, 0, second)).toISOString()

function task(ID: string, fields: Partial<TaskSummary> = {}): TaskSummary {
  const state = { State: 'running', DesiredState: 'running', Message: 'started' } as const
  return {
    ID,
    ServiceID: 's',
    Slot: 1,
    NodeID: 'n1',
    Timestamp: at(0),
    CreatedAt: at(0),
    ...state,
    ...fields,
  }
}

test('a slot shows the task that should run, even if a newer one has failed', (t) => {
  const slots = slotsOf([
    task('ten', { Slot: 10 }),
    task('old', { Slot: 2 }),
    task('failed', { Slot: 2, CreatedAt: at(5), State: 'failed', DesiredState: 'shutdown' }),
  ])
  t.deepEqual(
    slots.map(({ current, attempts }) => [current.ID, attempts.map(({ ID }) => ID)]),
    [
      ['old', ['failed', 'old']],
      ['ten', ['ten']],
    ],
  )
})

test('a global service has a slot for each node', (t) => {
  const slots = slotsOf([task('b', { Slot: 0, NodeID: 'n2' }), task('a', { Slot: 0 })])
  t.deepEqual(
    slots.map(({ key }) => key),
    ['s/n1', 's/n2'],
  )
})

test('an update counts only running tasks of the current spec as updated', (t) => {
  const tasks = [
    task('new'),
    task('starting', { State: 'starting' }),
    task('stopping', { DesiredState: 'shutdown', IsOutdated: true }),
    task('ended', { State: 'shutdown', DesiredState: 'shutdown', IsOutdated: true }),
  ]
  t.deepEqual(updateProgress({ DesiredTasks: 2 }, tasks), { updated: 1, outdated: 1, total: 2 })
})

test('changed fields get readable names and units', (t) => {
  t.deepEqual(changeText({ Field: 'TaskTemplate.ContainerSpec.Env.KEY', After: '(hidden)' }), {
    name: 'Environment variable KEY',
    kind: 'added',
    before: '',
    after: '(hidden)',
  })
  t.like(changeText({ Field: 'TaskTemplate.Resources.Limits.MemoryBytes', Before: 2 ** 26 }), {
    kind: 'removed',
    before: '64MiB',
  })
  t.like(changeText({ Field: 'UpdateConfig.Delay', Before: 0, After: 90e9 }), {
    kind: 'changed',
    after: '1m30s',
  })
  t.is(
    changeText({ Field: 'TaskTemplate.ContainerSpec.Args', After: ['-c', 'a b'] }).after,
    "-c 'a b'",
  )
})

test('a timeline has only the steps that are known, in the order of the states', (t) => {
  const pending = task('a', { State: 'pending', Message: 'pending', Err: 'no suitable node' })
  const failed = task('a', { State: 'failed', Err: 'task: non-zero exit (1)', Timestamp: at(9) })
  const seen = [pending, { ...pending }, failed].reduce(withObservation, [])
  t.deepEqual(
    timeline(seen, at(3)).map(({ title, reason }) => `${title}: ${reason}`),
    [
      'created: ',
      'pending: no suitable node',
      'container started: ',
      'failed: task: non-zero exit (1)',
    ],
  )
  t.deepEqual(
    timeline([failed], '0001-01-01T00:00:00Z').map(({ title }) => title),
    ['created', 'failed'],
  )
})
