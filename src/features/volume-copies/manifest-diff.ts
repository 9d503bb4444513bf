/**
 * Compares two manifests by their text, so that the entries of unchanged files need not be parsed.
 * The order of the entries only affects the speed. Directories and hard links always count as
 * changed, because what happens to them depends on other entries.
 */
import { defined } from '../../base/assert.ts'
import { PackedMap } from '../../base/packed-map.ts'
import { StepSlices } from '../../base/time-slices.ts'
import type { EntryList } from '../../volumes/scanning/entry-list.ts'
import type { Entry } from '../../volumes/scanning/entry.ts'

const LINES_PER_SLICE = 2_000
const DEPENDENT_TYPE = /"type":"(?:directory|hardlink)"/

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
    const [lines, oldLines] = [entries.lines(), oldEntries.lines()]
    let [line, oldLine] = [lines.next().value, oldLines.next().value]
    for (let [number, oldNumber] = [0, 0]; line !== undefined && oldLine !== undefined;) {
      if (line === oldLine && !DEPENDENT_TYPE.test(line))
        this.#isCommon[number] = this.#isOldCommon[oldNumber] = 1
      const order = line === oldLine ? 0 : walkOrder(entries.at(number), oldEntries.at(oldNumber))
      if (order <= 0) [line, number] = [lines.next().value, number + 1]
      if (order >= 0) [oldLine, oldNumber] = [oldLines.next().value, oldNumber + 1]
      if (number % LINES_PER_SLICE === 0) await slices.maybeYield(LINES_PER_SLICE)
    }
  }
}

/** @yields the entries whose mark is 0 */
function* unmarked(entries: EntryList, marks: Uint8Array): Generator<NumberedEntry> {
  for (let number = marks.indexOf(0); number !== -1; number = marks.indexOf(0, number + 1))
    yield [number, defined(entries.at(number), 'an entry')]
}

/** A walk lists the contents of a directory before its next sibling. */
function walkOrder(...entries: readonly [Entry | undefined, Entry | undefined]): number {
  const [a = '', b = ''] = entries.map((entry) => entry?.path.replaceAll('/', '\0'))
  return Number(a > b) - Number(a < b)
}
