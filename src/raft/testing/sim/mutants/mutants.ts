/**
 * Known bugs from other implementations (`bug-families.ts`), each expressed as a change to the
 * production source. The simulator's quality is measured by whether it finds them all.
 * `mutation-loader.ts` applies a mutant while the source is loaded, so production code needs no
 * hooks.
 */
import { byFamily } from './bug-families.ts'
import { coreMutants } from './mutants-core.ts'
import { leaseMutants } from './mutants-lease.ts'
import { membershipMutants } from './mutants-membership.ts'
import { operatorMutants } from './mutants-operators.ts'
import { runtimeMutants } from './mutants-runtime.ts'
import type { Mutant } from './mutant.ts'

/** All mutants, sorted by family. */
export const MUTANTS: readonly Mutant[] = [
  ...coreMutants,
  ...membershipMutants,
  ...runtimeMutants,
  ...leaseMutants,
  ...operatorMutants,
].toSorted(byFamily)

export function findMutant(name: string): Mutant | undefined {
  return MUTANTS.find((mutant) => mutant.name === name)
}
