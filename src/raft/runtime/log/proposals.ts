/**
 * Tracks commands from when they are proposed until they are applied. Commands queue up while a
 * write is in flight (group commit) and enter the core together. Each then waits until its own
 * entry is applied. If an entry of a later term is applied first, the command can never commit and
 * is rejected. A deposed leader keeps waiting, because the next leader decides the entry's outcome.
 */
import { isUint8Array } from 'node:util/types'
import { RaftError } from '../../base/errors.ts'
import { NO_PEER, type ConfChange, type Index, type Term } from '../../core/log/entry.ts'
import type { ProposedEntry } from '../../core/message.ts'
import type { RaftCore } from '../../core/raft-core.ts'
import type { CallOptions, PendingCall, PendingCalls } from './pending-calls.ts'
import { COMMAND_BYTES_MAX, WRITE_BYTES_MAX } from '../options.ts'
import type { StateMachine } from '../interfaces.ts'

/** The result of an applied command: its log position and the state machine's response. */
export interface Applied<R> {
  readonly index: Index
  readonly term: Term
  readonly response: R
}

/** The result of any proposal. Barriers and configuration changes have no response. */
type Outcome<R> = Applied<R | undefined>

interface QueuedProposal<R> {
  readonly data: Uint8Array
  readonly call: PendingCall<Outcome<R>>
}

type ProposalCore = Pick<
  RaftCore,
  'propose' | 'proposeConfChange' | 'term' | 'lastIndex' | 'role' | 'transferee'
>
type Calls<R> = Map<Index, PendingCall<Outcome<R>>>

const TIMEOUT_MESSAGE =
  'raft proposal: timed out; it may still take effect, so retry with the same request ID'
const LEADERSHIP_LOST_MESSAGE =
  'raft proposal: leadership was lost and the entry was replaced; it had no effect'

const NO_DATA = new Uint8Array()

/** The pending proposals of this node. */
export class Proposals<R> {
  readonly #calls: PendingCalls
  #queued: QueuedProposal<R>[] = []
  /**
   * Pending calls by term and index. One index can be pending in two terms if a deposed and
   * re-elected leader has overwritten its own entry, since either entry may still be committed.
   */
  readonly #waiting = new Map<Term, Calls<R>>()

  constructor(calls: PendingCalls) {
    this.#calls = calls
  }

  /** Queues a validated command. Empty `data` is a barrier. */
  add(data: Uint8Array, options: CallOptions): Promise<Outcome<R>> {
    const call = this.#calls.start<Outcome<R>>(options, TIMEOUT_MESSAGE)
    if (!call.settled) this.#queued.push({ data, call })
    return call.promise
  }

  /** Number of proposals in the log whose outcome is not known yet. */
  get waitingCount(): number {
    let count = 0
    for (const calls of this.#waiting.values()) count += calls.size
    return count
  }

  /** Passes the queued commands to the core, in batches that each fit in one write. */
  flush(core: ProposalCore): void {
    while (this.#queued.length > 0) {
      const batch = this.#takeBatch()
      // Every call in the batch was aborted or timed out while queued.
      if (batch.length === 0) continue
      const result = core.propose(batch.map(({ data }) => ({ type: 'normal', data })))
      if (result !== 'ok') {
        const error = rejectionError(core)
        for (const { call } of batch) call.reject(error)
        continue
      }
      const first = core.lastIndex - batch.length + 1
      const calls = this.#callsForTerm(core.term)
      batch.forEach(({ call }, offset) => calls.set(first + offset, call))
    }
  }

  /** Proposes a configuration change. Resolves once its entry is applied. */
  proposeChange(
    core: ProposalCore,
    change: ConfChange,
    options: CallOptions,
  ): { readonly index: Index; readonly promise: Promise<Outcome<R>> } {
    const call = this.#calls.start<Outcome<R>>(options, TIMEOUT_MESSAGE)
    if (call.settled) return { index: 0, promise: call.promise }
    const result = core.proposeConfChange(change)
    if (result !== 'ok') {
      call.reject(result === 'refused' ? changePendingError() : rejectionError(core))
      return { index: 0, promise: call.promise }
    }
    const { lastIndex, term } = core
    this.#callsForTerm(term).set(lastIndex, call)
    return { index: lastIndex, promise: call.promise }
  }

  /** Proposes an internal entry without queueing. Resolves once it is applied. */
  proposeEntry(
    core: ProposalCore,
    entry: ProposedEntry,
    options: CallOptions,
  ): Promise<Outcome<R>> {
    const call = this.#calls.start<Outcome<R>>(options, TIMEOUT_MESSAGE)
    if (call.settled) return call.promise
    if (core.propose([entry]) === 'ok') this.#callsForTerm(core.term).set(core.lastIndex, call)
    else call.reject(rejectionError(core))
    return call.promise
  }

  /** Rejects all pending proposals, whose outcome no longer matters. */
  abort(error: RaftError): void {
    const queued = this.#queued
    this.#queued = []
    for (const { call } of queued) call.reject(error)
    for (const calls of this.#waiting.values()) {
      for (const call of calls.values()) call.reject(error)
    }
    this.#waiting.clear()
  }

  /** Settles the proposal at `index` with `response`. */
  onApplied(index: Index, term: Term, response: R | undefined): void {
    const calls = this.#waiting.get(term)
    calls?.get(index)?.resolve({ index, term, response })
    calls?.delete(index)
    if (calls?.size === 0) this.#waiting.delete(term)
    this.#dropOlderTerms(term)
  }

  /** Rejects proposals from earlier terms, which cannot commit after an entry of `term`. */
  #dropOlderTerms(term: Term): void {
    // This runs for every entry, so avoid the iterator if there is no other term.
    if (this.#waiting.size === Number(this.#waiting.has(term))) return
    for (const [older, calls] of this.#waiting) {
      if (older >= term) continue
      this.#waiting.delete(older)
      for (const call of calls.values())
        call.reject(new RaftError('NOT_LEADER', LEADERSHIP_LOST_MESSAGE))
    }
  }

  /** Rejects proposals up to `index`, whose outcome is unknown once a snapshot replaces them. */
  onRestored(index: Index): void {
    for (const calls of this.#waiting.values()) {
      for (const [at, call] of calls) {
        if (at > index) continue
        calls.delete(at)
        call.reject(new RaftError('TIMED_OUT', TIMEOUT_MESSAGE))
      }
    }
  }

  #callsForTerm(term: Term): Calls<R> {
    const existing = this.#waiting.get(term)
    if (existing !== undefined) return existing
    const calls: Calls<R> = new Map()
    this.#waiting.set(term, calls)
    return calls
  }

  /** Rejects the queued proposals, which never reached the log. */
  onLeadershipLost(): void {
    const queued = this.#queued
    this.#queued = []
    const error = new RaftError('NOT_LEADER', 'raft proposal: this node is no longer the leader')
    for (const { call } of queued) call.reject(error)
  }

  #takeBatch(): readonly QueuedProposal<R>[] {
    let bytes = 0
    let count = 0
    for (const { data } of this.#queued) {
      bytes += data.length
      if (count > 0 && bytes > WRITE_BYTES_MAX) break
      count += 1
    }
    const batch = this.#queued.slice(0, count)
    this.#queued = this.#queued.slice(count)
    return batch.filter(({ call }) => !call.settled)
  }
}

/** @throws INVALID_ARGUMENT if `data` is not a Uint8Array, is empty, or is too large */
export function assertCommand(data: unknown): asserts data is Uint8Array {
  // With any other type that has a `length`, the bytes stored in the log would differ from the
  // value that is applied.
  if (!isUint8Array(data))
    throw invalidCommandError('text and objects must be encoded as a Uint8Array')
  if (data.length === 0) throw invalidCommandError('the command is empty')
  if (data.length <= COMMAND_BYTES_MAX) return
  throw invalidCommandError(`${data.length} bytes exceeds the limit of ${COMMAND_BYTES_MAX}`)
}

/** Runs the state machine's `check`. @throws INVALID_ARGUMENT if it rejects `command` */
export function assertAccepted(
  stateMachine: Pick<StateMachine<unknown>, 'check'>,
  command: Uint8Array,
): void {
  try {
    stateMachine.check?.(command)
  } catch (error) {
    const message = 'raft proposal: the state machine rejected this command'
    throw new RaftError('INVALID_ARGUMENT', message, { cause: error })
  }
}

function invalidCommandError(reason: string): RaftError {
  return new RaftError('INVALID_ARGUMENT', `raft proposal: ${reason}`)
}

/** A barrier is an empty command. */
export const BARRIER: Uint8Array = NO_DATA

/** Builds the error for a membership change made while another is pending. */
export function changePendingError(): RaftError {
  const message = 'membership: another change is in progress; retry when it completes'
  return new RaftError('FAILED_PRECONDITION', message)
}

/** Builds the error for a call made while this leader is running a restore. */
export function restoreInProgressError(code: 'FAILED_PRECONDITION' | 'UNAVAILABLE'): RaftError {
  return new RaftError(code, 'raft: a restore is in progress; retry when it completes')
}

/** Builds the error for a proposal made during a leadership transfer. */
function transferInProgressError(): RaftError {
  const message = 'raft proposal: leadership is being transferred; it had no effect, so retry it'
  return new RaftError('UNAVAILABLE', message)
}

function rejectionError(core: ProposalCore): RaftError {
  if (core.role !== 'leader') {
    return new RaftError('NOT_LEADER', 'raft proposal: this node is no longer the leader')
  }
  if (core.transferee !== NO_PEER) return transferInProgressError()
  const message = 'raft proposal: too many bytes are waiting to be committed; retry later'
  return new RaftError('RESOURCE_EXHAUSTED', message)
}
