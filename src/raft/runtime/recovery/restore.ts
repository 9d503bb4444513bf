/**
 * The leader's side of a restore: appends an external state to the log, piece by piece
 * (`restore-entries.ts`). Serves the same purpose as hashicorp/raft's `Restore`.
 */
import { RaftError } from '../../base/errors.ts'
import type { Index, Term } from '../../core/log/entry.ts'
import type { Driver } from '../driver.ts'
import { RESTORE_BYTES_MAX, RESTORE_CHUNK_BYTES } from '../options.ts'
import type { CallOptions } from '../log/pending-calls.ts'
import { encodeRestore, type RestoreKind } from './restore-entries.ts'

/** Options of `Raft.restore`. */
export interface RestoreOptions extends CallOptions {
  /** Expected size of the state. If the source has a different size, nothing is restored. */
  readonly sizeBytes?: number
}

/** Maximum pieces in flight. */
const WINDOW_PIECES = 8

/** One restore operation on the leader. */
export class Restore {
  readonly #driver: Pick<Driver<unknown>, 'core' | 'proposals' | 'schedule' | 'isRunning'>
  readonly #options: RestoreOptions
  /** The term that all entries of this restore must have. */
  #term: Term = 0
  #sizeBytes = 0
  #pieces = 0
  #window: Promise<Term>[] = []

  constructor(
    driver: Pick<Driver<unknown>, 'core' | 'proposals' | 'schedule' | 'isRunning'>,
    options: RestoreOptions,
  ) {
    this.#driver = driver
    this.#options = options
  }

  /** Runs the restore. Throws like `Raft.restore`. */
  async run(source: AsyncIterable<Uint8Array>): Promise<Index> {
    const message = 'raft proposal: aborted by a restore that replaces the whole state'
    this.#driver.proposals.abort(new RaftError('ABORTED', message))
    const begin = await this.#propose('begin')
    this.#term = begin.term
    try {
      for await (const chunk of source) await this.#add(chunk)
      await this.#settle()
      this.#assertComplete()
    } catch (error) {
      await this.#cancel()
      throw error
    }
    const { index, term } = await this.#propose('end')
    this.#assertTerm(term)
    if (index === begin.index + this.#pieces + 1) return index
    const interrupted = 'restore: interrupted by another entry; it had no effect, so retry it'
    throw new RaftError('UNAVAILABLE', interrupted)
  }

  async #add(chunk: Uint8Array): Promise<void> {
    this.#sizeBytes += chunk.length
    if (this.#sizeBytes > RESTORE_BYTES_MAX) {
      const message = `restore: more than ${RESTORE_BYTES_MAX} bytes; restore offline instead`
      throw new RaftError('RESOURCE_EXHAUSTED', message)
    }
    for (let offset = 0; offset < chunk.length; offset += RESTORE_CHUNK_BYTES) {
      const piece = chunk.subarray(offset, offset + RESTORE_CHUNK_BYTES)
      this.#pieces += 1
      const proposed = this.#propose('piece', piece).then(({ term }) => term)
      proposed.catch(() => {}) // Awaited in #settle.
      this.#window.push(proposed)
      if (this.#window.length >= WINDOW_PIECES) await this.#settle()
    }
  }

  async #settle(): Promise<void> {
    const window = this.#window
    this.#window = []
    for (const term of await Promise.all(window)) this.#assertTerm(term)
  }

  /**
   * Throws if the term has changed, because every member abandons a restore that spans two terms.
   */
  #assertTerm(term: Term): void {
    if (term === this.#term) return
    throw new RaftError('NOT_LEADER', 'restore: leadership changed; it had no effect')
  }

  #assertComplete(): void {
    const { sizeBytes } = this.#options
    if (sizeBytes === undefined || sizeBytes === this.#sizeBytes) return
    const message = `restore: received ${this.#sizeBytes} bytes, expected ${sizeBytes}`
    throw new RaftError('INVALID_ARGUMENT', message)
  }

  /**
   * Cancels the restore on all members. If this fails, the next leader's first entry cancels the
   * restore instead.
   */
  async #cancel(): Promise<void> {
    const { signal: _signal, ...options } = this.#options
    const { core, proposals } = this.#driver
    if (!this.#driver.isRunning || core.term !== this.#term) return
    const entry = { type: 'restore', data: encodeRestore('cancel') } as const
    const cancelled = proposals.proposeEntry(core, entry, options)
    this.#driver.schedule()
    await Promise.allSettled([cancelled])
  }

  #propose(
    kind: RestoreKind,
    content?: Uint8Array,
  ): ReturnType<Driver<unknown>['proposals']['proposeEntry']> {
    const { core, proposals } = this.#driver
    const entry = { type: 'restore', data: encodeRestore(kind, content) } as const
    const proposed = proposals.proposeEntry(core, entry, this.#options)
    this.#driver.schedule()
    return proposed
  }
}
