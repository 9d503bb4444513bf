/**
 * The on-disk format of the file log. A segment starts with a header, followed by records, each
 * aligned to `ALIGNMENT_BYTES`. The rest of the file is zeros.
 *
 *   header: magic (8) · salt (4) · number (8) · CRC-32 of these (4) · zeros to 32
 *   record: magic (4) · CRC-32 of all that follows (4) · length of the content (4) · type (1) ·
 *           zeros (3) · number of the write (8) · content · zeros to the next multiple
 *   append: term, vote, commit (8 each) · first index (8) · count (4) ·
 *           { term (8) · type (1) · length (4) · data } …
 *   others: term, vote, commit, last index, base index, base term (8 each) · configuration
 *   (msgpack)
 *
 * 8-byte numbers are stored as floating point. That is exact below 2^53, and all Raft numbers here
 * are below that limit. The CRC is seeded with the segment's random salt, so user data cannot be
 * mistaken for a record.
 */
import { crc32 } from 'node:zlib'
import { Packr } from 'msgpackr'
import { at } from '../base/assert.ts'
import type { ConfState, Entry, EntryType, HardState, Index } from '../core/log/entry.ts'
import { corrupt } from './log-records.ts'
import type { AppendBatch, LogContents } from './interfaces.ts'

const SEGMENT_MAGIC = Buffer.from('SKRLOG01')
const SALT_OFFSET = SEGMENT_MAGIC.length
const NUMBER_OFFSET = SALT_OFFSET + 4
const HEADER_CRC_OFFSET = NUMBER_OFFSET + 8
/** Bytes before the first record. */
export const SEGMENT_HEADER_BYTES = 32

/** Marks the start of a record, so that records can be found after a damaged region. */
export const RECORD_MAGIC: Buffer = Buffer.from('rLg1')
/** Records start at multiples of this size. */
export const ALIGNMENT_BYTES = 16
const CRC_OFFSET = 4
const LENGTH_OFFSET = 8
const TYPE_OFFSET = 12
const SEQUENCE_OFFSET = 16
const CONTENT_OFFSET = 24
const ENTRIES_OFFSET = CONTENT_OFFSET + 3 * 8
const ENTRIES_HEADER_BYTES = 8 + 4
const ENTRY_HEADER_BYTES = 8 + 1 + 4
const STATE_BYTES = 6 * 8

const ENTRY_TYPES: readonly EntryType[] = ['normal', 'confChange', 'confChangeV2', 'restore']
const RECORD_TYPES = ['append', 'compact', 'reset', 'rotate'] as const

const packr = new Packr({ useRecords: false })
type ConfStateRow = readonly [number[], number[], number[], number[], boolean]

/** The state of a log, excluding its entries. */
export interface LogState {
  readonly hardState: HardState
  readonly base: LogContents['base']
  readonly lastIndex: Index
}

/** A decoded record. `sizeBytes` includes its padding. */
export type LogRecord = { readonly sequence: number; readonly sizeBytes: number } & (
  | { readonly type: 'append'; readonly hardState: HardState; readonly entries: readonly Entry[] }
  | { readonly type: 'compact' | 'reset' | 'rotate'; readonly state: LogState }
)

/** Identifies a segment. */
export interface SegmentHeader {
  /** Seeds the CRC of every record in the segment. */
  readonly salt: number
  /** Position of the segment in the log, starting at 1. */
  readonly number: number
}

export function encodeSegmentHeader({ salt, number }: SegmentHeader): Buffer {
  const bytes = Buffer.alloc(SEGMENT_HEADER_BYTES)
  SEGMENT_MAGIC.copy(bytes)
  bytes.writeUInt32BE(salt, SALT_OFFSET)
  bytes.writeDoubleBE(number, NUMBER_OFFSET)
  bytes.writeUInt32BE(crc32(bytes.subarray(0, HEADER_CRC_OFFSET)), HEADER_CRC_OFFSET)
  return bytes
}

/**
 * Decodes the header at the start of a segment.
 * @throws STORAGE_CORRUPT if the header is invalid
 */
export function decodeSegmentHeader(bytes: Buffer): SegmentHeader {
  const isIntact =
    bytes.length >= SEGMENT_HEADER_BYTES &&
    bytes.subarray(0, SALT_OFFSET).equals(SEGMENT_MAGIC) &&
    crc32(bytes.subarray(0, HEADER_CRC_OFFSET)) === bytes.readUInt32BE(HEADER_CRC_OFFSET)
  if (!isIntact) throw corrupt('a segment header is damaged')
  return { salt: bytes.readUInt32BE(SALT_OFFSET), number: bytes.readDoubleBE(NUMBER_OFFSET) }
}

/** Returns the size of the append record for `entries`, in bytes. */
export function appendRecordBytes(entries: readonly Entry[]): number {
  let size = ENTRIES_OFFSET + ENTRIES_HEADER_BYTES
  for (const { data } of entries) size += ENTRY_HEADER_BYTES + data.length
  return aligned(size)
}

/**
 * The buffer position that a record is encoded into, with the record's salt and sequence number.
 */
export interface RecordTarget {
  readonly buffer: Buffer
  readonly offset: number
  readonly salt: number
  readonly sequence: number
}

/**
 * Writes an append record and returns its size. The buffer must have space for the number of bytes
 * that `appendRecordBytes` returns.
 */
export function writeAppendRecord(target: RecordTarget, batch: Required<AppendBatch>): number {
  const { buffer, offset } = target
  writeHardState(buffer, offset + CONTENT_OFFSET, batch.hardState)
  const { entries } = batch
  let cursor = buffer.writeDoubleBE(entries[0]?.index ?? 0, offset + ENTRIES_OFFSET)
  cursor = buffer.writeUInt32BE(entries.length, cursor)
  for (const { term, type, data } of entries) {
    cursor = buffer.writeDoubleBE(term, cursor)
    cursor = buffer.writeUInt8(ENTRY_TYPES.indexOf(type), cursor)
    cursor = buffer.writeUInt32BE(data.length, cursor)
    buffer.set(data, cursor)
    cursor += data.length
  }
  return finishRecord(target, 'append', cursor - offset)
}

/** Encodes a record that holds the log's entire state apart from its entries. */
export function encodeStateRecord(
  type: 'compact' | 'reset' | 'rotate',
  state: LogState,
  { salt, sequence }: Pick<RecordTarget, 'salt' | 'sequence'>,
): Buffer {
  const { hardState, base, lastIndex } = state
  const { voters, votersOutgoing, learners, learnersNext, autoLeave } = base.conf
  const conf = packr.pack([voters, votersOutgoing, learners, learnersNext, autoLeave])
  const size = CONTENT_OFFSET + STATE_BYTES + conf.length
  const buffer = Buffer.alloc(aligned(size))
  let cursor = writeHardState(buffer, CONTENT_OFFSET, hardState)
  for (const value of [lastIndex, base.index, base.term])
    cursor = buffer.writeDoubleBE(value, cursor)
  buffer.set(conf, cursor)
  finishRecord({ buffer, offset: 0, salt, sequence }, type, size)
  return buffer
}

function writeHardState(buffer: Buffer, offset: number, hardState: HardState): number {
  buffer.writeDoubleBE(hardState.term, offset)
  buffer.writeDoubleBE(hardState.vote, offset + 8)
  return buffer.writeDoubleBE(hardState.commit, offset + 16)
}

/** Adds the header, checksum and padding to a record of `size` bytes. Returns the padded size. */
function finishRecord(target: RecordTarget, type: LogRecord['type'], size: number): number {
  const { buffer, offset, salt, sequence } = target
  RECORD_MAGIC.copy(buffer, offset)
  buffer.writeUInt32BE(size - CONTENT_OFFSET, offset + LENGTH_OFFSET)
  buffer.writeUInt32BE(RECORD_TYPES.indexOf(type) * 0x100_0000, offset + TYPE_OFFSET)
  buffer.writeDoubleBE(sequence, offset + SEQUENCE_OFFSET)
  const checksum = crc32(buffer.subarray(offset + LENGTH_OFFSET, offset + size), salt)
  buffer.writeUInt32BE(checksum, offset + CRC_OFFSET)
  buffer.fill(0, offset + size, offset + aligned(size))
  return aligned(size)
}

/** Returns the record at `offset`, or `undefined` if there is no intact record there. */
export function readRecord(bytes: Buffer, offset: number, salt: number): LogRecord | undefined {
  if (offset + CONTENT_OFFSET > bytes.length) return undefined
  if (!bytes.subarray(offset, offset + CRC_OFFSET).equals(RECORD_MAGIC)) return undefined
  const end = offset + CONTENT_OFFSET + bytes.readUInt32BE(offset + LENGTH_OFFSET)
  if (end > bytes.length) return undefined
  const checksum = crc32(bytes.subarray(offset + LENGTH_OFFSET, end), salt)
  if (checksum !== bytes.readUInt32BE(offset + CRC_OFFSET)) return undefined
  const envelope = {
    sequence: bytes.readDoubleBE(offset + SEQUENCE_OFFSET),
    sizeBytes: aligned(end - offset),
  }
  const type = RECORD_TYPES[bytes.readUInt8(offset + TYPE_OFFSET)]
  if (type === undefined) throw corrupt('a record has a type that is unknown to this version')
  const content = bytes.subarray(offset + CONTENT_OFFSET, end)
  const hardState = readHardState(content)
  if (type === 'append') return { type, ...envelope, hardState, entries: readEntries(content) }
  return { type, ...envelope, state: { hardState, ...readPosition(content) } }
}

function readHardState(content: Buffer): HardState {
  return {
    term: content.readDoubleBE(0),
    vote: content.readDoubleBE(8),
    commit: content.readDoubleBE(16),
  }
}

function readPosition(content: Buffer): Pick<LogState, 'base' | 'lastIndex'> {
  // The CRC-32 has already validated these bytes.
  const row = packr.unpack(content.subarray(STATE_BYTES)) as ConfStateRow
  const [voters, votersOutgoing, learners, learnersNext, autoLeave] = row
  const conf: ConfState = { voters, votersOutgoing, learners, learnersNext, autoLeave }
  const base = { index: content.readDoubleBE(32), term: content.readDoubleBE(40), conf }
  return { lastIndex: content.readDoubleBE(24), base }
}

/**
 * Decodes the entries of an append record. Their data is copied so that it does not keep the
 * segment's buffer alive.
 */
function readEntries(content: Buffer): readonly Entry[] {
  const first = content.readDoubleBE(ENTRIES_OFFSET - CONTENT_OFFSET)
  const count = content.readUInt32BE(ENTRIES_OFFSET - CONTENT_OFFSET + 8)
  const entries: Entry[] = []
  let offset = ENTRIES_OFFSET - CONTENT_OFFSET + ENTRIES_HEADER_BYTES
  for (let position = 0; position < count; position += 1) {
    const term = content.readDoubleBE(offset)
    const type = at(ENTRY_TYPES, content.readUInt8(offset + 8))
    const start = offset + ENTRY_HEADER_BYTES
    offset = start + content.readUInt32BE(offset + 9)
    const data = new Uint8Array(content.subarray(start, offset))
    entries.push({ index: first + position, term, type, data })
  }
  return entries
}

function aligned(size: number): number {
  return Math.ceil(size / ALIGNMENT_BYTES) * ALIGNMENT_BYTES
}
