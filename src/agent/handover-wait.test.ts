import { setImmediate } from 'node:timers/promises'
import test from 'ava'
import { ManualClock } from '../control/testing/manual-clock.ts'
import { OLD_TASK_WAIT_MS } from '../store/specs/task-handover.ts'
import type { Task } from '../store/tables/tasks.ts'
import { untilSlotFree } from './handover-wait.ts'
import { TestCluster } from './testing/test-cluster.ts'

/** Starts to wait on node `b` for an old task on `nodeId`, which by default is stopping. */
async function startWaiting(nodeId: 'a' | 'b', old: Partial<Task> = { desiredState: 'shutdown' }) {
  const [cluster, clock] = [new TestCluster(), new ManualClock()]
  await cluster.bootstrap('a', '10.0.0.0/24')
  const spec = { ContainerSpec: { Image: 'web:1' } }
  const task = cluster.task(await cluster.assign(nodeId, spec, old))
  const next = cluster.task(
    await cluster.assign('b', spec, { handover: {}, specVersion: task.specVersion + 1 }),
  )
  const released = Promise.withResolvers<void>()
  const runner = { task, status: task.status, untilReleased: () => released.promise }
  const components = {
    store: cluster.store,
    clock,
    runners: () => (nodeId === 'b' ? [runner] : []),
  }
  const waiting = untilSlotFree(components, next, new AbortController().signal)
  return {
    clock,
    isFree: () => Promise.race([waiting.then(() => true), setImmediate(false)]),
    stopOld: async () => {
      runner.status = { ...task.status, state: 'shutdown' }
      if (nodeId === 'b') released.resolve()
      else
        await cluster.propose([{ type: 'observeTask', id: task.id, nodeId, status: runner.status }])
    },
  }
}

test('an old task on the same node is awaited however long it takes', async (t) => {
  const { clock, isFree, stopOld } = await startWaiting('b')
  await clock.advance(2 * OLD_TASK_WAIT_MS)
  t.false(await isFree())
  await stopOld()
  t.true(await isFree())
})

test('an old task on another node is awaited until it is reported, or for a minute', async (t) => {
  const [reported, silent] = [await startWaiting('a'), await startWaiting('a')]
  t.false(await reported.isFree())
  await reported.stopOld()
  t.true(await reported.isFree())
  await silent.clock.advance(OLD_TASK_WAIT_MS)
  t.true(await silent.isFree())
})

test('an update waits for a restarted task with the old spec, but not for a standby', async (t) => {
  const standby = { pairId: 'pair', partnerNodeId: 'b', turn: 0, delayMs: 3_000 }
  t.false(await (await startWaiting('a', {})).isFree())
  t.true(await (await startWaiting('a', { standby })).isFree())
})
