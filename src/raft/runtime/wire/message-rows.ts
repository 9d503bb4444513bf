/**
 * Converts messages to and from rows (arrays of plain values), as defined by version 1 of the wire
 * format. A row starts with its type's index in `TYPES`. Append new types to that list, and never
 * reuse an index.
 */
import { assert } from '../../base/assert.ts'
import type { ConfState, Entry, EntryId, Snapshot } from '../../core/log/entry.ts'
import { ENTRY_TYPES } from '../../core/log/entry-rows.ts'
import type { Message, MessageType, ProposedEntry } from '../../core/message.ts'
import { RowReader } from './row-reader.ts'

const TYPES = [
  'vote',
  'preVote',
  'voteResp',
  'preVoteResp',
  'app',
  'appResp',
  'heartbeat',
  'heartbeatResp',
  'snap',
  'timeoutNow',
  'transferLeader',
  'prop',
  'readIndex',
  'readIndexResp',
] as const

/** The messages that are sent between members. */
export type WireMessage = Extract<Message, { readonly type: (typeof TYPES)[number] }>

const TYPE_NUMBERS: ReadonlyMap<MessageType, number> = new Map(
  TYPES.map((type, position) => [type, position]),
)

/** Reports whether `message` can be sent to another member, as opposed to being local. */
export function isWireMessage(message: Message): message is WireMessage {
  return TYPE_NUMBERS.has(message.type)
}

export function toRow(message: Message): unknown[] {
  assert(isWireMessage(message), `${message.type} is a local message`)
  const type = TYPE_NUMBERS.get(message.type)
  return [type, message.from, message.to, message.term, ...encodeFields(message)]
}

function encodeFields(message: WireMessage): unknown[] {
  switch (message.type) {
    case 'vote':
    case 'preVote':
      return [message.logTerm, message.index, message.transfer, ...encodeCommitted(message)]
    case 'voteResp':
    case 'preVoteResp':
      return [message.reject, ...encodeCommitted(message)]
    case 'app': {
      const { logTerm, index, commit, entries } = message
      return [logTerm, index, commit, entries.map(encodeEntry)]
    }
    case 'appResp': {
      const { index, reject, rejectHint, logTerm, commit } = message
      return [index, reject, rejectHint, logTerm, commit]
    }
    case 'heartbeat':
      return [message.commit, message.context]
    case 'heartbeatResp':
      return [message.context]
    case 'snap':
      return encodeSnapshot(message.snapshot)
    case 'prop':
      return [message.entries.map(({ type, data }) => [ENTRY_TYPES.indexOf(type), data])]
    case 'readIndex':
      return [message.context]
    case 'readIndexResp':
      return [message.index, message.context]
    case 'timeoutNow':
    case 'transferLeader':
      return []
    default:
      return message satisfies never
  }
}

/** Decodes a row. @throws INVALID_ARGUMENT if it is malformed */
export function fromRow(value: unknown): WireMessage {
  const row = new RowReader(value)
  const type = row.oneOf(TYPES)
  const envelope = { from: row.uint(), to: row.uint(), term: row.uint() }
  switch (type) {
    case 'vote':
    case 'preVote': {
      const position = { logTerm: row.uint(), index: row.uint() }
      const transfer = row.boolean()
      return { type, ...envelope, ...position, transfer, ...decodeCommitted(row) }
    }
    case 'voteResp':
    case 'preVoteResp':
      return { type, ...envelope, reject: row.boolean(), ...decodeCommitted(row) }
    case 'app':
      return decodeAppend(row, envelope)
    case 'appResp':
      return decodeAppendResponse(row, envelope)
    case 'snap':
      return { type, ...envelope, snapshot: decodeSnapshot(row) }
    case 'prop':
      return { type, ...envelope, entries: row.list(decodeProposedEntry) }
    case 'timeoutNow':
    case 'transferLeader':
      return { type, ...envelope }
    case 'heartbeat':
    case 'heartbeatResp':
    case 'readIndex':
    case 'readIndexResp':
      return decodeReadMessage(type, envelope, row)
    default:
      return type satisfies never
  }
}

/** Encodes the last committed entry that a vote message carries, or zeros if it has none. */
function encodeCommitted({ committed }: { readonly committed?: EntryId }): unknown[] {
  return [committed?.index ?? 0, committed?.term ?? 0]
}

function decodeCommitted(row: RowReader): { readonly committed?: EntryId } {
  const committed = { index: row.uint(), term: row.uint() }
  return committed.index === 0 ? {} : { committed }
}

type Envelope = Pick<WireMessage, 'from' | 'to' | 'term'>
type ReadMessageType = 'heartbeat' | 'heartbeatResp' | 'readIndex' | 'readIndexResp'

/** Decodes the messages that carry a read `context`. */
function decodeReadMessage(type: ReadMessageType, envelope: Envelope, row: RowReader): WireMessage {
  switch (type) {
    case 'heartbeat':
      return { type, ...envelope, commit: row.uint(), context: row.uint() }
    case 'readIndexResp':
      return { type, ...envelope, index: row.uint(), context: row.uint() }
    case 'heartbeatResp':
    case 'readIndex':
      return { type, ...envelope, context: row.uint() }
    default:
      return type satisfies never
  }
}

function decodeAppend(row: RowReader, envelope: Envelope): WireMessage {
  const position = { logTerm: row.uint(), index: row.uint(), commit: row.uint() }
  const entries: Entry[] = []
  row.list((item) => {
    const [term, type, data] = [item.uint(), item.oneOf(ENTRY_TYPES), item.bytes()]
    entries.push({ index: position.index + 1 + entries.length, term, type, data })
  })
  // Avoid object spread here and in `decodeAppendResponse`: it would cost more than the rest of
  // building the message.
  const { from, to, term } = envelope
  const { logTerm, index, commit } = position
  return { type: 'app', from, to, term, logTerm, index, commit, entries }
}

function decodeAppendResponse(row: RowReader, envelope: Envelope): WireMessage {
  return {
    type: 'appResp',
    from: envelope.from,
    to: envelope.to,
    term: envelope.term,
    index: row.uint(),
    reject: row.boolean(),
    rejectHint: row.uint(),
    logTerm: row.uint(),
    commit: row.uint(),
  }
}

/** Encodes an entry without its index, because the entries in a message are contiguous. */
function encodeEntry({ term, type, data }: Entry): unknown[] {
  return [term, ENTRY_TYPES.indexOf(type), data]
}

function decodeProposedEntry(item: RowReader): ProposedEntry {
  return { type: item.oneOf(ENTRY_TYPES), data: item.bytes() }
}

function encodeSnapshot({ metadata, data }: Snapshot): unknown[] {
  const { index, term, conf } = metadata
  return [index, term, encodeConf(conf), data ?? null]
}

function decodeSnapshot(row: RowReader): Snapshot {
  const [index, term] = [row.uint(), row.uint()]
  const conf = decodeConf(row.nested())
  const data = row.optionalBytes()
  const metadata = { index, term, conf }
  return data === undefined ? { metadata } : { metadata, data }
}

/** Encodes a configuration. Snapshot transfer headers use this too. */
export function encodeConf(conf: ConfState): unknown[] {
  return [conf.voters, conf.votersOutgoing, conf.learners, conf.learnersNext, conf.autoLeave]
}

/** @throws INVALID_ARGUMENT */
export function decodeConf(row: RowReader): ConfState {
  const [voters, votersOutgoing] = [row.uints(), row.uints()]
  const [learners, learnersNext] = [row.uints(), row.uints()]
  return { voters, votersOutgoing, learners, learnersNext, autoLeave: row.boolean() }
}
