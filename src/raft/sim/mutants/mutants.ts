/**
 * Mistakes that others made (`bug-families.ts`), one by one, as changes of the production source.
 * The simulator must find each of them: that is its measure. `mutation-loader.ts` makes the change
 * while the source is loaded; production code knows nothing of it.
 */
import { byFamily } from './bug-families.ts'
import { coreMutants } from './mutants-core.ts'
import { leaseMutants } from './mutants-lease.ts'
import { membershipMutants } from './mutants-membership.ts'
import { operatorMutants } from './mutants-operators.ts'
import { runtimeMutants } from './mutants-runtime.ts'
import type { Mutant } from './mutant.ts'

/** All mistakes, by family. */
export const MUTANTS: readonly Mutant[] = [
  ...coreMutants,
  ...membershipMutants,
  ...runtimeMutants,
  ...leaseMutants,
  ...operatorMutants,
].toSorted(byFamily)

/** The mistake of this name. */
export function mutantNamed(name: string): Mutant | undefined {
  return MUTANTS.find((mutant) => mutant.name === name)
}
