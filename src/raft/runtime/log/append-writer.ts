/**
 * The core's append thread. One durable write is in flight at a time, and everything that arrives
 * meanwhile goes into the next write (group commit). Responses that depend on a write are released
 * in order once it completes. A failed write is fatal, because the state of the disk is then
 * unknown (see the `failed-write` bug family).
 *
 * A change to the commit index alone needs no immediate write, since Raft can recover it. It is
 * included in the next write, or written after `COMMIT_WRITE_DELAY_MS` of inactivity, so that a
 * node that restarts without its peers still knows the commit index.
 */
import type { Clock, Timer } from '../../base/clock.ts'
import type { Entry, HardState, SnapshotMetadata } from '../../core/log/entry.ts'
import type { Message, StorageAppend } from '../../core/message.ts'
import type { LogStore } from '../../storage/interfaces.ts'
import type { LogCache } from './log-cache.ts'
import { COMMIT_WRITE_DELAY_MS } from '../options.ts'

interface WriterComponents {
  readonly logStore: LogStore
  readonly cache: LogCache
  readonly clock: Clock
  /** Maximum entry bytes per write. */
  readonly writeBytes: number
}

interface WriterHooks {
  /** Called with the responses that can now be sent. */
  readonly onDurable: (responses: readonly Message[]) => void
  /** Installs a received snapshot in the log and the state machine. */
  readonly install: (metadata: SnapshotMetadata, hardState: HardState) => Promise<void>
  /** Called when no write is in flight any more. */
  readonly onIdle: () => void
  /** Called on a fatal error. The node must stop. */
  readonly onFailure: (error: unknown) => void
}

type Job =
  | { readonly type: 'append'; readonly message: StorageAppend }
  | { readonly type: 'task'; readonly run: () => Promise<void> }

/** Serialises writes to the durable log. */
export class AppendWriter {
  readonly #components: WriterComponents
  readonly #hooks: WriterHooks
  #jobs: Job[] = []
  #running: Promise<void> | undefined
  #stopped = false
  #pendingInstalls = 0
  /** The latest hard state, which may not be on disk yet. */
  #latest: HardState
  /** The latest hard state on disk. */
  #written: HardState
  #commitTimer: Timer | undefined

  constructor(components: WriterComponents, hardState: HardState, hooks: WriterHooks) {
    this.#components = components
    this.#hooks = hooks
    this.#latest = hardState
    this.#written = hardState
  }

  /** Whether a write is in flight. */
  get busy(): boolean {
    return this.#running !== undefined
  }

  /** Whether a received snapshot is waiting to be installed. */
  get installing(): boolean {
    return this.#pendingInstalls > 0
  }

  enqueue(message: StorageAppend): void {
    if (!this.busy && !this.#stopped && this.#changesOnlyCommit(message)) {
      this.#latest = message.hardState ?? this.#latest
      this.#armCommitTimer()
      return
    }
    if (message.snapshot !== undefined) this.#pendingInstalls += 1
    this.#push({ type: 'append', message })
  }

  /** Runs `run` between two writes, with exclusive access to the log. Used for compaction. */
  exclusive(run: () => Promise<void>): void {
    this.#push({ type: 'task', run })
  }

  /** Writes the commit index without the usual delay. Never settles if the writer has failed. */
  flushCommit(): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    this.exclusive(async () => {
      if (this.#latest.commit !== this.#written.commit) await this.#writeHardState()
      resolve()
    })
    return promise
  }

  /** Flushes the queue, writes the commit index, and stops. */
  async stop(): Promise<void> {
    this.#commitTimer?.cancel()
    await this.#running
    if (!this.#stopped && this.#latest !== this.#written) this.#writeCommit()
    await this.#running
    this.#stopped = true
  }

  /** Discards all queued writes after the node has failed. */
  abort(): void {
    this.#stopped = true
    this.#jobs = []
    this.#commitTimer?.cancel()
  }

  #changesOnlyCommit({ entries, snapshot, responses, hardState }: StorageAppend): boolean {
    if (entries.length > 0 || snapshot !== undefined || responses.length > 0) return false
    return hardState?.term === this.#written.term && hardState.vote === this.#written.vote
  }

  #push(job: Job): void {
    if (this.#stopped) return
    this.#jobs.push(job)
    this.#running ??= this.#run()
  }

  async #run(): Promise<void> {
    try {
      while (this.#jobs.length > 0 && !this.#stopped) await this.#runNextJob()
    } catch (error) {
      this.abort()
      this.#hooks.onFailure(error)
    } finally {
      this.#running = undefined
    }
    if (this.#stopped) return
    this.#armCommitTimer()
    this.#hooks.onIdle()
  }

  async #runNextJob(): Promise<void> {
    const [job] = this.#jobs
    if (job?.type === 'task') {
      this.#jobs.shift()
      await job.run()
      return
    }
    if (job?.message.snapshot !== undefined) {
      this.#jobs.shift()
      await this.#install(job.message, job.message.snapshot.metadata)
      return
    }
    const group = this.#takeGroup()
    await this.#write(group)
    this.#hooks.onDurable(group.flatMap(({ responses }) => responses))
  }

  /** Dequeues as many consecutive appends as fit in one write. */
  #takeGroup(): readonly StorageAppend[] {
    const group: StorageAppend[] = []
    let bytes = 0
    for (const job of this.#jobs) {
      if (job.type === 'task' || job.message.snapshot !== undefined) break
      bytes += job.message.entries.reduce((sum, { data }) => sum + data.length, 0)
      if (group.length > 0 && bytes > this.#components.writeBytes) break
      group.push(job.message)
    }
    this.#jobs = this.#jobs.slice(group.length)
    return group
  }

  async #write(group: readonly StorageAppend[]): Promise<void> {
    const entries = mergeEntries(group)
    for (const { hardState } of group) this.#latest = hardState ?? this.#latest
    if (entries.length === 0 && !this.#mustWriteHardState()) return
    const hardState = this.#latest
    await this.#components.logStore.append({ entries, hardState })
    this.#written = hardState
    this.#components.cache.append(entries)
  }

  async #install(message: StorageAppend, metadata: SnapshotMetadata): Promise<void> {
    const latest = message.hardState ?? this.#latest
    // Entries after the snapshot are not in the log yet, so the stored commit index must not cover
    // them.
    const hardState = { ...latest, commit: metadata.index }
    await this.#hooks.install(metadata, hardState)
    this.#pendingInstalls -= 1
    this.#written = hardState
    this.#latest = { ...latest, commit: Math.max(latest.commit, metadata.index) }
    if (message.entries.length > 0) await this.#write([message])
    this.#hooks.onDurable(message.responses)
  }

  #mustWriteHardState(): boolean {
    return this.#latest.term !== this.#written.term || this.#latest.vote !== this.#written.vote
  }

  #armCommitTimer(): void {
    if (this.#commitTimer !== undefined) return
    if (this.#latest.commit === this.#written.commit) return
    this.#commitTimer = this.#components.clock.after(COMMIT_WRITE_DELAY_MS, () => {
      this.#commitTimer = undefined
      if (this.#latest.commit !== this.#written.commit) this.#writeCommit()
    })
  }

  #writeCommit(): void {
    this.exclusive(() => this.#writeHardState())
  }

  async #writeHardState(): Promise<void> {
    const hardState = this.#latest
    await this.#components.logStore.append({ entries: [], hardState })
    this.#written = hardState
  }
}

/**
 * Merges the entries of several writes. A later write replaces all entries from its first index
 * onwards.
 */
function mergeEntries(group: readonly StorageAppend[]): readonly Entry[] {
  let merged: Entry[] = []
  for (const { entries } of group) {
    const [first] = entries
    const [start] = merged
    if (first === undefined) continue
    if (start === undefined || first.index <= start.index) merged = [...entries]
    else {
      merged.length = Math.min(merged.length, first.index - start.index)
      for (const entry of entries) merged.push(entry)
    }
  }
  return merged
}
