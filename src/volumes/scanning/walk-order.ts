/** The order of a walk: names are sorted by their bytes, and a directory precedes its contents. */

/** Sorts after every name, because names are byte strings. */
const LAST_NAME = '\u0100'

/** Returns a string that sorts as the path does in a walk. */
export function orderKey(path: string): string {
  return path.replaceAll('/', '\0')
}

/** Returns the number of items that pass a test. They must precede those that fail it. */
export function countLeading(length: number, passes: (index: number) => boolean): number {
  let [low, high] = [0, length]
  while (low < high) {
    const middle = (low + high) >>> 1
    if (passes(middle)) low = middle + 1
    else high = middle
  }
  return low
}

/** Divides all paths into consecutive ranges, of which a walk needs only some. */
export class PathRanges {
  readonly #startKeys: readonly string[]
  /** The number of wanted ranges before each range, and in total. */
  readonly #wantedBefore = [0]

  /** The first range also covers any path before its start. */
  constructor(ranges: readonly { readonly start: string; readonly isWanted: boolean }[]) {
    this.#startKeys = ranges.map(({ start }) => orderKey(start))
    let count = 0
    for (const { isWanted } of ranges) this.#wantedBefore.push((count += Number(isWanted)))
  }

  indexOf(path: string): number {
    const [key, keys] = [orderKey(path), this.#startKeys]
    return Math.max(0, countLeading(keys.length, (index) => (keys[index] ?? '') <= key) - 1)
  }

  isWanted(index: number): boolean {
    return this.#countWanted(index, index) > 0
  }

  /** Tells which of the paths from `first` to the last one below `last` are wanted. */
  coverage(first: string, last = first): 'none' | 'some' | 'all' {
    const [from, to] = [this.indexOf(first), this.indexOf(`${last}/${LAST_NAME}`)]
    const count = this.#countWanted(from, to)
    if (count === 0) return 'none'
    return count > to - from ? 'all' : 'some'
  }

  /** Returns those of a directory's sorted names that are wanted, or may lead to a wanted path. */
  filter(prefix: string, names: readonly string[]): readonly string[] {
    if (names.length === 0) return names
    const coverage = this.coverage(`${prefix}${names[0]}`, `${prefix}${names.at(-1)}`)
    if (coverage === 'none') return []
    if (coverage === 'all' || names.length === 1) return names
    const halves = [names.slice(0, names.length >>> 1), names.slice(names.length >>> 1)]
    return halves.flatMap((half) => this.filter(prefix, half))
  }

  #countWanted(from: number, to: number): number {
    return (this.#wantedBefore[to + 1] ?? 0) - (this.#wantedBefore[from] ?? 0)
  }
}
