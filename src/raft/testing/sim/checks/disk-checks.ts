/** Invariants that are checked on every change to a disk's durable state. */
import type { HardState, Index, Term } from '../../../core/log/entry.ts'
import type { AppendBatch, LogContents } from '../../../storage/interfaces.ts'
import type { GlobalLog } from './global-log.ts'
import type { DiskObserver, SimDisk } from '../environment/sim-disk.ts'
import type { Verdict } from './verdict.ts'

/** Access to the nodes that own the disks. */
interface DiskView {
  /** The highest index that the disk's process considers durable, or 0 if it is not running. */
  readonly durableIndex: (disk: SimDisk) => Index
  /** Whether a quorum of the newest configuration holds an entry, not counting this disk. */
  readonly isHeldElsewhere: (disk: SimDisk, index: Index, term: Term) => boolean
}

export class DiskChecks implements DiskObserver {
  readonly #verdict: Verdict
  readonly #log: GlobalLog
  readonly #view: DiskView

  constructor(verdict: Verdict, log: GlobalLog, view: DiskView) {
    this.#verdict = verdict
    this.#log = log
    this.#view = view
  }

  beforeAppend(disk: SimDisk, { entries, hardState }: AppendBatch): void {
    const [first] = entries
    const { id, base, lastIndex } = disk
    this.#verdict.mix(disk.lastIndex * 31 + entries.length)
    if (disk.hardState.term === 0 && this.#log.last === 0) this.#log.bootstrap(entries)
    if (first !== undefined) {
      const isInRange = first.index > base.index && first.index <= lastIndex + 1
      this.#check(isInRange, `${id} writes entry ${first.index} into (${base.index}, ${lastIndex}]`)
      this.#checkNotYetDurable(disk, first.index)
      this.#checkNothingLost(disk, first.index, (index) => entries[index - first.index]?.term)
      let previous = disk.term(first.index - 1)
      for (const entry of entries) {
        this.#log.recordEntry(entry, previous)
        previous = entry.term
      }
    }
    if (hardState === undefined) return
    if (disk.isRecovering) this.#log.force(disk, entries, hardState.term)
    const newLast = first === undefined ? lastIndex : first.index + entries.length - 1
    this.#checkHardState(disk, hardState, newLast)
  }

  beforeCompact(disk: SimDisk, base: LogContents['base']): void {
    const { id, newestSnapshotIndex } = disk
    const covered = newestSnapshotIndex >= base.index
    this.#check(
      covered,
      `${id} compacts to ${base.index}, but its snapshot is at ${newestSnapshotIndex}`,
    )
    this.#check(disk.term(base.index) === base.term, `${id} compacts with the wrong term`)
    const committed = this.#log.committed(base.index)?.term === base.term
    this.#check(committed, `${id} compacts to ${base.index}, which is not committed`)
  }

  beforeReset(disk: SimDisk, base: LogContents['base'], hardState: HardState): void {
    const { id, snapshots } = disk
    const covered = snapshots.some(
      ({ stored: { metadata } }) => metadata.index === base.index && metadata.term === base.term,
    )
    this.#check(covered, `${id} resets its log to ${base.index} without that snapshot`)
    const committed = this.#log.committed(base.index)?.term === base.term
    this.#check(committed, `${id} resets its log to ${base.index}, which is not committed`)
    this.#checkNothingLost(disk, base.index + 1, () => undefined)
    this.#checkHardState(disk, hardState, base.index)
  }

  onViolation(detail: string): void {
    this.#verdict.fail('storage-contract', detail)
  }

  #check(condition: boolean, detail: string): void {
    if (!condition) this.#verdict.fail('storage-contract', detail)
  }

  /**
   * Checks that the entries being written are not already considered durable, because the last of
   * several writes to an index wins (see `stale-write-ack`).
   */
  #checkNotYetDurable(disk: SimDisk, first: Index): void {
    const durable = this.#view.durableIndex(disk)
    if (first > durable) return
    const detail = `${disk.id} considers entries up to ${durable} durable but writes entry ${first}`
    this.#verdict.fail('ack-before-sync', detail)
  }

  /**
   * Checks that committed entries at index `from` or later are kept or rewritten unchanged, unless
   * a quorum holds them elsewhere. That exception covers a write that was in flight when a later
   * leader took over and that completes after other nodes' writes.
   */
  #checkNothingLost(
    disk: SimDisk,
    from: number,
    replacement: (index: number) => number | undefined,
  ): void {
    for (let index = from; index <= disk.lastIndex; index += 1) {
      if (!this.#log.isCommittedOn(disk, index)) continue
      const term = disk.term(index)
      if (replacement(index) === term) continue
      if (term !== undefined && this.#view.isHeldElsewhere(disk, index, term)) continue
      this.#verdict.fail('committed-entry-lost', `${disk.id} drops the committed entry ${index}`)
      return
    }
  }

  #checkHardState(disk: SimDisk, next: HardState, lastIndex: number): void {
    const { id, hardState: old } = disk
    this.#verdict.mix(next.term * 7 + next.commit)
    if (next.term < old.term) {
      this.#verdict.fail('vote-durability', `${id}: term ${old.term} became ${next.term} on disk`)
    }
    if (next.term === old.term && old.vote !== 0 && next.vote !== old.vote) {
      const votes = `${old.vote} and ${next.vote}`
      this.#verdict.fail('vote-durability', `${id} voted for ${votes} in term ${next.term}`)
    }
    if (next.commit > lastIndex) {
      const detail = `${id}: commit ${next.commit} on disk is beyond the last entry ${lastIndex}`
      this.#verdict.fail('index-order', detail)
    }
    if (next.commit > this.#log.last) {
      const detail = `${id} wrote commit ${next.commit}, but only ${this.#log.last} is committed`
      this.#verdict.fail('commit-durability', detail)
    }
  }
}
