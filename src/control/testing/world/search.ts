/** The search through random worlds that CI, `npm run explore` and the self-test all run. */
import * as fc from 'fast-check'
import { TEST_SEED } from '../../../base/testing/seed.ts'
import { runScenario, type Scenario } from './scenario.ts'
import type { World } from './world.ts'

export const SEARCH = { seed: TEST_SEED, numRuns: 60, plugins: [fc.unbiased()] }

export function invariantsHold(
  scenarios: fc.Arbitrary<Scenario>,
  observe?: (world: World) => void,
): fc.Property<[Scenario]> {
  return fc.property(scenarios, (scenario) => runScenario(scenario, observe))
}
