/**
 * Writes entries as the msgpack rows `[term, type, data]` that messages and the log store share.
 * The bytes are those that msgpackr would write, but it takes several times as long, because it
 * searches its extensions for the class of every entry's data. Source: the MessagePack
 * specification.
 */
import { assert } from '../../base/assert.ts'
import type { Entry, EntryType } from './entry.ts'

/** A row has the type's index in this list. */
export const ENTRY_TYPES: readonly EntryType[] = ['normal', 'confChange', 'confChangeV2', 'restore']

/** msgpack's format bytes. In each family, the next one has a length field twice as wide. */
const FIXARRAY = 0x90
const ARRAY_16 = 0xdc
const BIN_8 = 0xc4
const UINT_8 = 0xcc
const FLOAT_64 = 0xcb
const FIXARRAY_LENGTH_MAX = 15
const FIXINT_MAX = 0x7f

/** The most that a list or a row needs besides the data. */
const OVERHEAD_BYTES_MAX = 16

/**
 * Copies `packed`, a msgpack value that ends with an empty list, and fills that list with the rows
 * of `entries`. The result starts with `reservedBytes` that the caller must fill.
 */
export function withEntryRows(
  packed: Uint8Array,
  entries: readonly Entry[],
  reservedBytes: number,
): Buffer {
  assert(packed[packed.length - 1] === FIXARRAY, 'the value must end with an empty list')
  let sizeBytes = reservedBytes + packed.length + OVERHEAD_BYTES_MAX
  for (const { data } of entries) sizeBytes += OVERHEAD_BYTES_MAX + data.length
  const bytes = Buffer.allocUnsafe(sizeBytes)
  bytes.set(packed, reservedBytes)
  let offset = writeListHeader(bytes, reservedBytes + packed.length - 1, entries.length)
  for (const { term, type, data } of entries) {
    offset = writeListHeader(bytes, offset, 3)
    offset = writeNumber(bytes, offset, term)
    offset = writeNumber(bytes, offset, ENTRY_TYPES.indexOf(type))
    offset = writeSized(bytes, offset, BIN_8, data.length)
    bytes.set(data, offset)
    offset += data.length
  }
  return bytes.subarray(0, offset)
}

/** Like the functions below, returns the offset after what it has written. */
function writeListHeader(bytes: Buffer, offset: number, length: number): number {
  if (length <= FIXARRAY_LENGTH_MAX) return bytes.writeUInt8(FIXARRAY + length, offset)
  if (length <= 0xffff) return bytes.writeUInt16BE(length, bytes.writeUInt8(ARRAY_16, offset))
  return bytes.writeUInt32BE(length, bytes.writeUInt8(ARRAY_16 + 1, offset))
}

function writeNumber(bytes: Buffer, offset: number, value: number): number {
  if (value <= FIXINT_MAX) return bytes.writeUInt8(value, offset)
  if (value <= 0xffff_ffff) return writeSized(bytes, offset, UINT_8, value)
  return bytes.writeDoubleBE(value, bytes.writeUInt8(FLOAT_64, offset))
}

/** Writes `value` in the narrowest format of the family that starts at `format`. */
function writeSized(bytes: Buffer, offset: number, format: number, value: number): number {
  if (value <= 0xff) return bytes.writeUInt8(value, bytes.writeUInt8(format, offset))
  if (value <= 0xffff) return bytes.writeUInt16BE(value, bytes.writeUInt8(format + 1, offset))
  return bytes.writeUInt32BE(value, bytes.writeUInt8(format + 2, offset))
}
