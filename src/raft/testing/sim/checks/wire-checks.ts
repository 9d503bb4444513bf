/**
 * Invariants that are checked on every message a node sends. Above all, a message must not
 * acknowledge anything that has not been synced to disk.
 */
import type {
  AppendRequest,
  AppendResponse,
  Message,
  SnapshotRequest,
  VoteResponse,
} from '../../../core/message.ts'
import type { Index, Term } from '../../../core/log/entry.ts'
import type { ServerId } from '../../../runtime/interfaces.ts'
import type { GlobalLog } from './global-log.ts'
import type { SimDisk } from '../environment/sim-disk.ts'
import type { WireObserver } from '../environment/sim-network.ts'
import type { Verdict } from './verdict.ts'

/** Message types that only the leader of a term sends. */
const LEADER_MESSAGES: ReadonlySet<Message['type']> = new Set([
  'app',
  'heartbeat',
  'snap',
  'timeoutNow',
] as const)

/**
 * Number of times that a leader may step back in a follower's log within one term to find the
 * matching entry. One more step is allowed for each term in the follower's uncommitted tail.
 */
const BACK_OFFS_MAX = 5

/** Access to the nodes being checked. */
interface WireView {
  readonly disk: (id: ServerId) => SimDisk | undefined
  /** The index of the last entry in a node's log, durable or not. */
  readonly lastIndex: (id: ServerId) => Index
  /** The name of the node's current instance. */
  readonly instance: (id: ServerId) => string
}

export class WireChecks implements WireObserver {
  readonly #verdict: Verdict
  readonly #log: GlobalLog
  readonly #view: WireView
  /** The lowest rejected index and the remaining steps, by follower and term. */
  readonly #backOffs = new Map<string, { readonly lowest: Index; readonly remaining: number }>()
  /** Number of messages sent, by type, for statistics. */
  readonly sent = new Map<Message['type'], number>()

  constructor(verdict: Verdict, log: GlobalLog, view: WireView) {
    this.#verdict = verdict
    this.#log = log
    this.#view = view
  }

  onSend(from: ServerId, to: ServerId, message: Message): void {
    this.sent.set(message.type, (this.sent.get(message.type) ?? 0) + 1)
    this.#verdict.mix(message.term * 64 + message.type.length)
    const disk = this.#view.disk(from)
    if (disk === undefined) return
    const { type, term } = message
    if (LEADER_MESSAGES.has(type)) this.#log.recordLeader(term, this.#view.instance(from))
    if (type === 'appResp' && message.reject) this.#checkBackOff(disk, message)
    else if (type === 'appResp') this.#checkAcceptance(disk, message)
    else if (type === 'voteResp') this.#checkVote(disk, to, message)
    else if (type === 'timeoutNow') this.#checkTransfer(from, to, term)
    else if (type === 'app') this.#checkAppend(message)
    else if (type === 'snap') this.#checkSnapshot(message)
  }

  onDeliver(_from: ServerId, _to: ServerId, messages: readonly Message[]): void {
    this.#verdict.mix(messages.length)
  }

  /** Checks that the acknowledged term and entries are on disk. */
  #checkAcceptance(disk: SimDisk, { term, index }: AppendResponse): void {
    this.#checkSynced(disk, disk.hardState.term >= term, `term ${term}`)
    // In a later term, the accepted entries may have been replaced, before or after being written.
    if (index === 0 || disk.hardState.term > term) return
    this.#checkSynced(disk, disk.lastIndex >= index, `entry ${index}`)
    if (index <= disk.base.index) return
    const expected = this.#log.leaderEntry(term, index)
    const matches = expected === undefined || disk.term(index) === expected
    this.#checkSynced(disk, matches, `entry ${index} of term ${expected}`)
  }

  /**
   * Checks that a granted vote, or a later term, is on disk. A voter must also grant a repeated
   * request from the same candidate, unless the candidate has lost unsynced entries and its log has
   * become shorter.
   */
  #checkVote(disk: SimDisk, candidate: ServerId, { term, to, reject }: VoteResponse): void {
    const { hardState, id } = disk
    const isGranted = hardState.term === term && hardState.vote === to
    if (reject && this.#isBehind(candidate, disk)) return
    if (!reject)
      this.#checkSynced(disk, hardState.term > term || isGranted, `its vote in term ${term}`)
    else if (isGranted && !this.#log.hasLeader(term)) {
      this.#verdict.fail('vote-durability', `${id} denies the vote that it granted in term ${term}`)
    }
  }

  #isBehind(candidate: ServerId, voter: SimDisk): boolean {
    const disk = this.#view.disk(candidate)
    if (lastTerm(disk) < lastTerm(voter)) return true
    return this.#view.lastIndex(candidate) < this.#view.lastIndex(voter.id)
  }

  /** Checks that the target of a leadership transfer has all of the leader's entries. */
  #checkTransfer(from: ServerId, to: ServerId, term: Term): void {
    const target = this.#view.disk(to)
    const lastIndex = this.#view.lastIndex(from)
    if (target === undefined || target.hardState.term > term) return
    if (target.lastIndex >= lastIndex) return
    const detail = `${from} hands over to ${to}, which has ${target.lastIndex} of ${lastIndex}`
    this.#verdict.fail('leadership-transfer', `${detail} entries`)
  }

  /**
   * Checks that a leader searching for the last matching entry in a follower's log steps back a
   * term at a time, not an entry at a time.
   */
  #checkBackOff(disk: SimDisk, { term, index }: AppendResponse): void {
    const key = `${disk.id} ${term}`
    const previous = this.#backOffs.get(key)
    if (previous !== undefined && index >= previous.lowest) return
    const remaining =
      previous === undefined ? BACK_OFFS_MAX + countTailTerms(disk) : previous.remaining - 1
    this.#backOffs.set(key, { lowest: index, remaining })
    if (remaining > 0) return
    const detail = `the leader of term ${term} backs off one entry at a time for ${disk.id}`
    this.#verdict.fail('bounds', detail)
  }

  #checkSynced(disk: SimDisk, condition: boolean, subject: string): void {
    if (condition) return
    this.#verdict.fail(
      'ack-before-sync',
      `${disk.id} acknowledges ${subject}, which is not on its disk`,
    )
  }

  #checkAppend({ term, index, logTerm, entries }: AppendRequest): void {
    if (index > 0) this.#log.recordLeaderEntry(term, index, logTerm)
    let previous = logTerm
    for (const entry of entries) {
      this.#log.recordEntry(entry, previous)
      this.#log.recordLeaderEntry(term, entry.index, entry.term)
      previous = entry.term
    }
  }

  #checkSnapshot({ snapshot: { metadata } }: SnapshotRequest): void {
    const record = this.#log.committed(metadata.index)
    if (record?.term === metadata.term) return
    const detail = `a snapshot at ${metadata.index} of term ${metadata.term} was sent`
    this.#verdict.fail('commit-durability', `${detail}, which is not committed`)
  }
}

/** Counts the terms in the uncommitted tail of a log. */
function countTailTerms({ entries, hardState }: SimDisk): number {
  return new Set(entries.flatMap(({ index, term }) => (index > hardState.commit ? [term] : [])))
    .size
}

/** Returns the term of the last synced entry. */
function lastTerm(disk: SimDisk | undefined): Term {
  return disk?.term(disk.lastIndex) ?? 0
}
