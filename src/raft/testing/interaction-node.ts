/**
 * One member in an interaction script: a core, an in-memory log, and a state machine that
 * concatenates the data of its entries. The state machine's past states serve as snapshots. Source:
 * etcd-io/raft `rafttest/`.
 */
import { assert, at } from '../base/assert.ts'
import { seededRandom } from '../base/random.ts'
import { decodeConfChange } from '../core/membership/conf-change-codec.ts'
import type { CoreOptions } from '../core/core-options.ts'
import type { ConfState, Entry, HardState, Snapshot } from '../core/log/entry.ts'
import type { StorageAppend, StorageApply } from '../core/message.ts'
import { RaftCore } from '../core/raft-core.ts'
import { MemoryLog } from './memory-log.ts'

/** The options that a script can set on a member. */
export type NodeOptions = Partial<CoreOptions>

/** Fixed overhead per entry. Scripts set size limits to 1, so any positive value works. */
const ENTRY_OVERHEAD_BYTES = 8

/**
 * Defaults that match the members in etcd's scripts. As in etcd, a candidate may become leader
 * before its own vote is durable.
 */
const SCRIPT_DEFAULTS = {
  electionTicks: 3,
  heartbeatTicks: 1,
  maxInflightMessages: 2 ** 31 - 1,
  leadsBeforeOwnVote: true,
}

const entrySize = (entry: Pick<Entry, 'data'>): number => entry.data.length + ENTRY_OVERHEAD_BYTES

/** A pending durable write. */
export interface Write {
  readonly hard?: HardState | undefined
  readonly entries: readonly Entry[]
  readonly snapshot?: Snapshot | undefined
}

/** A member with its disk and its state machine. */
export class ScriptNode {
  readonly id: number
  readonly options: CoreOptions
  readonly core: RaftCore
  readonly log: MemoryLog
  /** Work queues of the append and apply threads. */
  readonly appendWork: StorageAppend[] = []
  readonly applyWork: StorageApply[] = []
  /** Every state that the state machine has had. The newest is sent to others as the snapshot. */
  readonly #history: Snapshot[]

  constructor(id: number, options: NodeOptions, start: Snapshot) {
    this.id = id
    this.#history = [start]
    this.log = new MemoryLog(entrySize, () => this.newestSnapshot)
    if (start.metadata.index > 0) this.log.install(start)
    const random = seededRandom(id)
    this.options = { ...SCRIPT_DEFAULTS, random, entrySize, ...options, id }
    this.core = RaftCore.restore(this.options, this.log)
  }

  get newestSnapshot(): Snapshot {
    return at(this.#history, this.#history.length - 1)
  }

  /** Makes a write durable. */
  append({ hard, entries, snapshot }: Write): void {
    if (hard !== undefined) this.log.setHardState(hard)
    if (snapshot === undefined) {
      this.log.append(entries)
      return
    }
    assert(entries.length === 0, 'a snapshot must be installed without entries')
    this.log.install(snapshot)
  }

  apply(entries: readonly Entry[]): void {
    for (const entry of entries) this.#applyOne(entry)
  }

  #applyOne(entry: Entry): void {
    const { metadata, data: state } = this.newestSnapshot
    let conf: ConfState = metadata.conf
    let update = entry.data
    if (entry.type !== 'normal') {
      const change = decodeConfChange(entry.data)
      update = change.context ?? new Uint8Array()
      conf = this.core.applyConfChange(change)
    }
    const data = new Uint8Array([...(state ?? []), ...update])
    this.#history.push({ metadata: { index: entry.index, term: entry.term, conf }, data })
  }
}
