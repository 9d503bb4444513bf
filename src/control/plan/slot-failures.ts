/** Counts each slot's failures in a row, to slow down the replacements that the leader makes. */
import { RESTART_BACKOFF_MAX_MS, restartBackoffMs } from '../../store/specs/restart-backoff.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { slotKeyOf } from '../model/slot-index.ts'

/** The scheduler avoids a node after five failures, so two broken nodes cause no backoff. */
const BACKOFF = { freeFailures: 10, minMs: 30_000, maxMs: RESTART_BACKOFF_MAX_MS }

/** A slot that does not fail for this long starts again from zero. */
const RESET_AFTER_MS = 5 * 60_000

export class SlotFailures {
  /** Ordered by the time of the latest failure, oldest first. */
  readonly #slots = new Map<string, { readonly count: number; readonly atMs: number }>()

  record(task: Task, nowMs: number): void {
    for (const [key, { atMs }] of this.#slots) {
      if (nowMs - atMs < RESET_AFTER_MS) break
      this.#slots.delete(key)
    }
    const count = this.#countOf(task) + 1
    this.#slots.delete(keyOf(task))
    this.#slots.set(keyOf(task), { count, atMs: nowMs })
  }

  /** Returns the least time between the end of `task` and its replacement. */
  backoffMs(task: Task): number {
    return restartBackoffMs(task.spec, this.#countOf(task), BACKOFF)
  }

  #countOf(task: Task): number {
    return this.#slots.get(keyOf(task))?.count ?? 0
  }
}

/** Only the leader has the counts, but any node knows that they cannot exceed the attempts. */
export function mayBackOff({ spec, attempt }: Task): boolean {
  return restartBackoffMs(spec, attempt + 1, BACKOFF) > 0
}

function keyOf(task: Task): string {
  return `${task.serviceId}/${slotKeyOf(task)}/${task.specVersion}`
}
