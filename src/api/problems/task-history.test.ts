import test from 'ava'
import type { RestartPolicy } from '../../store/specs/spec.ts'
import type { TaskFacts } from './facts.ts'
import { finalTasks, taskReason } from './task-history.ts'

/** Builds a slot's history from `DESIRED STATE` pairs. Each task lives for 10 s. */
function history(policy: RestartPolicy, ...states: readonly string[]): TaskFacts[] {
  return states.map((pair, index) => {
    const [DesiredState, State] = pair.split(' ')
    const changedMs = (index + Number(State !== 'running')) * 10_000
    const Err = State === 'failed' ? 'task: non-zero exit (1)' : undefined
    return {
      ID: String(index),
      Slot: 1,
      CreatedAt: new Date(index * 10_000).toISOString(),
      Spec: { RestartPolicy: policy },
      DesiredState,
      Status: { State, Err, Timestamp: new Date(changedMs).toISOString() },
    } as TaskFacts
  })
}

function latestReason(tasks: readonly TaskFacts[], nowMs = 0): string | undefined {
  return tasks.map((task) => taskReason(task, tasks, nowMs)).at(-1)
}

test('a task is final only if the swarm has given up on its slot', (t) => {
  const count = (policy: RestartPolicy, ...states: readonly string[]): number =>
    finalTasks(history(policy, ...states)).length
  t.is(count({ Condition: 'none' }, 'shutdown failed'), 1)
  t.is(count({ Condition: 'on-failure' }, 'shutdown failed', 'shutdown complete'), 1)
  t.is(count({ Condition: 'none' }, 'running failed'), 0)
  t.is(count({ Condition: 'none' }, 'shutdown shutdown'), 0)
  t.is(count({ MaxAttempts: 1 }, 'shutdown failed', 'running ready'), 0)
  t.is(count({}, 'shutdown failed'), 0)
})

test('a task that is not running is explained by the one just before it', (t) => {
  const restarting = ['shutdown complete', 'running ready']
  t.is(latestReason(history({}, ...restarting)), 'restarting; the program exited with status 0')
  t.is(latestReason(history({ Condition: 'on-failure' }, ...restarting)), '')
  t.is(latestReason(history({}, 'shutdown failed', 'shutdown shutdown', 'running ready')), '')
})

test('a restart loop is reported until a task has stayed up', (t) => {
  const tasks = history({}, 'shutdown failed', 'shutdown failed', 'running running')
  t.is(latestReason(tasks, 25_000), 'keeps restarting; last error: task: non-zero exit (1)')
  t.is(latestReason(tasks, 51_000), '')
  t.is(latestReason(tasks.slice(1), 25_000), '')
})

test("a job's run is judged without the earlier runs", (t) => {
  const runs = (...states: readonly string[]): TaskFacts[] =>
    history({ Condition: 'none' }, ...states).map((task, Index) => {
      return Object.assign(task, { JobIteration: { Index } })
    })
  t.like(finalTasks(runs('complete complete', 'shutdown failed')), [{ ID: '1' }])
  t.deepEqual(finalTasks(runs('shutdown failed', 'complete complete')), [])
  t.is(latestReason(runs('shutdown failed', 'complete starting')), '')
})

test('a restart loop ends as soon as another version runs', (t) => {
  const tasks = history({}, 'shutdown failed', 'shutdown failed', 'running running').map(
    (task, index) => Object.assign(task, { specVersion: index < 2 ? 1 : 2 }),
  )
  t.is(latestReason(tasks, 25_000), '')
})
