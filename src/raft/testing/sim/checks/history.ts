/**
 * Records client calls and their results, and checks that they are consistent. Every result
 * includes its log index, so no search is needed: index order must agree with real time, and each
 * value must match the state at its index. Source: Herlihy and Wing 1990, with the order supplied
 * by the log.
 */
import type { Index } from '../../../core/log/entry.ts'
import type { Operation } from './checker.ts'
import type { MachineChecks } from './machine-checks.ts'
import type { CommandResult } from '../environment/register-machine.ts'
import type { ExternalState } from './restore-checks.ts'
import type { Verdict } from './verdict.ts'

/** A call that has started and not yet returned. It may never return. */
export interface PendingCall {
  /** A restore writes all registers. */
  readonly kind: 'read' | 'write' | 'restore'
  readonly key: number
  /** ID of the command or restored state. 0 for reads. */
  readonly id: number
  readonly expected: number | undefined
  /** The register values that a restore writes. */
  readonly values?: ReadonlyMap<number, number>
  readonly invokedAt: number
  /** The highest index that any client had seen when this call started. */
  readonly floor: Index
}

/** Rate of the slowest simulated clock relative to true time (`schedule.ts`). */
const SLOWEST_CLOCK_RATE = 0.7

/** All calls of a run. */
export class History {
  readonly #verdict: Verdict
  readonly #machines: MachineChecks
  readonly #operations: Operation[] = []
  readonly #pending = new Set<PendingCall>()
  readonly #nowMs: () => number
  /** Each increase of the highest index seen by a client, with its time, in ascending order. */
  readonly #highWaterMarks: { readonly atMs: number; readonly highest: Index }[] = []
  #highestIndex: Index = 0
  #logicalClock = 0
  readonly #lastValues = new Map<number, number>()
  #lastId = 0
  counts = { reads: 0, bounded: 0, writes: 0, restores: 0, rejected: 0, unknown: 0 }

  /** `nowMs` returns the true time, which is hidden from the nodes. */
  constructor(verdict: Verdict, machines: MachineChecks, nowMs: () => number) {
    this.#nowMs = nowMs
    this.#verdict = verdict
    this.#machines = machines
  }

  newId(): number {
    this.#lastId += 1
    return this.#lastId
  }

  /** Returns the value that a client last saw in a register. */
  lastValue(key: number): number {
    return this.#lastValues.get(key) ?? 0
  }

  begin(call: Omit<PendingCall, 'invokedAt' | 'floor'>): PendingCall {
    this.#logicalClock += 1
    const pending = { ...call, invokedAt: this.#logicalClock, floor: this.#highestIndex }
    this.#pending.add(pending)
    return pending
  }

  onWritten(call: PendingCall, index: Index, result: CommandResult): void {
    this.counts.writes += 1
    this.#end(call, index, result.before)
    this.#lastValues.set(call.key, result.wrote ? call.id : result.before)
    if (this.#machines.indexOf(call.id) !== index) {
      const detail = `command ${call.id} returned index ${index}, but was applied at`
      this.#verdict.fail('client-result', `${detail} ${this.#machines.indexOf(call.id)}`)
    }
    const before = this.#machines.valueAt(call.key, index - 1)
    if (result.before !== before) {
      this.#verdict.fail(
        'client-result',
        `command ${call.id} returned the wrong value ${result.before}`,
      )
    }
  }

  onRead(call: PendingCall, index: Index, value: number): void {
    this.counts.reads += 1
    this.#lastValues.set(call.key, value)
    this.#end(call, index, value)
    const expected = this.#machines.valueAt(call.key, index)
    if (value !== expected) {
      const detail = `a read of ${call.key} at ${index} returned ${value}, not ${expected}`
      this.#verdict.fail('linearizability', detail)
    }
  }

  /**
   * Checks the result of a local read that was allowed to be stale by at most `boundMs`, as
   * measured by the node's own clock.
   */
  onBoundedRead(
    call: PendingCall,
    { index, boundMs }: { readonly index: Index; readonly boundMs: number },
    value: number,
  ): void {
    this.counts.bounded += 1
    this.#pending.delete(call)
    const sinceMs = this.#nowMs() - boundMs / SLOWEST_CLOCK_RATE
    const floor = this.#highWaterMarks.findLast(({ atMs }) => atMs < sinceMs)?.highest ?? 0
    const expected = this.#machines.valueAt(call.key, index)
    if (index >= floor && value === expected) return
    const detail = `a bounded read of ${call.key} at ${index} returned ${value}`
    this.#verdict.fail(
      'staleness',
      `${detail}; expected index ${floor} or later and value ${expected}`,
    )
  }

  /** Records that an operator has started restoring an external state. */
  onRestoreStarted(state: ExternalState): void {
    this.#machines.restores.begin(state)
  }

  /** Records that a restore was reported as successful. */
  onRestored(call: PendingCall, index: Index): void {
    this.counts.restores += 1
    this.#end(call, index, undefined)
    for (const [key, value] of call.values ?? []) this.#lastValues.set(key, value)
    const appliedAt = this.#machines.restores.indexOf(call.id)
    if (appliedAt === index) return
    this.#verdict.fail(
      'client-result',
      `restore ${call.id} returned index ${index}, not ${appliedAt}`,
    )
  }

  /** Records a call that definitely had no effect. */
  onRejected(call: PendingCall): void {
    this.counts.rejected += 1
    this.#pending.delete(call)
    if (call.kind === 'write') this.#machines.onRejected(call.id)
    if (call.kind === 'restore') this.#machines.restores.onRejected(call.id)
  }

  /** Records a call whose outcome is unknown. */
  onUnknown(call: PendingCall): void {
    this.counts.unknown += 1
    if (!this.#pending.delete(call) || call.kind === 'read') return
    this.#operations.push(...toOperations(call, Number.POSITIVE_INFINITY, undefined))
  }

  /** Calls whose outcome is not known yet. */
  get pendingCalls(): readonly PendingCall[] {
    return [...this.#pending]
  }

  /** Returns the operations on one register, for a search that does not use log indexes. */
  operations(key: number): readonly Operation[] {
    const pending = [...this.#pending].filter((call) => call.kind !== 'read')
    const unknown = pending.flatMap((call) =>
      toOperations(call, Number.POSITIVE_INFINITY, undefined),
    )
    return [...this.#operations, ...unknown].filter((operation) => operation.key === key)
  }

  #end(call: PendingCall, index: Index, output: number | undefined): void {
    this.#logicalClock += 1
    this.#pending.delete(call)
    this.#operations.push(...toOperations(call, this.#logicalClock, output))
    const inOrder = call.kind === 'read' ? index >= call.floor : index > call.floor
    if (!inOrder) {
      const detail = `a ${call.kind} took effect at ${index}, but ${call.floor} was already known`
      this.#verdict.fail('linearizability', detail)
    }
    if (index <= this.#highestIndex) return
    this.#highestIndex = index
    this.#highWaterMarks.push({ atMs: this.#nowMs(), highest: index })
  }
}

/** Converts a call into one operation for each register that it touches. */
function toOperations(
  call: PendingCall,
  returnedAt: number,
  output: number | undefined,
): readonly Operation[] {
  const { kind, key, id, expected, invokedAt, values } = call
  if (kind !== 'restore') return [{ kind, key, id, expected, invokedAt, returnedAt, output }]
  return [...(values ?? [])].map(([register, value]) => {
    const write = { kind: 'write', key: register, id: value, expected } as const
    return { ...write, invokedAt, returnedAt, output }
  })
}
