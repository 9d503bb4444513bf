import test from 'ava'
import { systemClock } from '../../base/clock.ts'
import { MemoryLogStore } from '../../storage/memory-log-store.ts'
import { withMetrics } from './metrics.ts'

test('a log store with metrics still purges dropped entries', async (t) => {
  let purges = 0
  const store = Object.assign(new MemoryLogStore(), { purge: async () => void (purges += 1) })
  const sink = { count: () => {}, gauge: () => {}, timing: () => {} }
  await withMetrics(store, sink, systemClock).purge()
  t.is(purges, 1)
})
