/**
 * Records what the client observed and checks that a correct group could have produced it. Given
 * the ledger's order, linearizability can be checked for each operation separately:
 *
 * - An acknowledged write stays at its acknowledged position forever. No value appears twice, and a
 *   rejected write (NOT_LEADER) never appears.
 * - An operation that starts after another has finished sees at least what that one saw (`floor`),
 *   so there are no stale reads or reordered writes.
 * - No value is seen before its write has started.
 * - A read returns the latest value of its key at its position in the order.
 *
 * Time is an event counter in this process, so the order of events is exact.
 */
import { extendDigest } from './ledger.ts'
import { KEYS } from './protocol.ts'

/**
 * The logical time at which an operation started, and the minimum ledger length that it must
 * observe.
 */
interface Invocation {
  readonly at: number
  /** The greatest ledger length that any operation had seen by then. */
  readonly floor: number
}

interface Write {
  readonly startedAt: number
  position: number | undefined
  isRejected: boolean
}

interface Read {
  readonly key: number
  readonly last: number
  readonly endedAt: number
}

/** Records operations and checks them for linearizability. */
export class History {
  /** Descriptions of the violations found so far. */
  readonly violations: string[] = []
  readonly #writes = new Map<number, Write>()
  /** Maps the position of each acknowledged write to its value. */
  readonly #acknowledged = new Map<number, number>()
  /**
   * Reads that cannot be checked until more of the order is known, keyed by the length they saw.
   */
  readonly #unchecked = new Map<number, Read[]>()
  /** The prefix of the ledger that has been read so far. */
  readonly #order: number[] = []
  readonly #appended = new Set<number>()
  readonly #lastByKey = new Map<number, number>()
  #digest = 0
  /** The latest start time of any write in `#order`. */
  #latestStart = 0
  #now = 0
  #floor = 0
  #reads = 0

  get acknowledgedWrites(): number {
    return this.#acknowledged.size
  }

  get reads(): number {
    return this.#reads
  }

  /** Number of ledger values checked so far. */
  get checkedLength(): number {
    return this.#order.length
  }

  /** Records the start of a read. */
  begin(): Invocation {
    this.#now += 1
    return { at: this.#now, floor: this.#floor }
  }

  beginWrite(value: number): Invocation {
    const invocation = this.begin()
    this.#writes.set(value, { startedAt: invocation.at, position: undefined, isRejected: false })
    return invocation
  }

  onWritten(value: number, position: number, { floor }: Invocation): void {
    const write = this.#writes.get(value)
    const other = this.#acknowledged.get(position)
    if (write === undefined)
      return this.#reportViolation(`value ${value} was acknowledged but never written`)
    if (other !== undefined)
      this.#reportViolation(`${other} and ${value} both got position ${position}`)
    if (position < floor) {
      this.#reportViolation(
        `write ${value} got position ${position}, but ${floor} values had already been seen`,
      )
    }
    write.position = position
    this.#acknowledged.set(position, value)
    if (position < this.#order.length && this.#order[position] !== value)
      this.#reportLostWrite(position)
    this.#observeLength(position + 1)
  }

  /** Records that the group rejected a write as having no effect. */
  onRejected(value: number): void {
    const write = this.#writes.get(value)
    if (write !== undefined) write.isRejected = true
    if (this.#appended.has(value))
      this.#reportViolation(`value ${value} was rejected, but took effect`)
  }

  onRead(read: Pick<Read, 'key' | 'last'>, length: number, { floor }: Invocation): void {
    this.#reads += 1
    this.#now += 1
    if (length < floor) {
      this.#reportViolation(
        `stale read of key ${read.key}: ${length} values, but ${floor} had already been seen`,
      )
    }
    this.#observeLength(length)
    if (length <= this.#order.length) {
      this.#checkOldRead(read, length)
      return
    }
    const waiting = this.#unchecked.get(length) ?? []
    this.#unchecked.set(length, [...waiting, { ...read, endedAt: this.#now }])
  }

  /**
   * Records the values after `checkedLength` and the checksum of the whole ledger, both from a
   * linearizable read.
   */
  onTail(values: readonly number[], digest: number, { floor }: Invocation): void {
    this.#now += 1
    for (const value of values) this.#append(value)
    const length = this.#order.length
    if (length < floor)
      this.#reportViolation(`the ledger has ${length} values, but ${floor} were seen`)
    if (this.#digest !== digest) this.#reportViolation(`values before ${length} have changed`)
    this.#observeLength(length)
  }

  #append(value: number): void {
    const position = this.#order.push(value) - 1
    const write = this.#writes.get(value)
    if (write === undefined) this.#reportViolation(`value ${value} was never written`)
    if (write?.isRejected === true)
      this.#reportViolation(`value ${value} was rejected, but took effect`)
    if (this.#appended.has(value)) this.#reportViolation(`value ${value} took effect twice`)
    if (write?.position !== undefined && write.position !== position) {
      this.#reportViolation(`value ${value} moved from position ${write.position} to ${position}`)
    }
    if ((this.#acknowledged.get(position) ?? value) !== value) this.#reportLostWrite(position)
    this.#appended.add(value)
    this.#lastByKey.set(value % KEYS, value)
    this.#digest = extendDigest(this.#digest, value)
    this.#latestStart = Math.max(this.#latestStart, write?.startedAt ?? 0)
    for (const read of this.#unchecked.get(position + 1) ?? []) this.#checkRead(read)
    this.#unchecked.delete(position + 1)
  }

  /** Checks a read that saw exactly `#order`. */
  #checkRead({ key, last, endedAt }: Read): void {
    const expected = this.#lastByKey.get(key) ?? 0
    const length = this.#order.length
    if (last !== expected) {
      this.#reportViolation(`key ${key} had ${expected} at ${length}, a read returned ${last}`)
    }
    if (this.#latestStart > endedAt) {
      this.#reportViolation(`a read of key ${key} saw ${length} values before all were written`)
    }
  }

  /**
   * Checks a read that saw a prefix of the ledger that was already known when the read finished.
   * All writes in that prefix had started by then, so only the returned value needs checking.
   */
  #checkOldRead({ key, last }: Pick<Read, 'key' | 'last'>, length: number): void {
    const expected = this.#order.slice(0, length).findLast((value) => value % KEYS === key) ?? 0
    if (last === expected) return
    this.#reportViolation(`key ${key} had ${expected} at ${length}, a read returned ${last}`)
  }

  #reportLostWrite(position: number): void {
    const value = this.#acknowledged.get(position)
    this.#reportViolation(
      `acknowledged write ${value} is lost: position ${position} was overwritten`,
    )
  }

  #observeLength(length: number): void {
    this.#now += 1
    this.#floor = Math.max(this.#floor, length)
  }

  #reportViolation(text: string): void {
    this.violations.push(text)
  }
}
