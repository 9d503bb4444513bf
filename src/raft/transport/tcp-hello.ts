/**
 * The first frame of every connection: who calls whom, for what, where the caller can be called,
 * and which formats of messages it reads. Later releases add fields and change none, so the version
 * of the hello stays; a new format is written only to who has said that it reads it.
 */
import { Packr } from 'msgpackr'
import { RaftError } from '../base/errors.ts'
import { CODEC_VERSION } from '../runtime/wire/codec.ts'
import type { ServerId } from '../runtime/ports.ts'

const HELLO_VERSION = 1
const LANES = ['bulk', 'urgent', 'snapshot', 'commands'] as const
/** The oldest and the newest format of messages that this release reads. */
const FORMATS = [CODEC_VERSION, CODEC_VERSION] as const
const packr = new Packr({ useRecords: false })

/**
 * What a connection carries: entries and their answers, what must not wait, one snapshot, or
 * commands for the leader.
 */
export type Lane = (typeof LANES)[number]

/** Who calls, whom, and for what. */
export interface Hello {
  readonly from: ServerId
  readonly to: ServerId
  readonly lane: Lane
  /** Where the caller listens, `host:port`; the first release does not say. */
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
    throw new RaftError('INVALID_ARGUMENT', 'raft hello: is malformed or of another version')
  }
  if (lane === undefined) throw new RaftError('INVALID_ARGUMENT', 'raft hello: unknown lane')
  assertCommonFormat(from, formats)
  return { from, to, lane, address: typeof address === 'string' ? address : undefined }
}

/** The first release says nothing; it reads format 1. */
function assertCommonFormat(from: ServerId, formats: unknown): void {
  const [oldest, newest] = Array.isArray(formats) ? (formats as unknown[]) : [1, 1]
  if (Number(oldest) <= FORMATS[1] && Number(newest) >= FORMATS[0]) return
  const message =
    `server ${from}: reads formats ${String(oldest)} to ${String(newest)}, this one ` +
    `${FORMATS[0]} to ${FORMATS[1]}; upgrade one major version at a time`
  throw new RaftError('INVALID_ARGUMENT', message)
}

function unpack(bytes: Uint8Array): unknown {
  try {
    return packr.unpack(bytes)
  } catch (error) {
    throw new RaftError('INVALID_ARGUMENT', 'raft hello: is malformed', { cause: error })
  }
}
