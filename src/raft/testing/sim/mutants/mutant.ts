/**
 * A mutant is a deliberate bug, expressed as patches to the production source, that the simulator
 * must detect. Mutants survive renames: `find` is matched by structure (`code-location.ts`), and
 * the same renames are applied to `replace`. Any logic that needs other identifiers goes in `code`,
 * where the compiler checks the names.
 */
import type { BugFamily } from './bug-families.ts'

/** A change to one file under `src/raft`. */
export interface Patch {
  readonly file: string
  /** The code to replace. It must occur exactly once. */
  readonly find: string
  /**
   * The replacement. It may use only the identifiers in `find`, plus `CODE`, which stands for the
   * function in `code`.
   */
  readonly replace: string
  /** A function that is inlined into the patched file, so it may use only its parameters. */
  readonly code?: (...args: never[]) => unknown
}

/** A deliberate bug. */
export interface Mutant {
  readonly name: string
  readonly family: BugFamily
  /** A description of the bug. */
  readonly description: string
  readonly patches: readonly Patch[]
}
