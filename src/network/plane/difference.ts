/** Compares the kernel's current state with the desired state. */

interface Difference<H, W> {
  /** Desired entries that the kernel lacks. */
  readonly missing: readonly W[]
  /** Entries in the kernel that are not desired. */
  readonly surplus: readonly H[]
}

/** Compares two lists by key. Entries with equal keys are considered identical. */
export function difference<H, W>(
  current: readonly H[],
  expected: readonly W[],
  keyOf: { readonly current: (entry: H) => string; readonly expected: (entry: W) => string },
): Difference<H, W> {
  const currentKeys = new Set(current.map(keyOf.current))
  const desiredKeys = new Set(expected.map(keyOf.expected))
  return {
    missing: expected.filter((entry) => !currentKeys.has(keyOf.expected(entry))),
    surplus: current.filter((entry) => !desiredKeys.has(keyOf.current(entry))),
  }
}
