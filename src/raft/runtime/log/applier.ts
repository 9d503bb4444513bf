/**
 * The core's apply thread. It passes committed entries to the state machine in order, for at most
 * `APPLY_SLICE_MS` at a time, so that a long replay never delays heartbeats or votes. Empty entries
 * (barriers and a new leader's first entry) and configuration changes are not passed on. The
 * entries of a restore are collected, and replace the state in one step when the restore ends
 * (`restore-entries.ts`).
 */
import { AssertionError, assert, at } from '../../base/assert.ts'
import type { Clock, Timer } from '../../base/clock.ts'
import { RaftError } from '../../base/errors.ts'
import type { Entry, EntryId, Index, Term } from '../../core/log/entry.ts'
import type { Message, StorageApply } from '../../core/message.ts'
import { APPLY_CHUNK_ENTRIES, APPLY_SLICE_MS } from '../options.ts'
import type { StateMachine } from '../interfaces.ts'
import { streamPieces, RestoreAssembler, type RestoredState } from '../recovery/restore-entries.ts'

interface ApplierHooks<R> {
  /** Called after each entry is applied. */
  readonly onEntry: (entry: Entry, response: R | undefined) => void
  /** Called to apply a committed configuration change. */
  readonly onConfChange: (entry: Entry) => void
  /** Called after a chunk with `sizeBytes` of data is applied and `appliedIndex` is updated. */
  readonly onProgress: (sizeBytes: number) => void
  /** Called after a restore has replaced the local state. */
  readonly onRestored: (entry: Entry, sizeBytes: number) => void
  /** Called with the responses for the core once all entries of a request are applied. */
  readonly onDone: (responses: readonly Message[]) => void
  readonly onFailure: (error: unknown) => void
}

/** Applies committed entries. */
export class Applier<R> {
  readonly #stateMachine: StateMachine<R>
  readonly #clock: Clock
  readonly #hooks: ApplierHooks<R>
  readonly #queue: StorageApply[] = []
  /** Number of entries in `#queue[0]` that have been applied. */
  #offset = 0
  #timer: Timer | undefined
  #stopped = false
  /** Whether a time slice is running. */
  #busy = false
  #isRestoring = false
  readonly #restores = new RestoreAssembler()
  #idle: PromiseWithResolvers<void> | undefined
  /** Position of the last applied entry. */
  appliedIndex: Index
  appliedTerm: Term

  constructor(
    components: { readonly stateMachine: StateMachine<R>; readonly clock: Clock },
    start: { readonly index: Index; readonly term: Term },
    hooks: ApplierHooks<R>,
  ) {
    this.#stateMachine = components.stateMachine
    this.#clock = components.clock
    this.#hooks = hooks
    this.appliedIndex = start.index
    this.appliedTerm = start.term
  }

  enqueue(message: StorageApply): void {
    if (this.#stopped) return
    this.#queue.push(message)
    if (this.#timer === undefined && !this.#busy && !this.#isRestoring) this.#runSlice()
  }

  /** Whether the state machine is being replaced by a restore. */
  get restoring(): boolean {
    return this.#isRestoring
  }

  /**
   * The log position for a snapshot of the current state. If a restore has begun, this is the entry
   * before the restore, because the snapshot would not contain the restore chunks received so far.
   */
  get snapshotPosition(): EntryId {
    return this.#restores.before ?? { index: this.appliedIndex, term: this.appliedTerm }
  }

  /** Resolves once the queue is empty. */
  async drained(): Promise<void> {
    if (this.#queue.length === 0 || this.#stopped) return
    this.#idle ??= Promise.withResolvers<void>()
    await this.#idle.promise
  }

  /** Records that the state machine was replaced by a snapshot at this position. */
  restored(index: Index, term: Term): void {
    assert(this.#queue.length === 0, 'the queue must be empty to install a snapshot')
    this.#restores.reset()
    this.appliedIndex = index
    this.appliedTerm = term
  }

  stop(): void {
    this.#stopped = true
    this.#timer?.cancel()
    this.#timer = undefined
    this.#queue.length = 0
    this.#idle?.resolve()
  }

  #runSlice(): void {
    this.#timer = undefined
    this.#busy = true
    const endMs = this.#clock.monotonicMs() + APPLY_SLICE_MS
    try {
      while (this.#queue.length > 0 && !this.#isRestoring) {
        this.#applyChunk()
        if (this.#clock.monotonicMs() >= endMs) break
      }
    } catch (error) {
      if (error instanceof AssertionError) throw error
      this.stop()
      this.#hooks.onFailure(error)
    } finally {
      this.#busy = false
    }
    if (this.#isRestoring) return
    if (this.#queue.length > 0) this.#timer = this.#clock.after(0, () => this.#runSlice())
    else if (this.#idle !== undefined) {
      this.#idle.resolve()
      this.#idle = undefined
    }
  }

  #applyChunk(): void {
    const message = at(this.#queue, 0)
    const chunk = message.entries.slice(this.#offset, this.#offset + APPLY_CHUNK_ENTRIES)
    const end = chunk.findIndex((entry) => entry.type !== 'normal')
    const [first] = chunk
    if (first !== undefined) {
      assert(first.index === this.appliedIndex + 1, `entry ${first.index} is applied out of order`)
      const part = end === -1 ? chunk : chunk.slice(0, Math.max(1, end))
      if (first.type !== 'restore') this.#restores.onOtherEntry()
      if (first.type === 'restore') this.#applyRestore(first)
      else if (end === 0) this.#applyConfChange(first)
      else this.#applyNormal(part)
      if (this.#isRestoring) return
      this.#hooks.onProgress(part.reduce((sum, { data }) => sum + data.length, 0))
    }
    this.#finishRequest()
  }

  #finishRequest(): void {
    const message = at(this.#queue, 0)
    if (this.#offset < message.entries.length) return
    this.#queue.shift()
    this.#offset = 0
    this.#hooks.onDone(message.responses)
  }

  #applyRestore(entry: Entry): void {
    const before = { index: this.appliedIndex, term: this.appliedTerm }
    const state = this.#restores.consume(entry, before)
    if (state !== undefined) {
      this.#isRestoring = true
      void this.#restore(entry, state)
      return
    }
    this.#advance(entry)
    this.#hooks.onEntry(entry, undefined)
  }

  /** Replaces the state, then resumes applying. */
  async #restore(entry: Entry, state: RestoredState): Promise<void> {
    try {
      await this.#stateMachine.restore(streamPieces(state), entry.index)
    } catch (error) {
      this.stop()
      const message = `raft: the state machine failed to restore at entry ${entry.index}`
      this.#hooks.onFailure(new RaftError('INTERNAL', message, { cause: error }))
      return
    }
    if (this.#stopped) return
    this.#isRestoring = false
    this.#advance(entry)
    this.#hooks.onEntry(entry, undefined)
    this.#hooks.onProgress(entry.data.length)
    this.#hooks.onRestored(entry, state.sizeBytes)
    this.#finishRequest()
    this.#runSlice()
  }

  #applyConfChange(entry: Entry): void {
    this.#advance(entry)
    this.#hooks.onConfChange(entry)
    this.#hooks.onEntry(entry, undefined)
  }

  #applyNormal(entries: readonly Entry[]): void {
    const commands = entries.filter(({ data }) => data.length > 0)
    const responses = commands.length === 0 ? [] : this.#applyCommands(commands)
    let next = 0
    for (const entry of entries) {
      const isCommand = entry.data.length > 0
      this.#advance(entry)
      this.#hooks.onEntry(entry, isCommand ? responses[next] : undefined)
      if (isCommand) next += 1
    }
  }

  #applyCommands(commands: readonly Entry[]): readonly R[] {
    try {
      const responses = this.#stateMachine.apply(commands)
      assert(responses.length === commands.length, 'apply must return one result per entry')
      return responses
    } catch (error) {
      if (error instanceof AssertionError) throw error
      const message = `raft: the state machine failed after entry ${this.appliedIndex}`
      const code = error instanceof RaftError ? error.code : 'INTERNAL'
      throw new RaftError(code, message, { cause: error })
    }
  }

  #advance(entry: Entry): void {
    this.#offset += 1
    this.appliedIndex = entry.index
    this.appliedTerm = entry.term
  }
}
