/**
 * Checks whether the history of one register is linearizable, without using the log. It searches
 * for an order of the operations that respects real time and explains every result. An operation
 * with an unknown outcome may take effect at any time after its call, or never.
 *
 * At each step, the search tries an operation that was called before the earliest remaining return.
 * It backtracks when it reaches the return of an operation that it has not been able to linearize.
 * It skips states that it has already visited (the same completed operations and the same value).
 * Source: Wing and Gong 1993; Lowe 2017 (memoisation).
 */
import { at } from '../../../base/assert.ts'

/** One operation on a register. Values are write IDs, and 0 is the empty register. */
export interface Operation {
  readonly kind: 'read' | 'write'
  readonly key: number
  /** The value that a write stores. */
  readonly id: number
  /**
   * Makes a write a compare-and-swap, which only takes effect if the register holds this value. If
   * `undefined`, the write is unconditional.
   */
  readonly expected: number | undefined
  readonly invokedAt: number
  /** Infinite when the outcome is unknown. */
  readonly returnedAt: number
  /** The value before a write, or the value read; `undefined` when unknown. */
  readonly output: number | undefined
}

/** `gaveUp` means that the search exceeded its step limit. */
type Linearizability = 'linearizable' | 'violation' | 'gaveUp'

/** Default step limit of a search. */
const STEPS_MAX = 200_000

interface HistoryEvent {
  readonly operation: number
  readonly isCall: boolean
  /** For a call, the position of its return event. */
  returnEvent: number
  previous: number
  next: number
}

/** Searches for a valid linearization of `operations`. */
export function checkRegister(
  operations: readonly Operation[],
  maxSteps = STEPS_MAX,
): Linearizability {
  return new Search(withoutUnobservedWrites(operations)).run(maxSteps)
}

/**
 * Removes writes of unknown outcome whose value was never observed or expected. A valid order stays
 * valid without such a write: the next operation either overwrites it unobserved, or is a failed
 * swap of unknown outcome, which can be removed too.
 */
function withoutUnobservedWrites(operations: readonly Operation[]): readonly Operation[] {
  const isSwapWithoutOutput = (operation: Operation): boolean => {
    const { expected, output } = operation
    return hasKnownOutcome(operation) && expected !== undefined && output === undefined
  }
  if (operations.some(isSwapWithoutOutput)) return operations
  const seen = new Set(operations.map(({ output }) => output))
  // A value that only unobserved swaps expect counts as unobserved too.
  for (;;) {
    const retained = operations.filter((operation) => {
      return hasKnownOutcome(operation) || operation.kind === 'read' || seen.has(operation.id)
    })
    const before = seen.size
    for (const { expected } of retained) if (expected !== undefined) seen.add(expected)
    if (seen.size === before) return retained
  }
}

class Search {
  readonly #operations: readonly Operation[]
  /** Call and return events, as a linked list whose head is element 0. */
  readonly #events: HistoryEvent[]
  readonly #linearized: Uint32Array
  /**
   * A 16-bit view of the bit set of linearized operations. Each element becomes one character of a
   * key in `#visited`, which keeps the keys short.
   */
  readonly #linearizedAsUint16: Uint16Array
  readonly #visited = new Set<string>()
  readonly #path: { readonly call: number; readonly value: number }[] = []
  #value = 0
  /** Number of operations with a known outcome that are not yet linearized. */
  #remaining: number

  constructor(operations: readonly Operation[]) {
    this.#operations = operations
    this.#events = toEvents(operations)
    this.#linearized = new Uint32Array(Math.ceil(operations.length / 32))
    this.#linearizedAsUint16 = new Uint16Array(this.#linearized.buffer)
    this.#remaining = operations.filter(hasKnownOutcome).length
  }

  run(maxSteps: number): Linearizability {
    let position = this.#event(0).next
    for (let step = 0; this.#remaining > 0; step += 1) {
      if (step > maxSteps) return 'gaveUp'
      const event = position === 0 ? undefined : this.#event(position)
      if (event?.isCall === true) {
        position = this.#tryLinearize(position) ? this.#event(0).next : event.next
        continue
      }
      // We reached the return of an operation that is not linearized, or the end of the list, so
      // backtrack.
      const last = this.#path.pop()
      if (last === undefined) return 'violation'
      this.#undo(last)
      position = this.#event(last.call).next
    }
    return 'linearizable'
  }

  /**
   * Tries to linearize the operation whose call is at `position`. Returns false if the operation is
   * invalid at this point or leads to a state that was already visited.
   */
  #tryLinearize(position: number): boolean {
    const { operation } = this.#event(position)
    const after = applyOperation(at(this.#operations, operation), this.#value)
    if (after === undefined) return false
    this.#toggleLinearized(operation)
    const state = `${after} ${String.fromCharCode(...this.#linearizedAsUint16)}`
    if (this.#visited.has(state)) {
      this.#toggleLinearized(operation)
      return false
    }
    this.#visited.add(state)
    this.#path.push({ call: position, value: this.#value })
    this.#value = after
    this.#unlink(position)
    if (hasKnownOutcome(at(this.#operations, operation))) this.#remaining -= 1
    return true
  }

  #undo({ call, value }: { readonly call: number; readonly value: number }): void {
    const { operation } = this.#event(call)
    this.#value = value
    this.#toggleLinearized(operation)
    this.#relink(call)
    if (hasKnownOutcome(at(this.#operations, operation))) this.#remaining += 1
  }

  #toggleLinearized(operation: number): void {
    const word = operation >> 5
    this.#linearized[word] = (this.#linearized[word] ?? 0) ^ (1 << (operation & 31))
  }

  /** Removes a call and its return from the list. */
  #unlink(call: number): void {
    for (const position of [call, this.#event(call).returnEvent]) {
      const { previous, next } = this.#event(position)
      this.#event(previous).next = next
      this.#event(next).previous = previous
    }
  }

  #relink(call: number): void {
    for (const position of [this.#event(call).returnEvent, call]) {
      const { previous, next } = this.#event(position)
      this.#event(previous).next = position
      this.#event(next).previous = position
    }
  }

  #event(position: number): HistoryEvent {
    return at(this.#events, position)
  }
}

/** Returns the value after `operation`, or `undefined` if its output is impossible. */
function applyOperation(
  { kind, id, expected, output }: Operation,
  value: number,
): number | undefined {
  if (output !== undefined && output !== value) return undefined
  if (kind === 'read' || (expected !== undefined && expected !== value)) return value
  return id
}

function hasKnownOutcome({ returnedAt }: Operation): boolean {
  return Number.isFinite(returnedAt)
}

function toEvents(operations: readonly Operation[]): HistoryEvent[] {
  const order = operations
    .flatMap(({ invokedAt, returnedAt }, operation) => [
      { operation, isCall: true, time: invokedAt },
      { operation, isCall: false, time: returnedAt },
    ])
    .toSorted((a, b) => (a.time === b.time ? 0 : a.time - b.time))
  const events: HistoryEvent[] = [
    { operation: -1, isCall: false, returnEvent: 0, previous: 0, next: 0 },
  ]
  const calls = new Map<number, number>()
  for (const { operation, isCall } of order) {
    const position = events.length
    events.push({ operation, isCall, returnEvent: 0, previous: position - 1, next: 0 })
    at(events, position - 1).next = position
    if (isCall) calls.set(operation, position)
    else at(events, calls.get(operation) ?? 0).returnEvent = position
  }
  at(events, 0).previous = events.length - 1
  return events
}
