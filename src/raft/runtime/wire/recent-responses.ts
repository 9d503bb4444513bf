/**
 * Buffers the state machine's recent responses for commands that were forwarded to the leader. Such
 * a command may be applied locally before the leader reports its index. Nothing is buffered while
 * no call is waiting.
 */
import type { EntryId, Index, Term } from '../../core/log/entry.ts'

/** Maximum number of buffered responses. Beyond this, the oldest are dropped. */
const RESPONSES_MAX = 65_536

interface RecordedResponse<R> {
  readonly term: Term
  readonly response: R | undefined
}

/** Recent responses, keyed by log entry. */
export class RecentResponses<R> {
  readonly #recorded = new Map<Index, RecordedResponse<R>>()
  #waiting = 0

  /** Buffers responses while the `use` callback runs. */
  async recordWhile<T>(use: () => Promise<T>): Promise<T> {
    this.#waiting += 1
    try {
      return await use()
    } finally {
      this.#waiting -= 1
      if (this.#waiting === 0) this.#recorded.clear()
    }
  }

  /** Records the response of a locally applied entry. */
  record({ index, term }: EntryId, response: R | undefined): void {
    if (this.#waiting === 0) return
    this.#recorded.set(index, { term, response })
    if (this.#recorded.size <= RESPONSES_MAX) return
    const oldest = this.#recorded.keys().next().value
    if (oldest !== undefined) this.#recorded.delete(oldest)
  }

  /** Returns an entry's response, or `undefined` if it is unknown or the entry was replaced. */
  get({ index, term }: EntryId): RecordedResponse<R> | undefined {
    const recorded = this.#recorded.get(index)
    return recorded?.term === term ? recorded : undefined
  }
}
