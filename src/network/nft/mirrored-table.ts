/**
 * Keeps a table's elements in the desired state. The rules are loaded once with `nft`. After that,
 * only the differences are written, in one netlink transaction.
 *
 * Invariants: the cached view of the kernel is only trusted if the last change succeeded; otherwise
 * the table is read and compared. Outdated rules are replaced together with all elements, so no
 * packet ever sees a partial table. A restarted daemon adopts the table that it finds. A table
 * created by another version stays in force until the first call to `change`. Calls must not
 * overlap.
 */
import { isNetlinkError } from '../netlink/netlink-error.ts'
import type { NetlinkRequest } from '../netlink/message-writer.ts'
import { addElements, deleteElements, flushElements } from '../netlink/netfilter/nft-element.ts'
import type { KernelElement, NftElement } from '../netlink/netfilter/nft-element.ts'
import { concatFields } from '../netlink/netfilter/nft-field.ts'
import { StepSlices } from '../../base/time-slices.ts'
import { KernelRules, type NftTarget } from './kernel-rules.ts'
import { formatElement, encodeElement, type SetElement, type SetType } from './set-element.ts'
import type { TypedRules } from './table-rules.ts'

/** Elements to compare or encode before yielding; one or two milliseconds of work. */
const ELEMENTS_PER_SLICE = 150

/** A change to a table. Sets that are not mentioned stay unchanged. */
interface TableChange<Name extends string> {
  /** The complete new contents of each listed set. */
  readonly fullSets?: Readonly<Partial<Record<Name, Iterable<SetElement>>>>
  /** Individual elements to add or remove. */
  readonly updates?: readonly ElementUpdate<Name>[]
}

/**
 * A request to add an element to a set (if `isDesired`) or to remove it. It has no effect if the
 * set is already in that state.
 */
export interface ElementUpdate<Name extends string> {
  readonly set: Name
  readonly element: SetElement
  readonly isDesired: boolean
}

/** The elements to remove from a set and to add to it. */
interface SetDifference<Name extends string, T> {
  readonly set: Name
  readonly removed: readonly T[]
  readonly added: readonly T[]
}

export class MirroredTable<Name extends string> {
  readonly #kernel: KernelRules
  readonly #rules: TypedRules<Name>
  readonly #slices = new StepSlices(ELEMENTS_PER_SLICE)
  /** The desired elements of each set, keyed by their text. */
  readonly #desired: Map<Name, Map<string, SetElement>>
  /** Whether the kernel is believed to have the desired elements. */
  #isInSync = false
  /** How many times the rules were missing or outdated, and had to be loaded. */
  loadCount = 0

  constructor(target: NftTarget, rules: TypedRules<Name>) {
    this.#kernel = new KernelRules(target, rules)
    this.#rules = rules
    this.#desired = new Map((Object.keys(rules.sets) as Name[]).map((name) => [name, new Map()]))
  }

  /** Stops trusting the cached view, so that the next change compares against the kernel. */
  forget(): void {
    this.#isInSync = false
  }

  /**
   * Applies a change and returns the number of requests needed. @throws NetlinkError, SwarmError
   */
  async change(change: TableChange<Name>): Promise<number> {
    const wasInSync = this.#isInSync
    this.#isInSync = false
    const differences = await this.#updateDesired(change)
    if (!wasInSync) return this.check()
    try {
      return await this.#write(await this.#encodeAll(differences))
    } catch (error) {
      // Another program has modified the table.
      if (!isNetlinkError(error)) throw error
      return this.check()
    }
  }

  /** Creates the table if it is missing. An existing one stays in force until the first change. */
  async ensure(): Promise<void> {
    if (!(await this.#kernel.tableExists())) await this.check()
  }

  /**
   * Compares with the kernel, repairs any differences and returns the number of requests needed.
   * @throws NetlinkError, SwarmError
   */
  async check(): Promise<number> {
    this.#isInSync = false
    if (await this.#kernel.areCurrent()) return this.#write(await this.#compareWithKernel())
    const script = this.#rules.script((set) => [...this.#elementsOf(set).keys()].join(', '))
    await this.#kernel.load(script)
    this.loadCount += 1
    this.#isInSync = true
    return 1
  }

  /** Removes the table and returns whether it existed. @throws NetlinkError */
  remove(): Promise<boolean> {
    this.#isInSync = false
    return this.#kernel.remove()
  }

  #elementsOf(set: Name): Map<string, SetElement> {
    return this.#desired.get(set) ?? new Map()
  }

  /** Updates the desired elements and returns the differences from the previous ones. */
  async #updateDesired({
    fullSets,
    updates = [],
  }: TableChange<Name>): Promise<SetDifference<Name, SetElement>[]> {
    const differences: SetDifference<Name, SetElement>[] = []
    for (const [set, elements] of entriesOf(fullSets)) {
      const [before, after] = [this.#elementsOf(set), new Map<string, SetElement>()]
      for (const element of elements) {
        after.set(formatElement(element), element)
        await this.#slices.maybeYield()
      }
      this.#desired.set(set, after)
      differences.push({ set, removed: without(before, after), added: without(after, before) })
    }
    for (const [set, setUpdates] of Map.groupBy(updates, (entry) => entry.set)) {
      const elements = this.#elementsOf(set)
      const [removed, added]: [SetElement[], SetElement[]] = [[], []]
      for (const { element, isDesired } of setUpdates) {
        const text = formatElement(element)
        if (elements.has(text) === isDesired) continue
        if (isDesired) elements.set(text, element)
        else elements.delete(text)
        ;(isDesired ? added : removed).push(element)
      }
      differences.push({ set, removed, added })
    }
    return differences
  }

  /** Returns the differences between the kernel's elements and the desired ones. */
  async #compareWithKernel(): Promise<SetDifference<Name, NftElement>[]> {
    const differences: SetDifference<Name, NftElement>[] = []
    for (const set of this.#desired.keys()) {
      const current = await this.#indexByBytes(
        toNftElements(this.#typeOf(set), await this.#kernel.read(set)),
      )
      const expected = await this.#indexByBytes(
        await this.#encode(set, this.#elementsOf(set).values()),
      )
      differences.push({
        set,
        removed: without(current, expected),
        added: without(expected, current),
      })
    }
    return differences
  }

  async #write(differences: readonly SetDifference<Name, NftElement>[]): Promise<number> {
    const requests: NetlinkRequest[] = []
    for (const { set: name, removed, added } of differences) {
      if (removed.length + added.length === 0) continue
      const set = this.#kernel.setRef(name)
      if (this.#typeOf(name).isInterval === true) {
        // Rewrite the whole set, because both ends of a range must change together. Interval sets
        // are small.
        const all = await this.#encode(name, this.#elementsOf(name).values())
        requests.push(flushElements(set), ...addElements(set, all))
      } else requests.push(...deleteElements(set, removed), ...addElements(set, added))
    }
    await this.#kernel.write(requests)
    this.#isInSync = true
    return requests.length
  }

  #typeOf(set: Name): SetType {
    return this.#rules.sets[set]
  }

  async #encodeAll(
    differences: readonly SetDifference<Name, SetElement>[],
  ): Promise<SetDifference<Name, NftElement>[]> {
    const encoded: SetDifference<Name, NftElement>[] = []
    for (const { set, removed, added } of differences) {
      encoded.push({
        set,
        removed: await this.#encode(set, removed),
        added: await this.#encode(set, added),
      })
    }
    return encoded
  }

  async #encode(set: Name, elements: Iterable<SetElement>): Promise<NftElement[]> {
    const encoded: NftElement[] = []
    for (const element of elements) {
      encoded.push(...encodeElement(this.#typeOf(set), element))
      await this.#slices.maybeYield()
    }
    return encoded
  }

  async #indexByBytes(elements: readonly NftElement[]): Promise<Map<string, NftElement>> {
    const found = new Map<string, NftElement>()
    for (const element of elements) {
      found.set(elementKey(element), element)
      await this.#slices.maybeYield()
    }
    return found
  }
}

function entriesOf<Name extends string, T>(
  sets: Readonly<Partial<Record<Name, T>>> | undefined,
): [Name, T][] {
  return Object.entries(sets ?? {}) as [Name, T][]
}

/** Returns the values of `left` whose keys are missing from `right`. */
function without<T>(left: ReadonlyMap<string, T>, right: ReadonlyMap<string, unknown>): T[] {
  return [...left].filter(([id]) => !right.has(id)).map(([, value]) => value)
}

function toNftElements(type: SetType, elements: readonly KernelElement[]): NftElement[] {
  return elements
    .filter(({ key, isIntervalEnd }) => {
      // nft adds an interval end at zero to close the gap below the first range.
      return !(type.isInterval === true && isIntervalEnd && key.every((byte) => byte === 0))
    })
    .map(({ key, isIntervalEnd, data }) => ({
      key: [key],
      ...(isIntervalEnd ? { isIntervalEnd } : {}),
      ...(data === undefined ? {} : { data: [data] }),
    }))
}

/** Returns a string that identifies an element by key, value and kind. */
function elementKey({ key, data, isIntervalEnd }: NftElement): string {
  const value = data === undefined || 'verdict' in data ? '' : hex(data)
  return `${hex(key)}:${isIntervalEnd === true ? 'end' : ''}:${value}`
}

function hex(fields: readonly Uint8Array[]): string {
  return Buffer.from(concatFields(fields)).toString('hex')
}
