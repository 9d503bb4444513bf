/**
 * The record format of the LevelDB log. There are three kinds of record. Each is prefixed with its
 * own CRC-32, because LevelDB 1.20 silently skips damage in its own log and does not expose
 * paranoid checks (`silent-loss`).
 *
 * - batch: entries that were appended together; key `1 <first index, 8 bytes big-endian>`
 * - state: hard state, last index and the number of the write; key `0 s`; rewritten by every write
 * - base: where the log starts; key `0 b`; rewritten by compaction and reset
 *
 * Values are msgpack arrays. Invariant: `decode(encode(x))` equals `x`; a damaged record never
 * decodes.
 */
import { crc32 } from 'node:zlib'
import { Packr } from 'msgpackr'
import { RaftError } from '../base/errors.ts'
import type { Entry, EntryType, HardState, Index } from '../core/log/entry.ts'
import { ENTRY_TYPES, withEntryRows } from '../core/log/entry-rows.ts'
import type { LogContents } from './interfaces.ts'

/** Version of the record layout. Any other version is rejected. */
const LAYOUT_VERSION = 1

const CRC_BYTES = 4
const KEY_BYTES = 9

export const STATE_KEY: Uint8Array = Uint8Array.of(0, 's'.charCodeAt(0))
export const BASE_KEY: Uint8Array = Uint8Array.of(0, 'b'.charCodeAt(0))

/** The record that every write updates. */
export interface StateRecord {
  readonly hardState: HardState
  readonly lastIndex: Index
  /**
   * Increases with every write. Distinguishes a lost acknowledged write from one that never
   * happened.
   */
  readonly sequence: number
}

// The packed rows. They are not validated after decoding, because the CRC-32 covers them.
type BatchRow = readonly [number, readonly (readonly [number, number, Uint8Array])[]]
type StateRow = readonly [number, number, number, number, number, number]
type BaseRow = readonly [number, number, number, ConfStateRow]
type ConfStateRow = readonly [number[], number[], number[], number[], boolean]

const packr = new Packr({ useRecords: false })

/** Key of the batch that begins with entry `first`. */
export function batchKey(first: Index): Uint8Array {
  const key = Buffer.allocUnsafe(KEY_BYTES)
  key[0] = 1
  key.writeBigUInt64BE(BigInt(first), 1)
  return key
}

/** Returns the first index in a batch key, or `undefined` if `key` is not a batch key. */
export function parseBatchKey(key: Uint8Array): Index | undefined {
  if (key.length !== KEY_BYTES || key[0] !== 1) return undefined
  return Number(new DataView(key.buffer, key.byteOffset, KEY_BYTES).getBigUint64(1))
}

/** Prefixes `payload` with its CRC-32. */
export function addChecksum(payload: Uint8Array): Uint8Array {
  const record = Buffer.allocUnsafe(CRC_BYTES + payload.length)
  record.writeUInt32BE(crc32(payload))
  record.set(payload, CRC_BYTES)
  return record
}

/** Returns the payload of a checksummed record, or `undefined` if its CRC-32 does not match. */
export function verifyChecksum(record: Uint8Array): Uint8Array | undefined {
  if (record.length < CRC_BYTES) return undefined
  const expected = new DataView(record.buffer, record.byteOffset, CRC_BYTES).getUint32(0)
  const payload = new Uint8Array(
    record.buffer,
    record.byteOffset + CRC_BYTES,
    record.length - CRC_BYTES,
  )
  return crc32(payload) === expected ? payload : undefined
}

/** Encodes a non-empty batch of contiguous entries. */
export function encodeBatch(entries: readonly Entry[]): Uint8Array {
  const record = withEntryRows(packr.pack([entries[0]?.index ?? 0, []]), entries, CRC_BYTES)
  record.writeUInt32BE(crc32(record.subarray(CRC_BYTES)))
  return record
}

/** Decodes a batch record. Returns `undefined` if it is damaged. */
export function decodeBatch(record: Uint8Array): readonly Entry[] | undefined {
  const payload = verifyChecksum(record)
  if (payload === undefined) return undefined
  const [first, rows]: BatchRow = packr.unpack(payload)
  return rows.map(([term, code, data], offset) => ({
    index: first + offset,
    term,
    type: entryType(code),
    data,
  }))
}

function entryType(code: number): EntryType {
  const type = ENTRY_TYPES[code]
  if (type === undefined) throw corrupt(`entry type ${code} is unknown to this version`)
  return type
}

export function encodeState({ hardState, lastIndex, sequence }: StateRecord): Uint8Array {
  const { term, vote, commit } = hardState
  return addChecksum(packr.pack([LAYOUT_VERSION, term, vote, commit, lastIndex, sequence]))
}

/** @throws STORAGE_CORRUPT */
export function decodeState(record: Uint8Array): StateRecord {
  const fields: StateRow = packr.unpack(verifiedPayload(record, 'state record'))
  const [layout, term, vote, commit, lastIndex, sequence] = fields
  checkLayout(layout)
  return { hardState: { term, vote, commit }, lastIndex, sequence }
}

export function encodeBase({ index, term, conf }: LogContents['base']): Uint8Array {
  const { voters, votersOutgoing, learners, learnersNext, autoLeave } = conf
  const lists = [voters, votersOutgoing, learners, learnersNext, autoLeave]
  return addChecksum(packr.pack([LAYOUT_VERSION, index, term, lists]))
}

/** @throws STORAGE_CORRUPT */
export function decodeBase(record: Uint8Array): LogContents['base'] {
  const fields: BaseRow = packr.unpack(verifiedPayload(record, 'base record'))
  const [layout, index, term, lists] = fields
  checkLayout(layout)
  const [voters, votersOutgoing, learners, learnersNext, autoLeave] = lists
  return { index, term, conf: { voters, votersOutgoing, learners, learnersNext, autoLeave } }
}

function verifiedPayload(record: Uint8Array, name: string): Uint8Array {
  const payload = verifyChecksum(record)
  if (payload === undefined) throw corrupt(`${name} fails its checksum`)
  return payload
}

function checkLayout(layout: number): void {
  if (layout !== LAYOUT_VERSION) throw corrupt(`layout ${layout} is unknown to this version`)
}

/** Creates the error for stored data that cannot be trusted. */
export function corrupt(problem: string, cause?: unknown): RaftError {
  return new RaftError('STORAGE_CORRUPT', `raft log: ${problem}`, { cause })
}
