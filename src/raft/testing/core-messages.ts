/** Concise builders of messages and snapshots for tests of the core. */
import type { ConfChange, Index, PeerId, Snapshot, Term } from '../core/log/entry.ts'
import type { AppendRequest, Message, MessageOf, MessageType } from '../core/message.ts'
import { EMPTY_SNAPSHOT } from './memory-log.ts'

/** Builds an append from leader 2 to member 1, without entries by default. */
export function append(fields: Partial<AppendRequest> & { readonly term: Term }): AppendRequest {
  return { type: 'app', from: 2, to: 1, logTerm: 0, index: 0, entries: [], commit: 0, ...fields }
}

/** Filters messages by type. */
export function ofType<T extends MessageType>(
  messages: readonly Message[],
  type: T,
): MessageOf<T>[] {
  return messages.filter((message): message is MessageOf<T> => message.type === type)
}

/** Builds a follower's response to member 1 that accepts everything up to `index`. */
export function appendAck(from: PeerId, term: Term, index: Index): Message {
  const defaults = { reject: false, rejectHint: 0, logTerm: 0, commit: 0 }
  return { type: 'appResp', from, to: 1, term, index, ...defaults }
}

/** Builds a vote request from candidate 3 to member 2, with a log newer than any other. */
export function vote(fields: { term: Term; transfer: boolean }): Message {
  return { type: 'vote', from: 3, to: 2, logTerm: 9, index: 9, ...fields }
}

/** Builds a vote request to member 1, with an empty log by default. */
export function voteRequest(
  from: PeerId,
  term: Term,
  last: { term: Term; index: Index } = { term: 0, index: 0 },
): Message {
  return { type: 'vote', from, to: 1, term, logTerm: last.term, index: last.index, transfer: false }
}

/** Builds a vote response to candidate 1. */
export function voteResponse(from: PeerId, term: Term, reject: boolean): Message {
  return { type: 'voteResp', from, to: 1, term, reject }
}

/** Parses a change in short form: `v4 l5 r6` makes 4 a voter and 5 a learner, and removes 6. */
export function change(text: string, transition: ConfChange['transition'] = 'auto'): ConfChange {
  const types = { v: 'addVoter', l: 'addLearner', r: 'remove' } as const
  const changes = text
    .split(' ')
    .filter((word) => word !== '')
    .map((word) => ({ type: types[word[0] as 'v' | 'l' | 'r'], peer: Number(word.slice(1)) }))
  return { transition, changes }
}

/** Builds a snapshot of a group with the given voters. */
export function snapshotAt(index: Index, term: Term, voters: readonly PeerId[]): Snapshot {
  return { metadata: { index, term, conf: { ...EMPTY_SNAPSHOT.metadata.conf, voters } } }
}
