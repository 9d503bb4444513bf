/**
 * Compares two manifests by their text, so that the entries of unchanged files need not be parsed.
 * Hard links and the directories above a change count as changed too, because what happens to them
 * depends on other entries.
 */
import { defined } from '../../base/assert.ts'
import { PackedMap } from '../../base/packed-map.ts'
import { StepSlices } from '../../base/time-slices.ts'
import type { EntryList } from '../../volumes/scanning/entry-list.ts'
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
    this.#isCommon = new Uint8Array(entries.length).fill(1)
    this.#isOldCommon = new Uint8Array(oldEntries.length).fill(1)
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
    const [lines, oldLines] = [entries.linesNotIn(oldEntries), oldEntries.linesNotIn(entries)]
    let [next, oldNext] = [lines.next().value, oldLines.next().value]
    for (let steps = 1; next !== undefined || oldNext !== undefined; steps++) {
      const isSame = next?.[1] === oldNext?.[1]
      const order = isSame ? 0 : this.#compare(next?.[0], oldNext?.[0])
      const mark = Number(isSame && next?.[1].includes(HARD_LINK) === false)
      if (next !== undefined && order <= 0) {
        this.#isCommon[next[0]] = mark
        next = lines.next().value
      }
      if (oldNext !== undefined && order >= 0) {
        this.#isOldCommon[oldNext[0]] = mark
        oldNext = oldLines.next().value
      }
      if (steps % LINES_PER_SLICE === 0) await slices.maybeYield(LINES_PER_SLICE)
    }
  }

  /** Tells which of two entries a walk lists first. The end of a list comes last. */
  #compare(number: number | undefined, oldNumber: number | undefined): number {
    if (number === undefined || oldNumber === undefined) return number === undefined ? 1 : -1
    const pair = [this.entries.at(number), this.oldEntries.at(oldNumber)]
    const [a = '', b = ''] = pair.map((entry) => entry && orderKey(entry.path))
    return Number(a > b) - Number(a < b)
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

/** @yields the entries whose mark is 0 */
function* unmarked(entries: EntryList, marks: Uint8Array): Generator<NumberedEntry> {
  for (let number = marks.indexOf(0); number !== -1; number = marks.indexOf(0, number + 1))
    yield [number, defined(entries.at(number), 'an entry')]
}
