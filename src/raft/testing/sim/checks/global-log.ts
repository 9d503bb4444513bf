/**
 * The simulation's global view of the log that all members must agree on, plus every entry ever
 * seen. Log matching is checked inductively: the entry at a given index and term never changes, and
 * neither does the term of the preceding entry (Ongaro §3.5).
 */
import {
  isConfChange,
  type ConfState,
  type Entry,
  type Index,
  type PeerId,
  type Term,
} from '../../../core/log/entry.ts'
import type { SimDisk } from '../environment/sim-disk.ts'
import type { Verdict } from './verdict.ts'

/** A committed entry. */
interface CommittedRecord {
  readonly term: Term
  readonly hash: number
  readonly isCommand: boolean
  /** Whether it changes the membership. */
  readonly isConfChangeEntry: boolean
  /** Term of the leader that committed it. */
  readonly commitTerm: Term
}

interface SeenEntry {
  readonly hash: number
  readonly isCommand: boolean
  readonly isConfChangeEntry: boolean
  previousTerm: Term | undefined
}

/**
 * Multiplier that packs an index and a term into one key. Terms in a run stay far below this value.
 */
const TERM_LIMIT = 0x10_0000
/** Number of leading bytes to hash. Entries that differ do so within this prefix. */
const HASHED_BYTES = 256
const PRIME = 0x01000193

/** The committed log, and every entry that has been in any log. */
export class GlobalLog {
  readonly #verdict: Verdict
  readonly #seen = new Map<number, SeenEntry>()
  readonly #committed: CommittedRecord[] = []
  readonly #leaderEntries = new Map<number, Term>()
  readonly #leaders = new Map<Term, string>()

  constructor(verdict: Verdict) {
    this.#verdict = verdict
  }

  /** Index of the last entry known to be committed. */
  get last(): Index {
    return this.#committed.length
  }

  committed(index: Index): CommittedRecord | undefined {
    return this.#committed[index - 1]
  }

  /** Records the initial configuration, which is committed from the start. */
  bootstrap(entries: readonly Entry[]): void {
    for (const entry of entries) {
      const { term } = entry
      this.#committed.push({
        term,
        hash: hashEntry(entry),
        isCommand: false,
        isConfChangeEntry: false,
        commitTerm: term,
      })
    }
  }

  /** Returns the index of the last entry committed by a leader of a term before `term`. */
  lastBefore(term: Term): Index {
    for (let index = this.last; index > 0; index -= 1) {
      const record = this.committed(index)
      if (record !== undefined && record.commitTerm < term) return index
    }
    return 0
  }

  /** Records that `leader` is acting as the leader of `term`. */
  recordLeader(term: Term, leader: string): void {
    const existing = this.#leaders.get(term)
    if (existing === undefined) this.#leaders.set(term, leader)
    else if (existing !== leader) {
      this.#verdict.fail('election-safety', `term ${term} is led by ${existing} and ${leader}`)
    }
  }

  hasLeader(term: Term): boolean {
    return this.#leaders.has(term)
  }

  get leaders(): number {
    return this.#leaders.size
  }

  /**
   * Records an entry and checks log matching. `previousTerm` is the term of the preceding entry.
   */
  recordEntry(entry: Entry, previousTerm: Term | undefined): void {
    const key = entry.index * TERM_LIMIT + entry.term
    const hash = hashEntry(entry)
    const existing = this.#seen.get(key)
    if (existing === undefined) {
      const isCommand = entry.type === 'normal' && entry.data.length > 0
      this.#seen.set(key, {
        hash,
        isCommand,
        isConfChangeEntry: isConfChange(entry.type),
        previousTerm,
      })
      return
    }
    const label = `entry ${entry.index} of term ${entry.term}`
    if (existing.hash !== hash)
      this.#verdict.fail('log-matching', `${label} has two different values`)
    if (existing.previousTerm === undefined) existing.previousTerm = previousTerm
    else if (previousTerm !== undefined && previousTerm !== existing.previousTerm) {
      const terms = `${existing.previousTerm} and ${previousTerm}`
      this.#verdict.fail('log-matching', `${label} follows entries of terms ${terms}`)
    }
  }

  /** Records that the leader of `term` has an entry of `entryTerm` at `index`. */
  recordLeaderEntry(term: Term, index: Index, entryTerm: Term): void {
    const key = index * TERM_LIMIT + term
    const existing = this.#leaderEntries.get(key)
    if (existing === entryTerm) return
    if (existing !== undefined) {
      const detail = `the leader of term ${term} changed entry ${index} from term ${existing} to`
      this.#verdict.fail('leader-append-only', `${detail} ${entryTerm}`)
      return
    }
    this.#leaderEntries.set(key, entryTerm)
    const record = this.committed(index)
    if (record !== undefined && record.commitTerm < term && record.term !== entryTerm) {
      const detail = `the leader of term ${term} replaced the committed entry ${index} of term`
      this.#verdict.fail('leader-completeness', `${detail} ${record.term} with term ${entryTerm}`)
    }
  }

  /** Returns the term of the entry that the leader of `term` sent for `index`, if any. */
  leaderEntry(term: Term, index: Index): Term | undefined {
    return this.#leaderEntries.get(index * TERM_LIMIT + term)
  }

  /** Records that the leader of `commitTerm` committed everything on `disk` up to `index`. */
  commit(disk: SimDisk, index: Index, commitTerm: Term): void {
    for (let next = this.last + 1; next <= index; next += 1) {
      const term = disk.term(next)
      const seen = term === undefined ? undefined : this.#seen.get(next * TERM_LIMIT + term)
      if (term === undefined || seen === undefined) return
      const { hash, isCommand, isConfChangeEntry } = seen
      this.#committed.push({ term, hash, isCommand, isConfChangeEntry, commitTerm })
    }
  }

  /**
   * Records a forced recovery, in which an operator declares that all entries on `disk`, followed
   * by `entries`, are committed.
   */
  force(disk: SimDisk, entries: readonly Entry[], commitTerm: Term): void {
    this.commit(disk, disk.lastIndex, commitTerm)
    for (const entry of entries) {
      if (entry.index !== this.last + 1) continue
      const isConfChangeEntry = isConfChange(entry.type)
      const { term } = entry
      this.#committed.push({
        term,
        hash: hashEntry(entry),
        isCommand: false,
        isConfChangeEntry,
        commitTerm,
      })
    }
  }

  /** Whether `entry` is the committed entry at its index. */
  isCommitted(entry: Entry): boolean {
    const record = this.committed(entry.index)
    return record !== undefined && record.term === entry.term && record.hash === hashEntry(entry)
  }

  /** Whether `disk` holds the committed entry at `index`. */
  isCommittedOn(disk: SimDisk, index: Index): boolean {
    const record = this.committed(index)
    return record !== undefined && index > disk.base.index && disk.term(index) === record.term
  }
}

/**
 * Whether a majority of the voters in `conf` satisfies `predicate`. A joint configuration needs a
 * majority of both the incoming and the outgoing voters.
 */
export function quorumSatisfies(conf: ConfState, predicate: (peer: PeerId) => boolean): boolean {
  return [conf.voters, conf.votersOutgoing].every(
    (half) => half.length === 0 || 2 * half.filter(predicate).length > half.length,
  )
}

function hashEntry({ type, data }: Entry): number {
  let hash = type === 'normal' ? 1 : 2
  hash = Math.imul(hash ^ data.length, PRIME)
  const end = Math.min(data.length, HASHED_BYTES)
  for (let position = 0; position < end; position += 1) {
    hash = Math.imul(hash ^ (data[position] ?? 0), PRIME)
  }
  return hash >>> 0
}
