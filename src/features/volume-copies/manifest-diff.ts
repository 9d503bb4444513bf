/**
 * Compares two manifests by their text, so that the entries of unchanged files need not be parsed.
 * Hard links and the directories above a change count as changed too, because what happens to them
 * depends on other entries.
 */
import { defined } from '../../base/assert.ts'
import { PackedMap } from '../../base/packed-map.ts'
import { StepSlices } from '../../base/time-slices.ts'
import { linesIn, type Block, type EntryList } from '../../volumes/scanning/entry-list.ts'
import type { Entry } from '../../volumes/scanning/entry.ts'
import { splitPath } from '../../volumes/scanning/manifest.ts'
import { orderKey } from '../../volumes/scanning/walk-order.ts'

const LINES_PER_SLICE = 2_000
const HARD_LINK = '"type":"hardlink"'

export type NumberedEntry = readonly [number: number, entry: Entry]

export class ManifestDiff {
  readonly entries: EntryList
  readonly oldEntries: EntryList
  /** Marks the entries that both manifests have, by their number in each. */
  readonly #isCommon: Uint8Array
  readonly #isOldCommon: Uint8Array
  /** The numbers of the other old entries, by path. */
  readonly #outdated = new PackedMap<number>()

  private constructor(entries: EntryList, oldEntries: EntryList) {
    this.entries = entries
    this.oldEntries = oldEntries
    this.#isCommon = new Uint8Array(entries.length)
    this.#isOldCommon = new Uint8Array(oldEntries.length)
  }

  static async create(entries: EntryList, oldEntries: EntryList): Promise<ManifestDiff> {
    const diff = new ManifestDiff(entries, oldEntries)
    const slices = new StepSlices(LINES_PER_SLICE)
    await diff.#findCommon(slices)
    if (diff.#isCommon.includes(1)) {
      await diff.#unmarkParents(diff.changed(), slices)
      await diff.#unmarkParents(diff.outdated(), slices)
    }
    for (const [number, { path }] of diff.outdated()) {
      diff.#outdated.set(path, number)
      await slices.maybeYield()
    }
    return diff
  }

  /** The new entries that the old manifest may lack. */
  changed(): Iterable<NumberedEntry> {
    return unmarked(this.entries, this.#isCommon)
  }

  /** The old entries that the new manifest may lack. */
  outdated(): Iterable<NumberedEntry> {
    return unmarked(this.oldEntries, this.#isOldCommon)
  }

  /** Returns the old entry that has the path of a new one. */
  oldOf([number, entry]: NumberedEntry): Entry | undefined {
    if (this.#isCommon[number] === 1) return entry
    const oldNumber = this.#outdated.get(entry.path)
    return oldNumber === undefined ? undefined : this.oldEntries.at(oldNumber)
  }

  async #findCommon(slices: StepSlices): Promise<void> {
    const { entries, oldEntries } = this
    const shared = new Set(entries.blocks).intersection(new Set(oldEntries.blocks))
    const lines = unsharedLines(entries, shared, this.#isCommon)
    const oldLines = unsharedLines(oldEntries, shared, this.#isOldCommon)
    let [next, oldNext] = [lines.next().value, oldLines.next().value]
    while (next !== undefined && oldNext !== undefined) {
      const [[number, line], [oldNumber, oldLine]] = [next, oldNext]
      if (line === oldLine && !line.includes(HARD_LINK))
        this.#isCommon[number] = this.#isOldCommon[oldNumber] = 1
      const order = line === oldLine ? 0 : walkOrder(entries.at(number), oldEntries.at(oldNumber))
      if (order <= 0) next = lines.next().value
      if (order >= 0) oldNext = oldLines.next().value
      if (number % LINES_PER_SLICE === 0) await slices.maybeYield(LINES_PER_SLICE)
    }
  }

  /** Counts the directories above these entries as changed. */
  async #unmarkParents(changed: Iterable<NumberedEntry>, slices: StepSlices): Promise<void> {
    /** Neither this path nor any directory above it is marked. */
    let last = ''
    for (const [, { path }] of changed) {
      let { parent } = splitPath(path)
      for (
        ;
        parent !== '' && !`${last}/`.startsWith(`${parent}/`);
        { parent } = splitPath(parent)
      ) {
        const [number, oldNumber] = [this.entries.indexOf(parent), this.oldEntries.indexOf(parent)]
        if (number !== undefined) this.#isCommon[number] = 0
        if (oldNumber !== undefined) this.#isOldCommon[oldNumber] = 0
      }
      last = path
      await slices.maybeYield()
    }
  }
}

/** Marks the entries of the shared blocks, and returns the other lines with their numbers. */
function unsharedLines(
  entries: EntryList,
  shared: ReadonlySet<Block>,
  marks: Uint8Array,
): Iterator<readonly [number, string], undefined> {
  const unshared: (readonly [first: number, block: Block])[] = []
  let first = 0
  for (const block of entries.blocks) {
    if (shared.has(block)) marks.fill(1, first, first + block.length)
    else unshared.push([first, block])
    first += block.length
  }
  return Iterator.from(unshared).flatMap(([start, block]) =>
    linesIn(block).map((line, index) => [start + index, line] as const),
  )
}

/** @yields the entries whose mark is 0 */
function* unmarked(entries: EntryList, marks: Uint8Array): Generator<NumberedEntry> {
  for (let number = marks.indexOf(0); number !== -1; number = marks.indexOf(0, number + 1))
    yield [number, defined(entries.at(number), 'an entry')]
}

function walkOrder(...entries: readonly [Entry | undefined, Entry | undefined]): number {
  const [a = '', b = ''] = entries.map((entry) => entry && orderKey(entry.path))
  return Number(a > b) - Number(a < b)
}
