/**
 * The encoding of a transaction: one format byte (`format.ts`), then MessagePack. Encoding and
 * decoding enforce the same limits, so an entry that one node accepted can be decoded on every
 * node. Every replica rejects a corrupt entry in the same way.
 */
import { isSwarmError, invalidArgument, type SwarmError } from '../base/errors.ts'
import { featuresAt } from './features.ts'
import { FIRST_FORMAT, LATEST_FORMAT, newerFormatError } from './format.ts'
import { pack, unpack } from './message-pack.ts'
import { isRecord } from './plain-value.ts'
import type { TableDefinitions } from './tables.ts'
import { compactTaskRuns, expandTaskRuns } from './transactions/task-runs.ts'
import { joinTextColumns, splitTextColumns } from './transactions/text-columns.ts'
import { asEncodedTransaction, type TransactionRules } from './transactions/transaction-shape.ts'
import { TRANSACTION_BYTES_MAX, type Transaction } from './transactions/transaction.ts'

/**
 * Encodes `transaction` as a Raft entry in the given format, which defaults to 1.
 * @throws INVALID_ARGUMENT if it is malformed, or has more than TRANSACTION_ACTIONS_MAX actions or
 * TRANSACTION_BYTES_MAX bytes
 */
export function encodeTransaction(
  transaction: Transaction,
  rules: TransactionRules = {},
): Uint8Array {
  const format = rules.format ?? FIRST_FORMAT
  const { actions } = transaction
  const encoded = featuresAt(format).taskRuns ? compactTaskRuns(actions) : actions
  const valid = asEncodedTransaction({ ...transaction, actions: encoded }, rules)
  const body = pack(joinTextColumns(valid))
  const bytes = new Uint8Array(body.length + 1)
  bytes[0] = format
  bytes.set(body, 1)
  assertSize(bytes)
  return bytes
}

/** Returns an entry's format byte, or 0 if the entry is empty. */
export function readFormatByte(bytes: Uint8Array): number {
  return bytes[0] ?? 0
}

/**
 * Decodes `bytes` into a transaction. The values that its actions would store are deeply frozen.
 * @throws INVALID_ARGUMENT; NEWER_FORMAT if it raises the format beyond what this release knows
 */
export function decodeTransaction(bytes: Uint8Array, tables?: TableDefinitions): Transaction {
  assertSize(bytes)
  const format = readFormatByte(bytes)
  if (format < FIRST_FORMAT || format > LATEST_FORMAT) throw unknownFormatError(bytes)
  const body = splitTextColumns(unpack(bytes.subarray(1)))
  const encoded = asEncodedTransaction(body, { format, tables })
  return { ...encoded, actions: expandTaskRuns(encoded.actions) }
}

/**
 * Builds the error for an entry in an unknown format. If the entry raises the swarm's format, the
 * error names the release that it requires. Any other entry is treated as corrupt.
 */
function unknownFormatError(bytes: Uint8Array): SwarmError {
  const format = readFormatByte(bytes)
  const raise = peekActions(bytes).find((action) => {
    return isRecord(action) && action['type'] === 'raiseFormat' && action['format'] === format
  })
  if (isRecord(raise)) return newerFormatError(`log entry of format ${format}`, raise['release'])
  return invalidArgument(`transaction: unknown format ${format}`)
}

/** Returns an entry's actions without validating them, or an empty list if there are none. */
function peekActions(bytes: Uint8Array): readonly unknown[] {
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
    throw invalidArgument(
      `transaction: ${bytes.length} bytes are more than ${TRANSACTION_BYTES_MAX}`,
    )
  }
}
