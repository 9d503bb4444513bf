/* Checks the invariants of volumes in random worlds (`testing/data-world.ts`). */
import test from 'ava'
import * as fc from 'fast-check'
import { anyDataEvent, anyDeployment } from '../testing/data-events.ts'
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
