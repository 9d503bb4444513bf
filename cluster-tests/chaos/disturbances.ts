/** Remembers whether a standby has had any better reason to take over than a missing daemon. */
import type { Machine } from '../harness/machine.ts'
import type { FaultKind } from './plan.ts'

/** A takeover that began during a fault, or the meeting after it, may end this much later. */
const AFTERMATH_MS = 20_000

export class Disturbances {
  /** Whether a command has asked for the task to move, or has changed the pair's members. */
  hasOperatorActed = false
  readonly #faulty = new Set<Machine>()
  #endedMs = -Infinity

  get isCalm(): boolean {
    const isRecent = performance.now() - this.#endedMs < AFTERMATH_MS
    return !this.hasOperatorActed && this.#faulty.size === 0 && !isRecent
  }

  onFault(machine: Machine, kind: FaultKind): void {
    if (kind !== 'kill-daemon' && kind !== 'pause-daemon') this.#faulty.add(machine)
  }

  onRecovery(machine: Machine): void {
    if (this.#faulty.delete(machine)) this.#endedMs = performance.now()
  }

  onHealed(): void {
    this.hasOperatorActed = false
    this.#endedMs = -Infinity
  }
}
