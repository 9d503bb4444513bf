/**
 * Reads and validates the entire log once, at start-up:
 * - Every batch must pass its CRC-32, the entries from the base to the last index must have no gaps
 *   or overlaps, and terms must never decrease.
 * - Anything beyond the last index in the state record was never acknowledged and is truncated.
 * - Anything missing or damaged up to that index may have been acknowledged: STORAGE_CORRUPT.
 *
 * Source: "Protocol-Aware Recovery" (FAST '18), on distinguishing the last two cases.
 */
import type { Level } from 'level'
import type { Entry, Index } from '../core/log/entry.ts'
import { EMPTY_BASE, EMPTY_HARD_STATE } from './empty-log.ts'
import * as records from './log-records.ts'
import type { LogContents } from './interfaces.ts'

/** The entries [first, last] that one batch record holds. */
export interface BatchSpan {
  readonly first: Index
  readonly last: Index
}

/** The state of the log as recovered from the records. */
interface RecoveredLog extends LogContents {
  readonly spans: readonly BatchSpan[]
  /** Sequence number of the newest write found. */
  readonly sequence: number
  /** Keys of unacknowledged batches, which must be deleted. */
  readonly tornKeys: readonly Uint8Array[]
}

interface Scan {
  readonly spans: BatchSpan[]
  readonly tornKeys: Uint8Array[]
  tornEntries: number
  lastTerm: number
}

/**
 * Reads and validates all records, and returns the state of the log.
 * @throws STORAGE_CORRUPT
 */
export async function readLogRecords(
  database: Level<Uint8Array, Uint8Array>,
): Promise<RecoveredLog> {
  const { state, base } = await readStateAndBase(database)
  const scan: Scan = { spans: [], tornKeys: [], tornEntries: 0, lastTerm: base.term }
  const { lastIndex, sequence, hardState } = state
  for await (const [key, value] of database.iterator({ gte: records.batchKey(0) })) {
    const first = records.parseBatchKey(key)
    if (first === undefined) throw records.corrupt('a record has an unknown key')
    addBatch(scan, { first, value, base: base.index, lastIndex })
  }
  if (sequence === 0 && scan.tornKeys.length > 0) {
    throw records.corrupt('the state record is missing')
  }
  const end = scan.spans.at(-1)?.last ?? base.index
  if (end !== lastIndex) throw records.corrupt(`entries ${end + 1} to ${lastIndex} are missing`)
  if (hardState.commit > lastIndex)
    throw records.corrupt('the commit index is beyond the end of the log')
  const { spans, tornKeys, tornEntries } = scan
  return { hardState, base, lastIndex, spans, sequence, tornKeys, tornEntries }
}

/** Reads the state and base records. Returns those of an empty log if neither exists. */
async function readStateAndBase(
  database: Level<Uint8Array, Uint8Array>,
): Promise<{ readonly state: records.StateRecord; readonly base: LogContents['base'] }> {
  const keys = [records.STATE_KEY, records.BASE_KEY]
  const [stateBytes, baseBytes]: (Uint8Array | undefined)[] = await database.getMany(keys)
  const base = baseBytes === undefined ? EMPTY_BASE : records.decodeBase(baseBytes)
  if (stateBytes !== undefined) return { state: records.decodeState(stateBytes), base }
  if (baseBytes !== undefined) throw records.corrupt('the state record is missing')
  return { state: { hardState: EMPTY_HARD_STATE, lastIndex: 0, sequence: 0 }, base }
}

interface ScannedBatch {
  readonly first: Index
  readonly value: Uint8Array
  readonly base: Index
  readonly lastIndex: Index
}

function addBatch(scan: Scan, { first, value, base, lastIndex }: ScannedBatch): void {
  const entries = records.decodeBatch(value)
  if (first > lastIndex) {
    scan.tornKeys.push(records.batchKey(first))
    scan.tornEntries += entries?.length ?? 1
    return
  }
  if (entries === undefined) throw records.corrupt(`the batch at ${first} fails its checksum`)
  const expected = (scan.spans.at(-1)?.last ?? base) + 1
  const isContiguous = scan.spans.length === 0 ? first <= expected : first === expected
  if (!isContiguous) throw records.corrupt(`expected entry ${expected}, found ${first}`)
  const last = first + entries.length - 1
  if (entries.length === 0 || entries[0]?.index !== first || last > lastIndex || last <= base) {
    throw records.corrupt(`the batch at ${first} does not match its key`)
  }
  checkTerms(scan, entries, base)
  scan.spans.push({ first, last })
}

function checkTerms(scan: Scan, entries: readonly Entry[], base: Index): void {
  for (const { index, term } of entries) {
    if (index <= base) continue
    if (term < scan.lastTerm) throw records.corrupt(`the term decreases at entry ${index}`)
    scan.lastTerm = term
  }
}
