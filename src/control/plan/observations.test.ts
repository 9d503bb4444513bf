/* Tests what a leader keeps in memory, and for how long. */
import test from 'ava'
import { ipv4Number } from '../../base/ipv4.ts'
import type { Task, TaskState } from '../../store/tables/tasks.ts'
import { taskDraft } from '../../store/testing/fixtures.ts'
import { FAILURE_WINDOW_MS, Observations } from './observations.ts'

const MINUTE_MS = 60_000

function task(id: string, state: TaskState, fields: Partial<Task> = {}): Task {
  const meta = { version: 1, createdVersion: 1, createdAt: '', updatedAt: '' }
  const status = { state, timestamp: '', message: '' }
  return { ...taskDraft(id, { nodeId: 'n1', status }), meta, ...fields }
}

test('failures of old service versions are forgotten when they expire', (t) => {
  const observations = new Observations(0)
  for (let version = 1; version <= 1_000; version += 1) {
    const failed = task(`t${version}`, 'failed', { specVersion: version })
    observations.onTask(undefined, failed, version * MINUTE_MS)
    observations.onTask(failed, undefined, version * MINUTE_MS)
  }
  t.is(observations.size, FAILURE_WINDOW_MS / MINUTE_MS)
  const nowMs = 1_000 * MINUTE_MS
  const failuresOf = (specVersion: number): number =>
    observations.recentFailures('n1', task('t', 'pending', { specVersion }), nowMs)
  t.deepEqual([994, 995, 996, 1_000].map(failuresOf), [0, 0, 1, 1])
})

test('a version that keeps failing is remembered while newer versions also fail', (t) => {
  const observations = new Observations(0)
  for (let minute = 0; minute < 20; minute += 1) {
    const nowMs = minute * MINUTE_MS
    observations.onTask(undefined, task(`a${minute}`, 'failed', { specVersion: 1 }), nowMs)
    const other = task(`b${minute}`, 'failed', { specVersion: minute + 2 })
    observations.onTask(undefined, other, nowMs)
  }
  const pending = task('t', 'pending', { specVersion: 1 })
  t.is(observations.recentFailures('n1', pending, 19 * MINUTE_MS), FAILURE_WINDOW_MS / MINUTE_MS)
})

test('nothing is kept for removed tasks and nodes', (t) => {
  const observations = new Observations(0)
  for (let number = 0; number < 100; number += 1) {
    const nodeId = `n${number}`
    const running = task(`t${number}`, 'running', { nodeId })
    observations.onTask(undefined, running, number)
    observations.recordAddress(nodeId, ipv4Number('10.0.0.2'))
    observations.onTask(running, undefined, number)
    observations.forgetNode(nodeId)
  }
  t.is(observations.size, 0)
})

test('the address of a task deleted before it finished is not reused immediately', (t) => {
  const observations = new Observations(0)
  for (const address of ['10.0.0.4', '10.0.0.3']) {
    observations.delayAddressReuse(task(address, 'running', { address }))
  }
  t.is(observations.lastAddress('n1'), ipv4Number('10.0.0.4'))
  observations.delayAddressReuse(task('t', 'shutdown', { address: '10.0.0.9' }))
  t.is(observations.lastAddress('n1'), ipv4Number('10.0.0.4'))
})
