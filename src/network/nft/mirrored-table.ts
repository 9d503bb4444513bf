/**
 * Keeps the elements of a table as they are wanted: rules once, by `nft`; then only what differs,
 * in one netlink transaction.
 *
 * Invariants: what the kernel has is believed only since the last change succeeded; else it is read
 * and compared. Rules that are not these are replaced together with all elements, so no packet ever
 * meets half a table: a daemon that starts again takes over what it finds, and that of another
 * version stays in force until the first change. Calls must not overlap.
 */
import { isNetlinkError } from '../netlink/netlink-error.ts'
import type { NetlinkRequest } from '../netlink/message-writer.ts'
import { addElements, deleteElements, flushElements } from '../netlink/netfilter/nft-element.ts'
import type { KernelElement, NftElement } from '../netlink/netfilter/nft-element.ts'
import { fieldsBytes } from '../netlink/netfilter/nft-field.ts'
import { StepSlices } from '../time-slices.ts'
import { KernelRules } from './kernel-rules.ts'
import type { NftPlace } from './kernel-rules.ts'
import { elementText, encodeElement } from './set-element.ts'
import type { SetElement, SetType } from './set-element.ts'
import type { SetRules } from './table-rules.ts'

/** Elements that are compared or encoded without a pause: a millisecond or two. */
const ELEMENTS_AT_A_STRETCH = 150

/** What changes in a table; sets that are not named stay as they are. */
interface TableChange<Name extends string> {
  /** All elements of a set. */
  readonly whole?: Readonly<Partial<Record<Name, Iterable<SetElement>>>>
  /** Elements that a set should have, or should not. */
  readonly single?: readonly TouchedElement<Name>[]
}

/** An element that may have come or gone. */
export interface TouchedElement<Name extends string> {
  readonly set: Name
  readonly element: SetElement
  readonly isWanted: boolean
}

/** What must go from a set, and what must come. */
interface SetDifference<Name extends string, T> {
  readonly set: Name
  readonly gone: readonly T[]
  readonly come: readonly T[]
}

/** The elements of one table. */
export class MirroredTable<Name extends string> {
  readonly #kernel: KernelRules
  readonly #rules: SetRules<Name>
  readonly #slices = new StepSlices(ELEMENTS_AT_A_STRETCH)
  /** What each set should have, by the elements' text. */
  readonly #wanted: Map<Name, Map<string, SetElement>>
  /** Whether the kernel has it, as far as we know. */
  #isSo = false

  constructor(place: NftPlace, rules: SetRules<Name>) {
    this.#kernel = new KernelRules(place, rules)
    this.#rules = rules
    this.#wanted = new Map((Object.keys(rules.sets) as Name[]).map((name) => [name, new Map()]))
  }

  /** The next change compares with the kernel. */
  forget(): void {
    this.#isSo = false
  }

  /** Makes a change; the number of requests that were needed. @throws NetlinkError, SwarmError */
  async change(change: TableChange<Name>): Promise<number> {
    const isKnown = this.#isSo
    this.#isSo = false
    const differences = await this.#take(change)
    if (!isKnown) return this.check()
    try {
      return await this.#write(await this.#encodedAll(differences))
    } catch (error) {
      // Somebody else was here.
      if (!isNetlinkError(error)) throw error
      return this.check()
    }
  }

  /** Makes the table unless there is one, which then stays in force until the first change. */
  async ensure(): Promise<void> {
    if (!(await this.#kernel.isTableThere())) await this.check()
  }

  /** Compares with the kernel, and repairs what differs; how many requests. @throws as above */
  async check(): Promise<number> {
    this.#isSo = false
    if (await this.#kernel.areUp()) return this.#write(await this.#compared())
    const script = this.#rules.script((set) => [...this.#elementsOf(set).keys()].join(', '))
    await this.#kernel.load(script)
    this.#isSo = true
    return 1
  }

  /** Removes the table; whether there was one. @throws NetlinkError */
  remove(): Promise<boolean> {
    this.#isSo = false
    return this.#kernel.remove()
  }

  #elementsOf(set: Name): Map<string, SetElement> {
    return this.#wanted.get(set) ?? new Map()
  }

  /** Changes what is wanted; how it differs from before. */
  async #take({
    whole,
    single = [],
  }: TableChange<Name>): Promise<SetDifference<Name, SetElement>[]> {
    const differences: SetDifference<Name, SetElement>[] = []
    for (const [set, elements] of entriesOf(whole)) {
      const [before, after] = [this.#elementsOf(set), new Map<string, SetElement>()]
      for (const element of elements) {
        after.set(elementText(element), element)
        await this.#slices.maybeYield()
      }
      this.#wanted.set(set, after)
      differences.push({ set, gone: without(before, after), come: without(after, before) })
    }
    for (const [set, touched] of Map.groupBy(single, (one) => one.set)) {
      const elements = this.#elementsOf(set)
      const [gone, come]: [SetElement[], SetElement[]] = [[], []]
      for (const { element, isWanted } of touched) {
        const text = elementText(element)
        if (elements.has(text) === isWanted) continue
        if (isWanted) elements.set(text, element)
        else elements.delete(text)
        ;(isWanted ? come : gone).push(element)
      }
      differences.push({ set, gone, come })
    }
    return differences
  }

  /** How the kernel's elements differ from those wanted. */
  async #compared(): Promise<SetDifference<Name, NftElement>[]> {
    const differences: SetDifference<Name, NftElement>[] = []
    for (const set of this.#wanted.keys()) {
      const have = await this.#byBytes(
        kernelElements(this.#typeOf(set), await this.#kernel.read(set)),
      )
      const want = await this.#byBytes(await this.#encoded(set, this.#elementsOf(set).values()))
      differences.push({ set, gone: without(have, want), come: without(want, have) })
    }
    return differences
  }

  async #write(differences: readonly SetDifference<Name, NftElement>[]): Promise<number> {
    const requests: NetlinkRequest[] = []
    for (const { set: name, gone, come } of differences) {
      if (gone.length + come.length === 0) continue
      const set = { table: this.#rules.table, set: name }
      if (this.#typeOf(name).isInterval === true) {
        // Both ends of a range must change together; these sets are small.
        const all = await this.#encoded(name, this.#elementsOf(name).values())
        requests.push(flushElements(set), ...addElements(set, all))
      } else requests.push(...deleteElements(set, gone), ...addElements(set, come))
    }
    await this.#kernel.write(requests)
    this.#isSo = true
    return requests.length
  }

  #typeOf(set: Name): SetType {
    return this.#rules.sets[set]
  }

  async #encodedAll(
    differences: readonly SetDifference<Name, SetElement>[],
  ): Promise<SetDifference<Name, NftElement>[]> {
    const encoded: SetDifference<Name, NftElement>[] = []
    for (const { set, gone, come } of differences) {
      encoded.push({
        set,
        gone: await this.#encoded(set, gone),
        come: await this.#encoded(set, come),
      })
    }
    return encoded
  }

  async #encoded(set: Name, elements: Iterable<SetElement>): Promise<NftElement[]> {
    const encoded: NftElement[] = []
    for (const element of elements) {
      encoded.push(...encodeElement(this.#typeOf(set), element))
      await this.#slices.maybeYield()
    }
    return encoded
  }

  async #byBytes(elements: readonly NftElement[]): Promise<Map<string, NftElement>> {
    const found = new Map<string, NftElement>()
    for (const element of elements) {
      found.set(bytesText(element), element)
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

/** Values of `left` whose keys `right` has not. */
function without<T>(left: ReadonlyMap<string, T>, right: ReadonlyMap<string, unknown>): T[] {
  return [...left].filter(([id]) => !right.has(id)).map(([, value]) => value)
}

function kernelElements(type: SetType, elements: readonly KernelElement[]): NftElement[] {
  return elements
    .filter(({ key, isIntervalEnd }) => {
      // nft itself closes what is below the first range.
      return !(type.isInterval === true && isIntervalEnd && key.every((byte) => byte === 0))
    })
    .map(({ key, isIntervalEnd, data }) => ({
      key: [key],
      ...(isIntervalEnd ? { isIntervalEnd } : {}),
      ...(data === undefined ? {} : { data: [data] }),
    }))
}

/** Key, value and kind of an element. */
function bytesText({ key, data, isIntervalEnd }: NftElement): string {
  const value = data === undefined || 'verdict' in data ? '' : hex(data)
  return `${hex(key)}:${isIntervalEnd === true ? 'end' : ''}:${value}`
}

function hex(fields: readonly Uint8Array[]): string {
  return Buffer.from(fieldsBytes(fields)).toString('hex')
}
