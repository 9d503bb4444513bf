/** Reads an untrusted array field by field. Unexpected values throw INVALID_ARGUMENT. */
import { RaftError } from '../../base/errors.ts'

/** A cursor over one untrusted array. */
export class RowReader {
  readonly #fields: readonly unknown[]
  #next = 0

  constructor(value: unknown) {
    if (!Array.isArray(value)) throw malformedError('an array')
    this.#fields = value
  }

  /** Reads an integer from 0 to 2^53 - 1. */
  uint(): number {
    const value = this.#take()
    if (typeof value !== 'number' || !Number.isSafeInteger(value) || value < 0) {
      throw malformedError('a non-negative integer')
    }
    return value
  }

  uints(): readonly number[] {
    const row = this.nested()
    return Array.from({ length: row.#fields.length }, () => row.uint())
  }

  boolean(): boolean {
    const value = this.#take()
    if (typeof value !== 'boolean') throw malformedError('a boolean')
    return value
  }

  bytes(): Uint8Array {
    const value = this.#take()
    if (!(value instanceof Uint8Array)) throw malformedError('a byte string')
    return value
  }

  optionalBytes(): Uint8Array | undefined {
    const value = this.#fields[this.#next]
    if (value !== null && value !== undefined) return this.bytes()
    this.#next += 1
    return undefined
  }

  string(): string {
    const value = this.#take()
    if (typeof value !== 'string') throw malformedError('a string')
    return value
  }

  /** Reads an index and returns that element of `choices`. */
  oneOf<T>(choices: readonly T[]): T {
    const choice = choices[this.uint()]
    if (choice === undefined) throw malformedError('a known type')
    return choice
  }

  nested(): RowReader {
    return new RowReader(this.#take())
  }

  list<T>(read: (item: RowReader) => T): T[] {
    const row = this.nested()
    return row.#fields.map(() => read(row.nested()))
  }

  #take(): unknown {
    const value = this.#fields[this.#next]
    this.#next += 1
    return value
  }
}

function malformedError(expected: string): RaftError {
  return new RaftError('INVALID_ARGUMENT', `raft message: expected ${expected}`)
}
