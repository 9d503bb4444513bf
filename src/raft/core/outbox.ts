/**
 * Builds `Ready`s from a member's state. It remembers the state it last reported, so that each
 * `Ready` contains only changes.
 *
 * With asynchronous storage writes, a `Ready` carries one message for the append thread and one for
 * the apply thread, each with the responses to deliver on completion, and `advance` is not called.
 * Otherwise the caller handles the whole `Ready` and calls `advance`, which steps the messages that
 * this member addressed to itself. Follows the semantics of etcd-io/raft `rawnode.go`.
 */
import { assert } from '../base/assert.ts'
import type { Entry, HardState } from './log/entry.ts'
import { APPEND_THREAD, APPLY_THREAD } from './message.ts'
import type { Message, MessageOf, StorageAppend, StorageApply } from './message.ts'
import type { StorageApplyResponse } from './message.ts'
import type { Raft } from './raft.ts'
import { totalBytes } from './log/raft-log.ts'
import type { Ready, SoftState } from './ready.ts'

/** Optional fields are assigned instead of spread, because this runs several times per write. */
type Mutable<T> = { -readonly [Field in keyof T]: T[Field] }

/** The pending output of one member. */
export class Outbox {
  readonly #raft: Raft
  #soft: SoftState
  #hard: HardState
  /** In synchronous mode, the self-addressed messages of the outstanding `Ready`. */
  #messagesOnAdvance: readonly Message[] | undefined

  constructor(raft: Raft) {
    this.#raft = raft
    this.#soft = this.#currentSoft()
    this.#hard = raft.hardState()
  }

  hasReady(): boolean {
    const { log, messages, afterAppend, readStates } = this.#raft
    return (
      messages.length > 0 ||
      afterAppend.length > 0 ||
      log.unstable.hasNextEntries ||
      log.hasNextCommitted ||
      readStates.length > 0 ||
      this.#changedSoft() !== undefined ||
      this.#changedHard() !== undefined ||
      log.unstable.nextSnapshot !== undefined
    )
  }

  /** Removes and returns all pending work. */
  take(): Ready {
    assert(this.#messagesOnAdvance === undefined, 'the previous Ready was not advanced')
    const ready = this.#assemble()
    if (ready.soft !== undefined) this.#soft = ready.soft
    if (ready.hard !== undefined) this.#hard = ready.hard
    const raft = this.#raft
    if (!raft.options.asyncStorageWrites)
      this.#messagesOnAdvance = this.#selfAddressedMessages(ready)
    raft.messages = []
    raft.afterAppend = []
    raft.readStates = []
    raft.log.unstable.acceptInProgress()
    const last = ready.committed.at(-1)
    if (last !== undefined) {
      const bytes = totalBytes(ready.committed, raft.options.entrySize)
      raft.log.acceptApplying(last.index, bytes)
    }
    return ready
  }

  /** Returns the messages to step once the last `Ready` has been handled. */
  takeSteps(): readonly Message[] {
    const steps = this.#messagesOnAdvance
    assert(steps !== undefined, 'advance must follow a synchronous Ready')
    this.#messagesOnAdvance = undefined
    return steps
  }

  #assemble(): Ready {
    const { log, messages, afterAppend, readStates, options, id } = this.#raft
    const soft = this.#changedSoft()
    const hard = this.#changedHard()
    const snapshot = log.unstable.nextSnapshot
    const entries = log.unstable.nextEntries()
    const before = this.#hard
    const mustSync =
      entries.length > 0 ||
      (hard !== undefined && (hard.term !== before.term || hard.vote !== before.vote))
    const committed = log.nextCommitted()
    const ready: Mutable<Ready> = { readStates, entries, committed, messages, mustSync }
    if (soft !== undefined) ready.soft = soft
    if (hard !== undefined) ready.hard = hard
    if (snapshot !== undefined) ready.snapshot = snapshot
    const extraMessages = options.asyncStorageWrites
      ? this.#threadMessages(ready)
      : afterAppend.filter(({ to }) => to !== id)
    if (extraMessages.length > 0) ready.messages = [...messages, ...extraMessages]
    return ready
  }

  #threadMessages(ready: Omit<Ready, 'messages'>): readonly Message[] {
    const { entries, hard, snapshot, committed } = ready
    const { afterAppend } = this.#raft
    const messages: Message[] = []
    if (
      entries.length > 0 ||
      hard !== undefined ||
      snapshot !== undefined ||
      afterAppend.length > 0
    )
      messages.push(this.#storageAppend(ready))
    if (committed.length > 0) messages.push(this.#storageApply(committed))
    return messages
  }

  #storageAppend({ entries, hard, snapshot }: Omit<Ready, 'messages'>): StorageAppend {
    const { id, afterAppend } = this.#raft
    const message: Mutable<StorageAppend> = {
      type: 'storageAppend',
      from: id,
      to: APPEND_THREAD,
      term: hard?.term ?? 0,
      logTerm: 0,
      index: 0,
      entries,
      responses: [...afterAppend, ...this.#appendResponses({ snapshot })],
    }
    if (hard !== undefined) message.hardState = hard
    if (snapshot !== undefined) message.snapshot = snapshot
    return message
  }

  /**
   * Builds the acknowledgement for this write. Writes complete in order, so the acknowledgement
   * covers the log up to its current end. Its term and last entry are checked on delivery, because
   * the tail may have been replaced in the meantime, possibly by the same entries, with other
   * writes still in flight (the ABA problem, `stale-write-ack`). An acknowledgement is sent
   * whenever there are unstable entries, even if nothing new is written, because an earlier
   * acknowledgement may have been dropped for having a stale term.
   */
  #appendResponses({
    snapshot,
  }: Pick<Ready, 'snapshot'> | { snapshot: undefined }): readonly Message[] {
    const { log, id, term } = this.#raft
    const unstable = log.unstable.length > 0
    if (!unstable && snapshot === undefined) return []
    const last = unstable ? log.last : { index: 0, term: 0 }
    const response: Mutable<MessageOf<'storageAppendResp'>> = {
      type: 'storageAppendResp',
      from: APPEND_THREAD,
      to: id,
      term,
      index: last.index,
      logTerm: last.term,
    }
    if (snapshot !== undefined) response.snapshot = snapshot
    return [response]
  }

  #storageApply(entries: readonly Entry[]): StorageApply {
    const { id } = this.#raft
    const responses = [this.#applyResponse(entries)]
    return { type: 'storageApply', from: id, to: APPLY_THREAD, term: 0, entries, responses }
  }

  #applyResponse(entries: readonly Entry[]): StorageApplyResponse {
    const { id } = this.#raft
    return { type: 'storageApplyResp', from: APPLY_THREAD, to: id, term: 0, entries }
  }

  #selfAddressedMessages(ready: Ready): readonly Message[] {
    const { id, afterAppend } = this.#raft
    const steps = afterAppend.filter(({ to }) => to === id)
    steps.push(...this.#appendResponses({ snapshot: ready.snapshot }))
    if (ready.committed.length > 0) steps.push(this.#applyResponse(ready.committed))
    return steps
  }

  #currentSoft(): SoftState {
    return { lead: this.#raft.lead, role: this.#raft.role }
  }

  #changedSoft(): SoftState | undefined {
    const { lead, role } = this.#raft
    const same = lead === this.#soft.lead && role === this.#soft.role
    return same ? undefined : this.#currentSoft()
  }

  #changedHard(): HardState | undefined {
    const { term, vote, log } = this.#raft
    const old = this.#hard
    const same = term === old.term && vote === old.vote && log.committed === old.commit
    return same ? undefined : this.#raft.hardState()
  }
}
