import test from 'ava'
import * as fc from 'fast-check'
import { anyCanaryWorld, runCanaryWorld } from '../testing/canary-world.ts'

test('a version that was rolled back does not spread during the next canary phase', async (t) => {
  const events = [
    { type: 'rejectPlan' },
    { type: 'rollback', target: 0 },
    { type: 'deploy', behaviour: 'wait' },
    { type: 'node', target: 3, do: 'drain' },
  ] as const
  const world = { kind: 'no download first', isTimed: false, seed: 17, latencyMs: 35 } as const
  await t.notThrowsAsync(runCanaryWorld({ ...world, events: [...events] }))
})

test('no version leaves the canaries before its promotion, whatever happens', async (t) => {
  await fc.assert(fc.asyncProperty(anyCanaryWorld, runCanaryWorld), { numRuns: 10 })
  t.pass()
})
