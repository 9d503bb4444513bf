/* A few random worlds, and those that once failed. `convergence.integration.test.ts` runs many more. */
import test from 'ava'
import * as fc from 'fast-check'
import { FIRST_FORMAT } from '../../store/format.ts'
import { converge } from '../testing/random-world.ts'
import { anyEvent } from '../testing/world-events.ts'

test('services converge in a few random worlds', async (t) => {
  const property = fc.asyncProperty(
    fc.array(anyEvent, { minLength: 3, maxLength: 18 }),
    fc.integer({ min: 1, max: 1_000_000 }),
    (events, seed) => converge(events, seed, 7),
  )
  await t.notThrowsAsync(fc.assert(property, { numRuns: 5 }))
})

/** Regression cases that once violated the property. */
const REGRESSIONS: Readonly<Record<string, Parameters<typeof converge>>> = {
  'an update while the first task on a volume is starting': [
    [
      {
        type: 'create',
        replicas: 1,
        port: 0,
        maxPerNode: 0,
        order: 'start-first',
        data: 'movable',
      },
      { type: 'rejectPlan' },
    ],
    1,
    7,
  ],
  'an eviction in a pass that is too small to record the volume': [
    [
      { type: 'capacity', do: 'smallPasses', target: 0 },
      { type: 'create', replicas: 2, port: 0, maxPerNode: 0, order: 'start-first' },
      {
        type: 'create',
        replicas: 1,
        port: 0,
        maxPerNode: 0,
        order: 'start-first',
        data: 'movable',
      },
      { type: 'label', target: 0, disk: 'hdd' },
      { type: 'leader' },
      { type: 'silence', target: 0, silent: false },
      { type: 'silence', target: 0, silent: false },
      { type: 'label', target: 0, disk: 'hdd' },
      { type: 'capacity', do: 'spread', target: 0 },
      { type: 'disableRestarts', target: 0 },
      { type: 'label', target: 1, disk: 'hdd' },
      { type: 'capacity', do: 'relax', target: 0 },
    ],
    1,
    35,
  ],
  'an update while a task waits for its restart on a full node': [
    [
      { type: 'create', replicas: 5, port: 0, maxPerNode: 1, order: 'start-first' },
      { type: 'disableRestarts', target: 5 },
      { type: 'create', replicas: 0, port: 0, maxPerNode: 0, order: 'start-first' },
      { type: 'kill', target: 4 },
      { type: 'rejectPlan' },
      { type: 'rejectPlan' },
    ],
    865_466,
    0,
    FIRST_FORMAT,
  ],
  'a restart that races with an update stopping the same task': [
    [
      { type: 'create', replicas: 5, port: 0, maxPerNode: 2, order: 'stop-first' },
      { type: 'disableRestarts', target: 16 },
      { type: 'image', target: 0, version: 2 },
      { type: 'leader' },
      { type: 'wait', durationMs: 300 },
      { type: 'node', target: 0, do: 'drain' },
      { type: 'wait', durationMs: 12_000 },
      { type: 'kill', target: 3 },
      { type: 'wait', durationMs: 1 },
      { type: 'node', target: 0, do: 'drain' },
      { type: 'rejectPlan' },
    ],
    604_149,
    35,
    FIRST_FORMAT,
  ],
  'a restart on a node whose capacity the leader is about to reassign': [
    [
      { type: 'create', replicas: 4, port: 0, maxPerNode: 1, order: 'start-first' },
      { type: 'image', target: 0, version: 2 },
      { type: 'scale', target: 0, replicas: 5 },
      { type: 'disableRestarts', target: 0 },
      { type: 'kill', target: 0 },
      { type: 'loseResponse' },
      { type: 'scale', target: 0, replicas: 4 },
      { type: 'scale', target: 0, replicas: 5 },
    ],
    119_138,
    7,
    FIRST_FORMAT,
  ],
  'a drain while the first task on a pinned volume is starting': [
    [
      {
        type: 'create',
        replicas: 0,
        port: 0,
        maxPerNode: 0,
        order: 'start-first',
        data: 'movable',
      },
      { type: 'wait', durationMs: 300 },
      { type: 'create', replicas: 1, port: 0, maxPerNode: 0, order: 'start-first', data: 'pinned' },
      { type: 'create', replicas: 0, port: 0, maxPerNode: 0, order: 'start-first' },
      { type: 'node', target: 0, do: 'drain' },
      { type: 'rejectPlan' },
      { type: 'scale', target: 0, replicas: 0 },
    ],
    1,
    35,
  ],
  'a drain that ends while the replacement of a starting task is being proposed': [
    [
      {
        type: 'create',
        replicas: 0,
        port: 0,
        maxPerNode: 0,
        order: 'start-first',
        data: 'movable',
      },
      { type: 'wait', durationMs: 300 },
      {
        type: 'create',
        replicas: 1,
        port: 0,
        maxPerNode: 0,
        order: 'start-first',
        data: 'movable',
      },
      { type: 'create', replicas: 0, port: 0, maxPerNode: 0, order: 'start-first' },
      { type: 'node', target: 0, do: 'drain' },
      { type: 'scale', target: 0, replicas: 0 },
      { type: 'node', target: 0, do: 'active' },
      { type: 'rejectPlan' },
      { type: 'scale', target: 0, replicas: 0 },
    ],
    1,
    35,
  ],
}

// A world that failed in an older format also runs in the latest one.
for (const [title, [events, seed, latencyMs, format]] of Object.entries(REGRESSIONS)) {
  test(`services converge after ${title}`, async (t) => {
    await t.notThrowsAsync(converge(events, seed, latencyMs))
    if (format !== undefined) await t.notThrowsAsync(converge(events, seed, latencyMs, format))
  })
}
