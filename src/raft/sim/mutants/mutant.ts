/**
 * A planted mistake: changes of the production source that the simulator must notice. They outlive
 * a rename: places are found by how they read, whatever the names (`code-location.ts`), and
 * `replace` follows; what else it needs stands in `code`, whose names the compiler checks.
 */
import type { BugFamily } from './bug-families.ts'

/** One change of one file below `src/raft`. */
export interface Patch {
  readonly file: string
  /** Code that stands there once. */
  readonly find: string
  /** Uses no other names of that file than `find` does, and `CODE` for `code`. */
  readonly replace: string
  /** Knows nothing but its parameters: it is compiled where it is planted. */
  readonly code?: (...known: never[]) => unknown
}

/** A mistake. */
export interface Mutant {
  readonly name: string
  readonly family: BugFamily
  /** What is wrong. */
  readonly mistake: string
  readonly patches: readonly Patch[]
}
