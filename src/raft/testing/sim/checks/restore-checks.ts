/**
 * Invariants for external states that operators restore (`Raft.restore`). Each state must take
 * effect in full, at the same index on every member. If the restore was reported as rejected, it
 * must not take effect anywhere.
 */
import type { Index } from '../../../core/log/entry.ts'
import type { RegisterMachine } from '../environment/register-machine.ts'
import type { Verdict } from './verdict.ts'

/** An external state: the value of each register. IDs are never reused. */
export interface ExternalState {
  readonly id: number
  readonly values: ReadonlyMap<number, number>
}

export class RestoreChecks {
  readonly #verdict: Verdict
  readonly #states = new Map<number, ExternalState>()
  /** The index at which each state was restored, by ID. */
  readonly #indexes = new Map<number, Index>()
  readonly #rejected = new Set<number>()

  constructor(verdict: Verdict) {
    this.#verdict = verdict
  }

  /** Records that an operator has started restoring `state`. */
  begin(state: ExternalState): void {
    this.#states.set(state.id, state)
  }

  /** Checks a state that was restored on `node` at `index`. */
  onReplaced(node: string, index: Index, machine: RegisterMachine): void {
    const id = machine.hash
    const firstIndex = this.#indexes.get(id) ?? index
    this.#indexes.set(id, firstIndex)
    if (firstIndex !== index) {
      const detail = `${node} restores state ${id} at ${index}, others did at ${firstIndex}`
      this.#verdict.fail('state-machine-safety', detail)
    }
    if (this.#rejected.has(id)) this.#failRejectedButApplied(id)
    const values = this.#states.get(id)?.values
    const isComplete = values !== undefined && machine.holds(values)
    if (!isComplete) {
      this.#verdict.fail('state-machine-safety', `${node} restored only part of state ${id}`)
    }
  }

  /** Returns the index at which a state was restored, if it was. */
  indexOf(id: number): Index | undefined {
    return this.#indexes.get(id)
  }

  /** Records that the restore was reported as having had no effect. */
  onRejected(id: number): void {
    this.#rejected.add(id)
    if (this.#indexes.has(id)) this.#failRejectedButApplied(id)
  }

  #failRejectedButApplied(id: number): void {
    this.#verdict.fail('client-result', `restore ${id} was reported as rejected but took effect`)
  }
}
