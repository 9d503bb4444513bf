/**
 * Reads and validates the file log once, at start-up. Segments and writes are both numbered. The
 * first record of a segment repeats the state of the log, so older segments can be deleted. The log
 * ends at the first offset that has no intact record:
 * - If that is in the newest segment and no intact record follows, the rest was never acknowledged
 *   (only one write is in flight, and the next starts once it is durable), so it is truncated.
 * - If it is in another segment, or an intact record follows, acknowledged entries have been lost:
 *   STORAGE_CORRUPT.
 * - `WriteMark` detects the case where the newest write was acknowledged and then lost.
 *
 * Source: "Protocol-Aware Recovery" (FAST '18).
 */
import { at } from '../base/assert.ts'
import type { Entry, Index, Term } from '../core/log/entry.ts'
import { EMPTY_BASE, EMPTY_HARD_STATE } from './empty-log.ts'
import * as records from './file-log-records.ts'
import type { SegmentDirectory } from './file-log-segment.ts'
import { corrupt } from './log-records.ts'

const ZEROS = Buffer.alloc(64 * 1024)

/**
 * Location of the entries [first, last]. They are in one record, which may hold further entries
 * after them.
 */
export interface FileSpan {
  readonly first: Index
  readonly last: Index
  readonly segment: number
  readonly salt: number
  readonly offset: number
  readonly sizeBytes: number
}

/** The state of the log as recovered from the files. */
interface RecoveredFileLog extends records.LogState {
  readonly spans: readonly FileSpan[]
  /** Sequence number of the newest write found. */
  readonly sequence: number
  readonly tornEntries: number
  /** Numbers of the existing segments, in ascending order. */
  readonly segments: readonly number[]
  /** The end of the newest segment, or `undefined` if there are no segments. */
  readonly tail: { readonly salt: number; readonly end: number } | undefined
}

/**
 * A span together with the terms of its entries. The terms are only kept while the log is being
 * read.
 */
interface ScannedSpan extends FileSpan {
  readonly terms: readonly Term[]
}

interface Replay {
  state: records.LogState
  sequence: number
  spans: ScannedSpan[]
}

/**
 * Replays all segments and returns the state of the log.
 * @throws STORAGE_CORRUPT
 */
export async function readFileLog(
  directory: Pick<SegmentDirectory, 'numbers' | 'contents'>,
): Promise<RecoveredFileLog> {
  const numbers = await directory.numbers()
  const replay: Replay = {
    state: { hardState: EMPTY_HARD_STATE, base: EMPTY_BASE, lastIndex: 0 },
    sequence: 0,
    spans: [],
  }
  let tail: RecoveredFileLog['tail']
  let torn = false
  for (const [position, number] of numbers.entries()) {
    if (number !== at(numbers, 0) + position) throw corrupt(`segment ${number - 1} is missing`)
    const bytes = await directory.contents(number)
    const { salt, end } = replaySegment(replay, bytes, { number, isFirst: position === 0 })
    const isNewest = position === numbers.length - 1
    torn = !isAllZerosFrom(bytes, end)
    if (torn && !isNewest)
      throw corrupt(`segment ${number} has a damaged end and is not the newest`)
    if (torn) checkNothingFollows(bytes, { salt, end })
    tail = { salt, end }
  }
  checkComplete(replay)
  const { sequence, state, spans } = replay
  return {
    ...state,
    spans: spans.map(withoutTerms),
    sequence,
    segments: numbers,
    tail,
    tornEntries: torn ? 1 : 0,
  }
}

function withoutTerms({ terms: _terms, ...span }: ScannedSpan): FileSpan {
  return span
}

/** Applies the records of one segment and returns the offset at which they end. */
function replaySegment(
  replay: Replay,
  bytes: Buffer,
  { number, isFirst }: { readonly number: number; readonly isFirst: boolean },
): { readonly salt: number; readonly end: number } {
  const header = records.decodeSegmentHeader(bytes)
  if (header.number !== number)
    throw corrupt(`segment ${number} has the number ${header.number} in its header`)
  const { salt } = header
  let end = records.SEGMENT_HEADER_BYTES
  let record = records.readRecord(bytes, end, salt)
  if (record?.type !== 'rotate') throw corrupt(`segment ${number} is missing its first record`)
  if (isFirst) {
    replay.state = record.state
    replay.sequence = record.sequence - 1
  }
  while (record !== undefined) {
    if (record.sequence !== replay.sequence + 1) {
      throw corrupt(`write ${replay.sequence + 1} is missing`)
    }
    replay.sequence = record.sequence
    applyRecord(replay, record, { segment: number, salt, offset: end })
    end += record.sizeBytes
    record = records.readRecord(bytes, end, salt)
  }
  return { salt, end }
}

type RecordLocation = Pick<FileSpan, 'segment' | 'salt' | 'offset'>

function applyRecord(replay: Replay, record: records.LogRecord, location: RecordLocation): void {
  if (record.type === 'append') {
    replay.state = { ...replay.state, hardState: record.hardState }
    if (record.entries.length > 0) addEntries(replay, record.entries, record.sizeBytes, location)
    return
  }
  if (record.type === 'rotate' && record.state.lastIndex !== replay.state.lastIndex) {
    throw corrupt(`segment ${location.segment} does not continue from the previous segment`)
  }
  if (record.type === 'reset') replay.spans = []
  replay.state = record.state
}

function addEntries(
  replay: Replay,
  entries: readonly Entry[],
  sizeBytes: number,
  location: RecordLocation,
): void {
  const first = at(entries, 0).index
  if (first > replay.state.lastIndex + 1) throw corrupt(`entry ${first} leaves a gap`)
  const last = first + entries.length - 1
  const retained = spansBefore(replay.spans, first)
  const terms = entries.map(({ term }) => term)
  replay.spans = retained
  retained.push({ ...location, sizeBytes, first, last, terms })
  replay.state = { ...replay.state, lastIndex: last }
}

/**
 * Returns `spans` without the entries at index `first` or later, or the same array if none are
 * removed.
 */
export function spansBefore<T extends FileSpan>(spans: T[], first: Index): T[] {
  const newest = spans.at(-1)
  if (newest === undefined || newest.last < first) return spans
  const retained = spans.filter((span) => span.first < first)
  const lastSpan = retained.at(-1)
  if (lastSpan !== undefined && lastSpan.last >= first)
    retained[retained.length - 1] = { ...lastSpan, last: first - 1 }
  return retained
}

/** Checks that every entry after the base is present and that terms never decrease. */
function checkComplete(replay: Replay): void {
  const { base, lastIndex, hardState } = replay.state
  replay.spans = replay.spans.filter((span) => span.last > base.index)
  let next = base.index + 1
  let lastTerm = base.term
  for (const { first, last, terms } of replay.spans) {
    const isContiguous = next === base.index + 1 ? first <= next : first === next
    if (!isContiguous) throw corrupt(`expected entry ${next}, found ${first}`)
    for (; next <= last; next += 1) {
      const term = at(terms, next - first)
      if (term < lastTerm) throw corrupt(`the term decreases at entry ${next}`)
      lastTerm = term
    }
  }
  if (next !== lastIndex + 1) throw corrupt(`entries ${next} to ${lastIndex} are missing`)
  if (hardState.commit > lastIndex) throw corrupt('the commit index is beyond the end of the log')
}

/**
 * Checks that no intact record follows `end`, so that the bytes there can only be an unacknowledged
 * write.
 */
function checkNothingFollows(
  bytes: Buffer,
  { salt, end }: { readonly salt: number; readonly end: number },
): void {
  let found = bytes.indexOf(records.RECORD_MAGIC, end)
  for (; found !== -1; found = bytes.indexOf(records.RECORD_MAGIC, found + 1)) {
    if (found % records.ALIGNMENT_BYTES !== 0) continue
    const record = records.readRecord(bytes, found, salt)
    if (record === undefined) continue
    throw corrupt(`intact write ${record.sequence} follows a damaged one`)
  }
}

function isAllZerosFrom(bytes: Buffer, from: number): boolean {
  for (let start = from; start < bytes.length; start += ZEROS.length) {
    const part = bytes.subarray(start, start + ZEROS.length)
    if (!part.equals(ZEROS.subarray(0, part.length))) return false
  }
  return true
}
