import test, { type ExecutionContext } from 'ava'
import { SwarmError } from '../../../base/errors.ts'
import type { Labels } from '../../../store/specs/spec.ts'
import { COPY_AGE_LABEL, COPY_INTERVAL_LABEL } from '../../../store/specs/volume-failover.ts'
import { copyIntervalMs } from '../../../store/specs/volume-failover.ts'
import { TestPair } from '../testing/test-pair.ts'

const MINUTE_MS = 60_000

async function setUp(t: ExecutionContext, labels?: Labels) {
  const pair = await TestPair.start(labels)
  t.teardown(() => pair[Symbol.asyncDispose]())
  let rows = ''
  /** Makes a copy for each pause, and returns the interval in whole minutes. */
  const copy = async (...pausesMs: readonly number[]): Promise<number> => {
    for (const pauseMs of pausesMs) {
      pair.disks.pauseMs = pauseMs
      pair.disks.write('a/db/rows', (rows += 'x'))
      await pair.connect()
    }
    return Math.floor((pair.a.copy.pace?.intervalMs ?? NaN) / MINUTE_MS)
  }
  return { pair, copy }
}

test('one long pause delays the next copy by five minutes, and repeated ones by more', async (t) => {
  const { pair, copy } = await setUp(t)
  t.is(await copy(MINUTE_MS), 5)
  t.true((await copy(MINUTE_MS, MINUTE_MS)) >= 100)
  t.true(pair.a.nextPassMs > 90 * MINUTE_MS)
  t.like(pair.a.copy.pace, { isStretched: true, pausedShare: undefined })
  await copy(0)
  t.like(pair.a.copy.pace, { intervalMs: copyIntervalMs({}), isStretched: false })
})

test('a stretched interval makes a copy neither overdue nor old, even after a reboot', async (t) => {
  const { pair, copy } = await setUp(t)
  const minutes = await copy(MINUTE_MS, MINUTE_MS)
  pair.disconnect()
  await pair.b.reboot()
  pair.skippedMs += minutes * MINUTE_MS
  t.like(pair.a.copy, { state: 'current', error: undefined })
  t.like(pair.b.copy, { state: 'current', error: undefined, isOld: false })
  pair.skippedMs += 15 * MINUTE_MS
  t.regex(String(pair.b.copy.error), /overdue/)
})

test('an interval that the user has set is obeyed, and its pauses are reported', async (t) => {
  const { pair, copy } = await setUp(t, { [COPY_INTERVAL_LABEL]: '10m' })
  t.is(await copy(MINUTE_MS, MINUTE_MS, MINUTE_MS), 10)
  t.true((pair.a.copy.pace?.pausedShare ?? 0) >= 0.1)
})

test('the interval stays within half of the maximum age', async (t) => {
  const { pair, copy } = await setUp(t, { [COPY_AGE_LABEL]: '20m' })
  t.is(await copy(MINUTE_MS, MINUTE_MS, MINUTE_MS), 10)
  t.true(pair.a.nextPassMs <= 10 * MINUTE_MS)
  t.not(pair.a.copy.pace?.pausedShare, undefined)
})

test('a copy that fails after a long pause waits too, but a takeover does not', async (t) => {
  const { pair, copy } = await setUp(t)
  await copy(MINUTE_MS)
  pair.beforeMessage = (type) => {
    if (type === 'build') throw new SwarmError('STORAGE_FULL', 'the disk is full')
  }
  await copy(MINUTE_MS)
  t.regex(String(pair.a.copy.error), /the disk is full/)
  t.is(pair.a.nextPassMs, 8 * MINUTE_MS)
  pair.beforeMessage = () => undefined
  await pair.a.yieldToStandby('request')
  t.like(pair.a.copy, { granted: 'request', error: undefined })
})

test('a copy that fails is repeated before the last one exceeds the maximum age', async (t) => {
  const { pair, copy } = await setUp(t, { [COPY_AGE_LABEL]: '20m' })
  await copy(MINUTE_MS, MINUTE_MS)
  pair.skippedMs += 10 * MINUTE_MS
  pair.beforeMessage = (type) => {
    if (type === 'build') throw new SwarmError('STORAGE_FULL', 'the disk is full')
  }
  await copy(MINUTE_MS)
  t.regex(String(pair.a.copy.error), /the disk is full/)
  pair.skippedMs += pair.a.nextPassMs + MINUTE_MS
  t.is(pair.b.copy.state, 'current')
})
