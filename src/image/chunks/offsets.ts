/** Offset arithmetic for consecutive ranges. */

/** Returns the prefix sums of `lengths`: the start of each range, followed by the total. */
export function prefixSums(lengths: Iterable<number>): Float64Array {
  const starts = [0]
  let end = 0
  for (const length of lengths) starts.push((end += length))
  return Float64Array.from(starts)
}

/** Returns the index of the last entry in the ascending `starts` that is at most `value`. */
export function lastAtMost(starts: Float64Array, value: number): number {
  let low = 0
  let high = starts.length - 1
  while (low < high) {
    const middle = Math.ceil((low + high) / 2)
    if ((starts[middle] ?? 0) <= value) low = middle
    else high = middle - 1
  }
  return low
}
