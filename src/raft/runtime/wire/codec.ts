/**
 * Encodes message batches for transports: a version byte, then a msgpack array of rows
 * (`message-rows.ts`). One frame holds all the messages that one cycle of the driver produces for
 * one peer.
 */
import { Packr } from 'msgpackr'
import { RaftError } from '../../base/errors.ts'
import type { SnapshotMetadata } from '../../core/log/entry.ts'
import { withEntryRows } from '../../core/log/entry-rows.ts'
import type { Message } from '../../core/message.ts'
import { decodeConf, encodeConf, fromRow, toRow, type WireMessage } from './message-rows.ts'
import type { SnapshotOffer } from '../interfaces.ts'
import { RowReader } from './row-reader.ts'

/** First byte of every frame. A node rejects frames with an unknown version. */
export const CODEC_VERSION = 1

/** First byte of a snapshot transfer header. */
const TRANSFER_VERSION = 2
/** Matches a SHA-256 digest. The digest is validated because it becomes part of a file name. */
const DIGEST_PATTERN = /^[0-9a-f]{64}$/

const packr = new Packr({ useRecords: false })

/** Encodes `messages` as one frame. Local messages cannot be encoded. */
export function encodeMessages(messages: readonly Message[]): Uint8Array {
  const last = messages.at(-1)
  if (last?.type !== 'app') return frame(messages.map(toRow))
  const rows = [...messages.slice(0, -1), { ...last, entries: [] }].map(toRow)
  const bytes = withEntryRows(packr.pack(rows), last.entries, 1)
  bytes[0] = CODEC_VERSION
  return bytes
}

/** Decodes a frame. The entries' data are views into `bytes`. @throws INVALID_ARGUMENT */
export function decodeMessages(bytes: Uint8Array): WireMessage[] {
  const value = unframe(bytes)
  if (!Array.isArray(value)) throw new RaftError('INVALID_ARGUMENT', 'raft frame: expected a list')
  return value.map(fromRow)
}

/** Encodes the header that precedes a snapshot's content. */
export function encodeTransferHeader(offer: SnapshotOffer): Uint8Array {
  const { message, metadata, membership, sizeBytes, digest } = offer
  const { index, term, conf } = metadata
  const row = [toRow(message), index, term, encodeConf(conf), membership, sizeBytes, digest]
  return frame(row, TRANSFER_VERSION)
}

/** Decodes a header from `encodeTransferHeader`. @throws INVALID_ARGUMENT */
export function decodeTransferHeader(bytes: Uint8Array): SnapshotOffer {
  const value = unframe(bytes, TRANSFER_VERSION)
  if (!Array.isArray(value)) throw new RaftError('INVALID_ARGUMENT', 'raft frame: expected a list')
  const message = fromRow(value[0])
  const row = new RowReader(value.slice(1))
  const [index, term] = [row.uint(), row.uint()]
  const metadata: SnapshotMetadata = { index, term, conf: decodeConf(row.nested()) }
  const [membership, sizeBytes, digest] = [row.bytes(), row.uint(), row.string()]
  if (!DIGEST_PATTERN.test(digest))
    throw new RaftError('INVALID_ARGUMENT', 'raft frame: invalid digest')
  return { message, metadata, membership, sizeBytes, digest }
}

function frame(value: unknown, version = CODEC_VERSION): Uint8Array {
  const body = packr.pack(value)
  const bytes = Buffer.allocUnsafe(1 + body.length)
  bytes[0] = version
  bytes.set(body, 1)
  return bytes
}

function unframe(bytes: Uint8Array, version = CODEC_VERSION): unknown {
  if (bytes[0] !== version) {
    throw new RaftError('INVALID_ARGUMENT', `raft frame: version ${bytes[0]} is unknown`)
  }
  try {
    return packr.unpack(new Uint8Array(bytes.buffer, bytes.byteOffset + 1, bytes.length - 1))
  } catch (error) {
    throw new RaftError('INVALID_ARGUMENT', 'malformed raft frame', { cause: error })
  }
}
