/* Checks the invariants of volumes in random worlds (`testing/data-world.ts`). */
import test from 'ava'
import * as fc from 'fast-check'
import { anyDataEvent, anyDeployment, type Deployment } from '../testing/data-events.ts'
import { convergeWithData, type DataOutcome } from '../testing/data-world.ts'

test('no volume is overwritten, emptied or split without notice', async (t) => {
  const outcomes: DataOutcome[] = []
  await fc.assert(
    fc.asyncProperty(
      fc.array(anyDeployment, { minLength: 2, maxLength: 3 }),
      fc.array(anyDataEvent, { minLength: 8, maxLength: 24, size: 'max' }),
      fc.tuple(fc.integer({ min: 1, max: 1_000_000 }), fc.constantFrom(0, 7, 35)),
      async (services, events, [seed, latencyMs]) => {
        const start = [...services, { type: 'wait', durationMs: 400 } as const]
        outcomes.push(await convergeWithData([...start, ...events], seed, latencyMs))
      },
    ),
    { numRuns: 120, unbiased: true },
  )
  // The worlds must reach the situations that the invariants are about.
  for (const kind of ['copies', 'lossyStarts', 'choices'] as const)
    t.true(
      outcomes.some((outcome) => outcome[kind] > 0),
      kind,
    )
})

function deploy(name: Deployment['name'], fields: Partial<Deployment> = {}): Deployment {
  return {
    type: 'deploy',
    name,
    source: 'a',
    data: 'movable',
    replicas: 1,
    isSingle: false,
    ...fields,
  }
}

const START = { type: 'wait', durationMs: 400 } as const
const SLOT_VOLUME = 'c-{{.Task.Slot}}'

/** Worlds that have revealed a bug: the events, the seed and the latency. */
const REGRESSIONS: Record<string, Parameters<typeof convergeWithData>> = {
  'a node returns while an update is held up in another slot': [
    [
      deploy('dump', { data: 'pinned' }),
      deploy('app', { data: 'moved', replicas: 2 }),
      START,
      { type: 'replace disk', target: 4 },
      { type: 'cut', target: 1 },
      { type: 'wait', durationMs: 12_000 },
      { type: 'update', name: 'app' },
    ],
    464_025,
    0,
  ],
  'a job with a volume of its own is created again beside a service that was scaled down': [
    [
      deploy('db', { replicas: 2 }),
      deploy('dump', { data: 'pinned' }),
      START,
      deploy('db', { data: 'moved and copied', replicas: 0 }),
      { type: 'recreate', name: 'dump' },
    ],
    676_042,
    0,
  ],
  'a pin is rolled back in while the task is failing over': [
    [
      deploy('dump', { data: 'moved' }),
      deploy('db', { source: SLOT_VOLUME, data: 'pinned', replicas: 0 }),
      deploy('db', { source: 'b', data: 'copied' }),
      START,
      { type: 'replace disk', target: 3 },
      { type: 'drain', target: 2 },
      { type: 'cut', target: 0 },
      { type: 'rollback', name: 'db' },
    ],
    395_637,
    0,
  ],
  'a copy goes to the node whose abandoned data was lost': [
    [
      deploy('db', { source: SLOT_VOLUME }),
      deploy('app', { data: 'copied', replicas: 2, isSingle: true }),
      START,
      { type: 'heal', target: 0 },
      { type: 'replace disk', target: 5 },
      { type: 'drain', target: 4 },
      deploy('db'),
      { type: 'update', name: 'db' },
      { type: 'rejoin', target: 5 },
      { type: 'drain', target: 0 },
      { type: 'drain', target: 0 },
      { type: 'drain', target: 0 },
      { type: 'update', name: 'db' },
    ],
    1,
    0,
  ],
}

for (const [title, world] of Object.entries(REGRESSIONS)) {
  test(`the invariants hold when ${title}`, (t) => t.notThrowsAsync(convergeWithData(...world)))
}
