/** Compares the kernel's current state with the desired state. */

interface Difference<Current, Expected> {
  /** Desired entries that the kernel lacks. */
  readonly missing: readonly Expected[]
  /** Entries in the kernel that are not desired. */
  readonly surplus: readonly Current[]
}

/** Compares two lists by key. Entries with equal keys are considered identical. */
export function difference<Current, Expected>(
  current: readonly Current[],
  expected: readonly Expected[],
  keyOf: {
    readonly current: (entry: Current) => string
    readonly expected: (entry: Expected) => string
  },
): Difference<Current, Expected> {
  const currentKeys = new Set(current.map(keyOf.current))
  const desiredKeys = new Set(expected.map(keyOf.expected))
  return {
    missing: expected.filter((entry) => !currentKeys.has(keyOf.expected(entry))),
    surplus: current.filter((entry) => !desiredKeys.has(keyOf.current(entry))),
  }
}
