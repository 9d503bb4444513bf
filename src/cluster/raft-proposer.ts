/**
 * The `Proposer` that every node uses. The leader appends a transaction to its log, and other nodes
 * forward it to the leader over the mesh. The request ID makes retries idempotent, so a proposal
 * with an unknown outcome (the leader died, or the reply was lost) is retried until the deadline.
 * The caller gets either a definite result or TIMED_OUT, which means that the write may still take
 * effect. SwarmKit leaves retries to the user, and has been seen to return 500 for a write that
 * took effect later; retrying here avoids that.
 */
import * as z from 'zod'
import { delay, wallTimeText, type Clock } from '../base/clock.ts'
import { SwarmError, isSwarmError, type ErrorCode } from '../base/errors.ts'
import { newIdentifier } from '../base/identifiers.ts'
import type { Random } from '../base/random.ts'
import { deadline } from '../base/deadline.ts'
import { TimeSlices } from '../base/time-slices.ts'
import type { Mesh } from '../mesh/interfaces.ts'
import { decodeTransaction, encodeTransaction } from '../store/codec.ts'
import type {
  Action,
  ProposeOptions,
  Proposer,
  TransactionResult,
} from '../store/transactions/transaction.ts'
import type { StoreView } from '../store/view.ts'
import { featuresAt } from '../store/features.ts'
import { proposalFormat } from './upgrade/format-checks.ts'
import type { TableDefinitions } from '../store/tables.ts'
import { authorize, hasReportLimits } from './roles/authorization.ts'
import { PROPOSE_ATTEMPT_TIMEOUT_MS, PROPOSE_RETRY_MS, PROPOSE_TIMEOUT_MS } from './limits.ts'
import type { MemberFormats } from './upgrade/member-formats.ts'
import { ReportRate } from './roles/report-rate.ts'
import type { SwarmRaft } from './swarm-raft.ts'
import { bytes, meshMethod } from '../base/mesh-method.ts'

/** Forwards an encoded transaction. What a worker may propose is checked by `authorize`. */
const PROPOSE_METHOD = meshMethod({
  name: 'store.propose',
  callers: 'members',
  request: bytes,
  response: () =>
    z.union([
      z.object({ ok: z.literal(true), index: z.int() }),
      z.object({
        ok: z.literal(false),
        index: z.int(),
        // A newer leader may use a code that this release does not know.
        code: z.custom<ErrorCode>((code) => typeof code === 'string'),
        message: z.string(),
      }),
    ]),
})

/** These errors mean that nothing happened or the outcome is unknown, so the request is retried. */
const RETRYABLE_CODES: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  'NOT_LEADER',
  'NO_LEADER',
  'UNAVAILABLE',
  'TIMED_OUT',
])

/** The weight of one sealed action in {@link TimeSlices}. Encrypting a key is unusually slow. */
const SEALING_STEPS = 4

/** The subset of Raft that the proposer uses. */
export type ProposerRaft = Pick<SwarmRaft, 'leader' | 'apply'>

interface Components {
  readonly raft: ProposerRaft
  readonly mesh: Pick<Mesh, 'handle' | 'request'>
  readonly store: StoreView
  readonly formats: Pick<MemberFormats, 'lacking'>
  /** Encrypts the sensitive parts of actions for the log. Optional. @throws SwarmError */
  readonly sealed?: (actions: readonly Action[]) => readonly Action[]
  /** Defaults to this release's tables. Tests override it. */
  readonly tables?: TableDefinitions
  readonly clock: Clock
  readonly random: Random
}

/** Proposes transactions locally on the leader, and forwards them otherwise. */
export class RaftProposer implements Proposer {
  readonly #components: Components
  readonly #nodeId: string
  readonly #closed = new AbortController()
  readonly #rateLimiter: ReportRate

  constructor(components: Components, nodeId: string) {
    this.#components = components
    this.#nodeId = nodeId
    this.#rateLimiter = new ReportRate(components.clock)
    components.mesh.handle(PROPOSE_METHOD, (body, from) => this.#onForwarded(body, from))
  }

  async propose(
    actions: readonly Action[],
    options: ProposeOptions = {},
  ): Promise<{ readonly index: number }> {
    const { clock, random, store, tables } = this.#components
    const requestId = options.requestId ?? newIdentifier(random)
    const at = wallTimeText(clock.wallMs())
    const format = proposalFormat(this.#components, actions, options.minimumFormat)
    const origin = featuresAt(format).auditEvents ? options.origin : undefined
    const sealed = await this.#seal(actions)
    const transaction = {
      requestId,
      at,
      actions: sealed,
      ...(origin === undefined ? {} : { origin }),
    }
    const data = encodeTransaction(transaction, { format, tables })
    const result = await this.#proposeAndWait(data, store, this.#combinedSignal(options.signal))
    if (result.ok) return { index: result.index }
    throw new SwarmError(result.code, result.message)
  }

  /** Fails all waiting proposals with SHUTTING_DOWN. */
  close(): void {
    this.fail(new SwarmError('SHUTTING_DOWN', 'this node is stopping'))
  }

  /** Fails all pending and future proposals with `reason`. */
  fail(reason: SwarmError): void {
    this.#closed.abort(reason)
  }

  /**
   * Lets the event loop run now and then, because encrypting a key for each of several hundred
   * nodes takes a tenth of a second.
   */
  async #seal(actions: readonly Action[]): Promise<readonly Action[]> {
    const { sealed, clock } = this.#components
    if (sealed === undefined) return actions
    const slices = new TimeSlices(clock)
    const result: Action[] = []
    for (const action of actions) {
      const replacement = sealed([action])
      result.push(...replacement)
      const pause = replacement[0] === action ? undefined : slices.maybeYield(SEALING_STEPS)
      if (pause !== undefined) await pause
    }
    return result
  }

  #combinedSignal(caller: AbortSignal | undefined): AbortSignal {
    return caller === undefined
      ? this.#closed.signal
      : AbortSignal.any([caller, this.#closed.signal])
  }

  /** Proposes `data` and returns the result once this node's store has applied it. */
  async #proposeAndWait(
    data: Uint8Array,
    store: StoreView,
    signal: AbortSignal,
  ): Promise<TransactionResult> {
    try {
      const result = await this.#retryUntilDefinite(data, signal)
      await this.#waitApplied(store, result.index, signal)
      return result
    } catch (error) {
      const isCancelled = isSwarmError(error, 'ABORTED') || !isSwarmError(error)
      if (!signal.aborted || !isCancelled) throw error
      if (this.#closed.signal.aborted) throw this.#closed.signal.reason
      const message = 'proposal: cancelled by the caller; it may still take effect'
      throw new SwarmError('ABORTED', message, { cause: signal.reason as unknown })
    }
  }

  async #retryUntilDefinite(data: Uint8Array, signal: AbortSignal): Promise<TransactionResult> {
    const { clock } = this.#components
    const endMs = clock.monotonicMs() + PROPOSE_TIMEOUT_MS
    let mayTakeEffect = false
    let failure: unknown
    while (clock.monotonicMs() < endMs) {
      signal.throwIfAborted()
      const leader = this.#components.raft.leader
      if (leader !== undefined) {
        try {
          return await this.#attempt(leader, data, endMs - clock.monotonicMs(), signal)
        } catch (error) {
          if (!isSwarmError(error) || !RETRYABLE_CODES.has(error.code)) throw error
          mayTakeEffect ||= error.code !== 'NOT_LEADER'
          failure = error
        }
      }
      await delay(clock, PROPOSE_RETRY_MS, signal)
    }
    throw deadlineError(mayTakeEffect, failure)
  }

  async #attempt(
    leader: string,
    data: Uint8Array,
    remainingMs: number,
    signal: AbortSignal,
  ): Promise<TransactionResult> {
    const timeoutMs = Math.min(PROPOSE_ATTEMPT_TIMEOUT_MS, Math.max(1, remainingMs))
    if (leader === this.#nodeId) {
      return (await this.#components.raft.apply(data, { signal, timeoutMs })).response
    }
    return await this.#components.mesh.request(leader, PROPOSE_METHOD, data, { signal, timeoutMs })
  }

  async #onForwarded(body: Uint8Array, from: string): Promise<TransactionResult> {
    const { raft, store } = this.#components
    if (raft.leader !== this.#nodeId) {
      throw new SwarmError('NOT_LEADER', `node ${this.#nodeId} is not the leader`)
    }
    if (hasReportLimits(store, from)) this.#rateLimiter.charge(from, body.length)
    const { actions, origin } = decodeTransaction(body)
    authorize(store, from, actions, origin)
    if (actions.some(({ type }) => type === 'reportViolation' || type === 'reportOverride'))
      this.#rateLimiter.chargeViolation(from)
    return (await raft.apply(body, { timeoutMs: PROPOSE_ATTEMPT_TIMEOUT_MS })).response
  }

  /** Waits for the local store to reach `index`, so that the caller can read its own write. */
  async #waitApplied(store: StoreView, index: number, signal: AbortSignal): Promise<void> {
    if (store.index >= index) return
    using limit = deadline(this.#components.clock, PROPOSE_TIMEOUT_MS, 'proposal')
    try {
      await store.waitForIndex(index, { signal: AbortSignal.any([signal, limit.signal]) })
    } catch (error) {
      const failed = this.#closed.signal.aborted && isSwarmError(error)
      if (!failed && (!limit.signal.aborted || signal.aborted)) throw error
      const message = 'proposal: took effect, but this node has not caught up with it yet'
      throw new SwarmError(failed ? error.code : 'TIMED_OUT', message, { cause: error })
    }
  }
}

function deadlineError(mayTakeEffect: boolean, cause: unknown): SwarmError {
  if (mayTakeEffect) {
    const message = 'proposal: no answer from the leader; it may still take effect'
    return new SwarmError('TIMED_OUT', message, { cause })
  }
  return new SwarmError(
    'NO_LEADER',
    "The swarm does not have a leader. It's possible that too few managers are online. " +
      'Make sure more than half of the managers are online.',
    { cause },
  )
}
