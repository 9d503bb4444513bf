/**
 * A restored state is replicated through the log like any other write, split into pieces:
 *
 *   begin ─► piece ─► piece ─► … ─► end       every member restores its state machine at `end`
 *                              └──► cancel    nothing happens
 *
 * A restore is therefore an ordinary committed entry. It takes effect on all members at the same
 * index or on none, it survives leader failures and restarts like any write, and no member can
 * diverge from the others. (hashicorp/raft's `Restore` first installs a snapshot on the leader
 * alone, which diverges if it then loses leadership.) The cost is that the data stays in the log
 * until the next snapshot.
 *
 * The entries of one restore are consecutive and share a term. If any other entry comes between
 * them, every member abandons the restore at the same index. While a restore is unfinished, the
 * state is unchanged since before its `begin` entry. A snapshot taken during that time is recorded
 * at the position before `begin`, because the snapshot does not contain the pieces. (Refusing to
 * snapshot would be worse: a voter that needs a snapshot may also be needed to commit the next
 * piece. The simulator found this.)
 */
import type { Entry, EntryId, Term } from '../../core/log/entry.ts'

const KINDS = ['begin', 'piece', 'end', 'cancel'] as const

export type RestoreKind = (typeof KINDS)[number]

/** Encodes the data of a `restore` entry. */
export function encodeRestore(kind: RestoreKind, content: Uint8Array = EMPTY): Uint8Array {
  const data = new Uint8Array(1 + content.length)
  data[0] = KINDS.indexOf(kind)
  data.set(content, 1)
  return data
}

const EMPTY = new Uint8Array()

/** A fully assembled state. */
export interface RestoredState {
  readonly pieces: readonly Uint8Array[]
  readonly sizeBytes: number
}

interface PendingRestore {
  readonly term: Term
  readonly before: EntryId
  readonly pieces: Uint8Array[]
}

/** Assembles the pieces of a restore. */
export class RestoreAssembler {
  #current: PendingRestore | undefined

  /** The log position before the restore in progress, if there is one. */
  get before(): EntryId | undefined {
    return this.#current?.before
  }

  /** Abandons any restore in progress, because an entry of another type was applied. */
  onOtherEntry(): void {
    this.#current = undefined
  }

  /**
   * Consumes a `restore` entry that follows the entry at `before`. Returns the state if this entry
   * completes a restore.
   */
  consume(
    { term, data }: Pick<Entry, 'term' | 'data'>,
    before: EntryId,
  ): RestoredState | undefined {
    if (this.#current !== undefined && term !== this.#current.term) this.#current = undefined
    switch (KINDS[data[0] ?? KINDS.length]) {
      case 'begin':
        this.#current = { term, before: this.#current?.before ?? before, pieces: [] }
        return undefined
      case 'piece':
        this.#current?.pieces.push(data.subarray(1))
        return undefined
      case 'end': {
        const pieces = this.#current?.pieces
        this.#current = undefined
        if (pieces === undefined) return undefined
        return { pieces, sizeBytes: pieces.reduce((sum, piece) => sum + piece.length, 0) }
      }
      case 'cancel':
      case undefined:
      default:
        // A kind from a later version is treated as a cancellation rather than guessed at.
        this.#current = undefined
        return undefined
    }
  }

  /** Discards any restore in progress, after a snapshot was installed. */
  reset(): void {
    this.#current = undefined
  }
}

/** @yields the pieces, for `StateMachine.restore` */
export async function* streamPieces({ pieces }: RestoredState): AsyncGenerator<Uint8Array> {
  for (const piece of pieces) yield piece
}
