/** Converts plain values to and from MessagePack, for log entries, snapshots and backups. */
import { Packr } from 'msgpackr'
import { SwarmError, errorText } from '../base/errors.ts'
import { toPlain } from './plain-value.ts'

const packr = new Packr({ useRecords: false, mapsAsObjects: true, variableMapSize: true })

/** Encodes a plain value as MessagePack. */
export function pack(value: unknown): Uint8Array {
  return new Uint8Array(packr.pack(toPlain(value)))
}

/** Returns the size of a plain value as MessagePack, without keeping the bytes. */
export function packedLength(value: unknown): number {
  return packr.pack(value).length
}

/** Decodes `bytes` into a frozen plain value. @throws INVALID_ARGUMENT */
export function unpack(bytes: Uint8Array): unknown {
  let value: unknown
  try {
    value = packr.unpack(bytes)
  } catch (error) {
    throw new SwarmError('INVALID_ARGUMENT', `stored value: ${errorText(error)}`, { cause: error })
  }
  return toPlain(value)
}
