/** The search through random worlds that CI, `npm run explore` and the self-test all run. */
import * as fc from 'fast-check'
import { TEST_SEED } from '../../../base/testing/seed.ts'
import { KNOWN_FAULTS } from './known-faults.ts'
import { runScenario, type Scenario } from './scenario.ts'
import type { World } from './world.ts'

/** How many worlds each test run draws, and which share of them known faults may have redrawn. */
export const SEARCH = { seed: TEST_SEED, numRuns: 60, maxSkipsPerRun: 0.15, unbiased: true }

/** The invariants hold in every scenario, unless it meets a known fault. */
export function invariantsHold(
  scenarios: fc.Arbitrary<Scenario>,
  observe?: (world: World) => void,
): fc.IAsyncProperty<[Scenario]> {
  return fc.asyncProperty(scenarios, async (scenario) => {
    let world: World | undefined
    try {
      await runScenario(scenario, (started) => {
        world = started
        observe?.(started)
      })
    } catch (error) {
      const store = world?.swarm.store
      if (store !== undefined && error instanceof Error)
        fc.pre(!Object.values(KNOWN_FAULTS).some(({ explains }) => explains(error, store)))
      throw error
    }
  })
}
