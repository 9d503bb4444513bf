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
      { numRuns: 12, unbiased: true },
    )
    t.true(turns.some((turn) => turn > 0))
  })
}

test('diverged data is reported even if the label was removed during the outage', async (t) => {
  const events = [
    ['offline', 1, 3_000],
    ['swap power', 0, 40_000],
    ['unlabel', 0, 12_000],
  ] as const
  const world = { size: 2, hasData: true, isTight: true, lagMs: 0, seed: 207 }
  await t.notThrowsAsync(convergeSite({ ...world, events, healing: [1, 3_000] }))
})
