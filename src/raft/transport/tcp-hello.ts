/**
 * The hello is the first frame on every connection. It names the sender, the recipient, the lane,
 * the sender's listen address and the message formats that the sender can read. Later releases only
 * add fields, so the hello's version never changes. A new message format is sent only to peers that
 * have announced support for it.
 */
import { Packr } from 'msgpackr'
import { RaftError } from '../base/errors.ts'
import { CODEC_VERSION } from '../runtime/wire/codec.ts'
import type { ServerId } from '../runtime/interfaces.ts'

const HELLO_VERSION = 1
const LANES = ['bulk', 'urgent', 'snapshot', 'commands'] as const
/** The oldest and newest message formats that this release can read. */
const FORMATS = [CODEC_VERSION, CODEC_VERSION] as const
const packr = new Packr({ useRecords: false })

/**
 * The kind of traffic that a connection carries: entries and their responses, urgent messages, one
 * snapshot, or commands for the leader.
 */
export type Lane = (typeof LANES)[number]

/** Identifies the sender, the recipient and the lane of a connection. */
export interface Hello {
  readonly from: ServerId
  readonly to: ServerId
  readonly lane: Lane
  /** The sender's listen address (`host:port`). Release 0.1.0 does not send it. */
  readonly address: string | undefined
}

export function encodeHello({ from, to, lane, address }: Hello): Uint8Array {
  return packr.pack([HELLO_VERSION, from, to, lane, address, FORMATS])
}

/** @throws INVALID_ARGUMENT */
export function decodeHello(bytes: Uint8Array): Hello {
  const fields: unknown = unpack(bytes)
  const [version, from, to, name, address, formats] = Array.isArray(fields)
    ? (fields as unknown[])
    : []
  const lane = LANES.find((known) => known === name)
  if (version !== HELLO_VERSION || typeof from !== 'string' || typeof to !== 'string') {
    throw new RaftError('INVALID_ARGUMENT', 'raft hello: malformed frame or unknown version')
  }
  if (lane === undefined) throw new RaftError('INVALID_ARGUMENT', 'raft hello: unknown lane')
  assertCommonFormat(from, formats)
  return { from, to, lane, address: typeof address === 'string' ? address : undefined }
}

/**
 * Throws unless the peer can read a format that this release can. Release 0.1.0 sends no formats
 * and reads only format 1.
 */
function assertCommonFormat(from: ServerId, formats: unknown): void {
  const [oldest, newest] = Array.isArray(formats) ? (formats as unknown[]) : [1, 1]
  if (Number(oldest) <= FORMATS[1] && Number(newest) >= FORMATS[0]) return
  const message =
    `server ${from} reads formats ${String(oldest)} to ${String(newest)}, but this server reads ` +
    `${FORMATS[0]} to ${FORMATS[1]}; upgrade one major version at a time`
  throw new RaftError('INVALID_ARGUMENT', message)
}

function unpack(bytes: Uint8Array): unknown {
  try {
    return packr.unpack(bytes)
  } catch (error) {
    throw new RaftError('INVALID_ARGUMENT', 'raft hello: malformed frame', { cause: error })
  }
}
