/**
 * This node's timeline. An entry is written as soon as it is recorded, and waits in memory while
 * the disk fails. The journal has a timer only while something is unwritten.
 */
import { BoundedMap } from '../../base/bounded-map.ts'
import type { Timer } from '../../base/clock.ts'
import type { BaseComponents } from '../../base/components.ts'
import { errorText } from '../../base/errors.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import { LatestTask } from '../../base/latest-task.ts'
import { printableLine } from '../../base/printable.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { pluralise, truncate } from '../../base/wording.ts'
import type { EntryFiles } from './entry-files.ts'
import { problemOf, type Occurrence, type Recorder, type StoredEntry } from './entry.ts'
import { NO_BOOT, nowOn, withCorrectedTimes } from './times.ts'

/** By default, an occurrence joins the entry of the last one if it follows within this time. */
export const REPEAT_WINDOW_MS = 15 * 60_000

/** Limits for the time between two writes of a growing count. */
const REWRITE_MS = { min: 60_000, max: 30 * 60_000 }

/** Beyond this number of unwritten entries, new ones are only counted. */
export const UNWRITTEN_MAX = 1_000

/** Beyond this number of repeating entries, the one that repeated longest ago is closed. */
const SERIES_MAX = 500

const RETRY_MS = 60_000
const TEXT_LENGTH_MAX = 300

export interface JournalComponents extends BaseComponents {
  readonly files: Pick<EntryFiles, 'read' | 'append' | 'isFull' | 'rotate'>
  /** Identifies this boot. */
  readonly boot: string
  readonly uptimeMs: () => number
}

export interface JournalContent {
  /** The entries, in the order in which they were first recorded. */
  readonly entries: readonly StoredEntry[]
  readonly warnings: readonly string[]
}

/** An entry that may repeat. */
interface Series {
  entry: StoredEntry
  /** The entry as it was last written. */
  written: StoredEntry
}

export class Journal implements Recorder, AsyncDisposable {
  readonly #components: JournalComponents
  /** Keeps a read from seeing half a write. */
  readonly #disk = new SerialQueue()
  readonly #writes = new LatestTask<void>(
    () => this.#disk.run(() => this.#write()),
    (error) => this.#onWriteError(error),
  )
  readonly #unwritten = new Map<string, StoredEntry>()
  readonly #series = new BoundedMap<string, Series>(SERIES_MAX)
  /** The series whose latest count is only in memory. */
  readonly #postponed = new Map<Series, Timer>()
  readonly #openProblems = new Map<string, StoredEntry>()
  #droppedCount = 0
  #failure: { readonly text: string; readonly retry: Timer } | undefined
  #isClosed = false

  constructor(components: JournalComponents) {
    this.#components = components
  }

  /** Continues the problems and series of earlier daemons. Call it before recording anything. */
  async load(): Promise<JournalContent> {
    const content = await this.read()
    for (const entry of content.entries) {
      this.#trackProblem(entry)
      if (entry.boot !== this.#components.boot || entry.problem !== undefined) continue
      this.#series.set(seriesKey(entry), { entry, written: entry })
    }
    return content
  }

  /** The `problem-began` entries that have no end yet. */
  openProblems(): StoredEntry[] {
    return [...this.#openProblems.values()]
  }

  record(occurrence: Occurrence): void {
    const entry = this.#entryFor(occurrence)
    this.#trackProblem(entry)
    this.#enqueue(entry)
  }

  recordRepeatable(occurrence: Occurrence, windowMs = REPEAT_WINDOW_MS): void {
    const next = this.#entryFor(occurrence)
    const series = this.#series.get(seriesKey(next))
    const { uptimeMs = -Infinity, spanMs: oldSpanMs = 0, count = 1 } = series?.entry ?? {}
    const spanMs = Math.max(oldSpanMs, next.uptimeMs - uptimeMs)
    if (series === undefined || spanMs - oldSpanMs > windowMs) {
      this.#series.set(seriesKey(next), { entry: next, written: next })
      return this.#enqueue(next)
    }
    series.entry = { ...series.entry, spanMs, count: count + (next.count ?? 1) }
    this.#series.set(seriesKey(next), series)
    const waitMs = timeUntilRewriteMs(series)
    if (waitMs <= 0) return this.#rewrite(series)
    if (this.#postponed.has(series) || this.#isClosed) return
    this.#postponed.set(
      series,
      this.#components.clock.after(waitMs, () => this.#rewrite(series)),
    )
  }

  /** Resolves once everything that is due has been written, or the attempt has failed. */
  settled(): Promise<void> {
    return this.#writes.settled()
  }

  /** Includes the entries that are only in memory, and an entry for each damaged part of a file. */
  read(): Promise<JournalContent> {
    return this.#disk.run(async () => {
      const warnings: string[] = []
      const onError = (error: unknown): [] => {
        warnings.push(`a part of its timeline cannot be read: ${errorText(error)}`)
        return []
      }
      const { files } = this.#components
      const lines = [
        ...(await files.read('previous').catch(onError)),
        ...(await files.read('current').catch(onError)),
        ...this.#unwritten.values(),
        ...this.#postponed.keys().map(({ entry }) => entry),
      ]
      if (this.#failure !== undefined) {
        const lost = this.#droppedCount > 0 ? `, and ${this.#droppedCount} were dropped` : ''
        warnings.push(`its latest entries are only in memory${lost}: ${this.#failure.text}`)
      }
      const entries = new Map(this.#withLosses(lines).map((entry) => [entry.id, entry]))
      return { entries: [...entries.values()], warnings }
    })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const series of this.#postponed.keys()) this.#rewrite(series)
    this.#writes.request()
    this.#isClosed = true
    await this.settled()
    this.#failure?.retry.cancel()
  }

  #entryFor({ agoMs = 0, subjectId = '', subject = '', ...rest }: Occurrence): StoredEntry {
    const { clock, random, boot, uptimeMs } = this.#components
    return {
      ...rest,
      id: rest.id ?? newIdentifier(random).slice(-12),
      atMs: Math.max(0, Math.round(clock.wallMs() - agoMs)),
      boot,
      uptimeMs: Math.round(uptimeMs() - agoMs),
      subjectId: shortLine(subjectId),
      subject: shortLine(subject),
      message: shortLine(rest.message),
    }
  }

  #trackProblem(entry: StoredEntry): void {
    if (entry.kind === 'problem-began') this.#openProblems.set(problemOf(entry), entry)
    if (entry.kind === 'problem-ended') this.#openProblems.delete(problemOf(entry))
  }

  #rewrite(series: Series): void {
    this.#postponed.get(series)?.cancel()
    this.#postponed.delete(series)
    series.written = series.entry
    this.#enqueue(series.entry)
  }

  #enqueue(entry: StoredEntry): void {
    if (this.#isClosed) return
    const fits = this.#unwritten.size < UNWRITTEN_MAX || this.#unwritten.has(entry.id)
    if (fits) this.#unwritten.set(entry.id, entry)
    else this.#droppedCount += 1
    this.#writes.request()
  }

  async #write(): Promise<void> {
    const { files, log } = this.#components
    if (this.#unwritten.size === 0) return
    if (await files.isFull()) await this.#rotate()
    const [entries, droppedCount] = [[...this.#unwritten.values()], this.#droppedCount]
    const dropped = `the disk failed or was too slow, and ${droppedCount} entries were dropped`
    await files.append(droppedCount > 0 ? [...entries, this.#entryFor(loss(dropped))] : entries)
    this.#droppedCount -= droppedCount
    for (const entry of entries) {
      if (this.#unwritten.get(entry.id) === entry) this.#unwritten.delete(entry.id)
    }
    if (this.#failure === undefined) return
    this.#failure.retry.cancel()
    this.#failure = undefined
    log.info({}, 'the timeline can be written again')
  }

  /** Marks where the history now starts, and keeps the beginnings of the problems that last. */
  async #rotate(): Promise<void> {
    const { files, boot, uptimeMs, clock } = this.#components
    // An unreadable file is discarded like any other, and `read` has reported it.
    const lines = await files.read('previous').catch(() => [])
    const discarded = withCorrectedTimes(
      lines.flatMap((line) => line ?? []),
      nowOn(clock, boot, uptimeMs()),
    )
    await files.rotate()
    const last = discarded.at(-1)
    if (last === undefined) return
    const mark = this.#entryFor(loss('earlier entries were discarded to make room'))
    const openIds = new Set(this.openProblems().map(({ id }) => id))
    const kept = discarded.filter(({ id }) => openIds.has(id))
    for (const entry of [{ ...mark, severity: 'info', atMs: last.atMs } as const, ...kept])
      this.#unwritten.set(entry.id, { ...entry, boot: NO_BOOT, uptimeMs: 0 })
  }

  #onWriteError(error: unknown): void {
    const { clock, log } = this.#components
    if (this.#failure === undefined) log.warn({ err: error }, 'could not write the timeline')
    this.#failure?.retry.cancel()
    const retry = clock.after(RETRY_MS, () => this.#writes.request())
    this.#failure = { text: errorText(error), retry }
  }

  /** Replaces each run of damaged lines with an entry at the time of the next intact one. */
  #withLosses(lines: readonly (StoredEntry | undefined)[]): StoredEntry[] {
    const entries: StoredEntry[] = []
    let damagedCount = 0
    const addLoss = (next: StoredEntry): void => {
      const message = `the timeline's file has ${pluralise(damagedCount, 'damaged line')}`
      if (damagedCount > 0) entries.push(this.#lossAt(next, message))
      damagedCount = 0
    }
    for (const line of lines) {
      if (line === undefined) {
        damagedCount += 1
        continue
      }
      addLoss(line)
      entries.push(line)
    }
    addLoss(this.#entryFor(loss('')))
    return entries
  }

  #lossAt({ id, atMs, boot, uptimeMs }: StoredEntry, message: string): StoredEntry {
    return { ...this.#entryFor(loss(message)), id: `lost-${id.slice(-40)}`, atMs, boot, uptimeMs }
  }
}

export function loss(message: string): Occurrence {
  return { kind: 'entries-lost', severity: 'warning', message }
}

/** An entry is written again once its count or its duration has doubled. */
function timeUntilRewriteMs({ entry, written: { count = 1, spanMs = 0 } }: Series): number {
  if ((entry.count ?? 1) >= 2 * count) return 0
  const intervalMs = Math.min(Math.max(spanMs, REWRITE_MS.min), REWRITE_MS.max)
  return spanMs + intervalMs - (entry.spanMs ?? 0)
}

function seriesKey({ kind, subjectId }: StoredEntry): string {
  return `${kind} ${subjectId}`
}

function shortLine(text: string): string {
  return truncate(printableLine(text), TEXT_LENGTH_MAX).toWellFormed()
}
