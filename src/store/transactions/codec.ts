/**
 * Bytes of a transaction: one byte of format (`format.ts`), then MessagePack. Both directions
 * refuse what is over the limits, so an entry that was accepted anywhere decodes everywhere; damage
 * is refused the same way on every replica.
 */
import { Packr } from 'msgpackr'
import { SwarmError, errorText, isSwarmError } from '../../base/errors.ts'
import { FORMAT_FIRST, FORMAT_NEWEST, newerFormat } from '../format.ts'
import { isRecord, toPlain } from '../plain-value.ts'
import type { TableDefinitions } from '../tables.ts'
import { asTransaction } from './transaction-shape.ts'
import type { TransactionRules } from './transaction-shape.ts'
import { TRANSACTION_BYTES_MAX, type Transaction } from './transaction.ts'

const packr = new Packr({ useRecords: false, mapsAsObjects: true, variableMapSize: true })

/** Any plain value as MessagePack. */
export function pack(value: unknown): Uint8Array {
  return Uint8Array.from(packr.pack(toPlain(value)))
}

/** Bytes of a plain value as MessagePack, without keeping them. */
export function packedLength(value: unknown): number {
  return packr.pack(value).length
}

/** The plain, frozen value in `bytes`. @throws INVALID_ARGUMENT */
export function unpack(bytes: Uint8Array): unknown {
  let value: unknown
  try {
    value = packr.unpack(bytes)
  } catch (error) {
    throw new SwarmError('INVALID_ARGUMENT', `stored value: ${errorText(error)}`, { cause: error })
  }
  return toPlain(value)
}

/**
 * The bytes of `transaction` for a Raft entry, by the rules of a format; without: the first.
 * @throws INVALID_ARGUMENT when it is malformed, has more than TRANSACTION_ACTIONS_MAX actions or
 * more than TRANSACTION_BYTES_MAX bytes
 */
export function encodeTransaction(
  transaction: Transaction,
  rules: TransactionRules = {},
): Uint8Array {
  const body = pack(asTransaction(toPlain(transaction), rules))
  const bytes = new Uint8Array(body.length + 1)
  bytes[0] = rules.format ?? FORMAT_FIRST
  bytes.set(body, 1)
  assertSize(bytes)
  return bytes
}

/** The format that an entry says it has; 0 when it is empty. */
export function formatIn(bytes: Uint8Array): number {
  return bytes[0] ?? 0
}

/**
 * The frozen transaction in `bytes`.
 * @throws INVALID_ARGUMENT; NEWER_FORMAT when it begins a format that this release does not know
 */
export function decodeTransaction(bytes: Uint8Array, tables?: TableDefinitions): Transaction {
  assertSize(bytes)
  const format = formatIn(bytes)
  if (format < FORMAT_FIRST || format > FORMAT_NEWEST) throw unknownFormat(bytes)
  return asTransaction(unpack(bytes.subarray(1)), { format, tables })
}

/** What raises the format names the release that it takes; anything else is damage. */
function unknownFormat(bytes: Uint8Array): SwarmError {
  const format = formatIn(bytes)
  const raise = actionsIn(bytes).find((action) => {
    return isRecord(action) && action['type'] === 'raiseFormat' && action['format'] === format
  })
  if (isRecord(raise)) return newerFormat(`log entry of format ${format}`, raise['release'])
  return new SwarmError('INVALID_ARGUMENT', `transaction: unknown format ${format}`)
}

/** Whatever stands in place of an entry's actions. */
function actionsIn(bytes: Uint8Array): readonly unknown[] {
  try {
    const body = unpack(bytes.subarray(1))
    const actions = isRecord(body) ? body['actions'] : undefined
    return Array.isArray(actions) ? actions : []
  } catch (error) {
    if (isSwarmError(error)) return []
    throw error
  }
}

function assertSize(bytes: Uint8Array): void {
  if (bytes.length > TRANSACTION_BYTES_MAX) {
    throw new SwarmError(
      'INVALID_ARGUMENT',
      `transaction: ${bytes.length} bytes are more than ${TRANSACTION_BYTES_MAX}`,
    )
  }
}
