/* Checks the invariants of pairs in random worlds (`testing/site-world.ts`). */
import test from 'ava'
import * as fc from 'fast-check'
import { CHANGES, FAULTS, anySiteWorld, convergeSite } from '../testing/site-world.ts'

for (const [title, effects] of Object.entries({
  faults: FAULTS,
  'faults and changes': { ...FAULTS, ...CHANGES },
})) {
  test(`a pair keeps its task and its data through ${title}`, async (t) => {
    const turns: number[] = []
    await fc.assert(
      fc.asyncProperty(anySiteWorld(Object.keys(effects)), async (world) => {
        turns.push(await convergeSite(world))
      }),
      { numRuns: 30, unbiased: true },
    )
    t.true(turns.some((turn) => turn > 0))
  })
}
