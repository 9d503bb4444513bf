/**
 * What the state machine answered lately, for commands that were forwarded to the leader: they
 * take effect here like everywhere, perhaps before the leader's word arrives where they stand.
 * Nothing is kept while nobody waits.
 */
import type { EntryId, Index, Term } from '../../core/log/entry.ts'

/** Answers that are kept; beyond, the oldest are forgotten. */
const RESPONSES_MAX = 65_536

interface Noted<R> {
  readonly term: Term
  readonly response: R | undefined
}

/** Answers by entry. */
export class RecentResponses<R> {
  readonly #noted = new Map<Index, Noted<R>>()
  #waiting = 0

  /** Keeps what is noted until the promise that `use` gives is settled. */
  async during<T>(use: () => Promise<T>): Promise<T> {
    this.#waiting += 1
    try {
      return await use()
    } finally {
      this.#waiting -= 1
      if (this.#waiting === 0) this.#noted.clear()
    }
  }

  /** The entry was applied here. */
  note({ index, term }: EntryId, response: R | undefined): void {
    if (this.#waiting === 0) return
    this.#noted.set(index, { term, response })
    if (this.#noted.size <= RESPONSES_MAX) return
    const oldest = this.#noted.keys().next().value
    if (oldest !== undefined) this.#noted.delete(oldest)
  }

  /** The answer to an entry; `undefined` when it is not known, or another took the place. */
  of({ index, term }: EntryId): Noted<R> | undefined {
    const noted = this.#noted.get(index)
    return noted?.term === term ? noted : undefined
  }
}
