/** Unit conversions and totals. */

/** Docker's API gives durations in nanoseconds. */
export const NS_PER_MS = 1e6
export const NS_PER_SECOND = 1e9

export function sum(values: Iterable<number>): number {
  let total = 0
  for (const value of values) total += value
  return total
}

export function totalBytes(items: readonly { readonly sizeBytes: number }[]): number {
  return items.reduce((total, { sizeBytes }) => total + sizeBytes, 0)
}
