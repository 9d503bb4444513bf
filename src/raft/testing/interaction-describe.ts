/**
 * Formats messages and `Ready`s exactly as etcd does. Source: the expected outputs of
 * etcd-io/raft's interaction scripts; etcd-io/raft `util.go`.
 */
import { APPEND_THREAD, APPLY_THREAD, isOneOf } from '../core/message.ts'
import type { Message, MessageType } from '../core/message.ts'
import type { Entry, HardState, Index, PeerId, Snapshot, Term } from '../core/log/entry.ts'
import { NO_PEER } from '../core/log/entry.ts'
import type { Ready } from '../core/ready.ts'
import { describeEntry, describeRole } from './describe.ts'

const MESSAGE_NAMES: Readonly<Record<MessageType, string>> = {
  hup: 'MsgHup',
  beat: 'MsgBeat',
  prop: 'MsgProp',
  app: 'MsgApp',
  appResp: 'MsgAppResp',
  vote: 'MsgVote',
  voteResp: 'MsgVoteResp',
  snap: 'MsgSnap',
  heartbeat: 'MsgHeartbeat',
  heartbeatResp: 'MsgHeartbeatResp',
  unreachable: 'MsgUnreachable',
  snapStatus: 'MsgSnapStatus',
  checkQuorum: 'MsgCheckQuorum',
  transferLeader: 'MsgTransferLeader',
  timeoutNow: 'MsgTimeoutNow',
  readIndex: 'MsgReadIndex',
  readIndexResp: 'MsgReadIndexResp',
  preVote: 'MsgPreVote',
  preVoteResp: 'MsgPreVoteResp',
  storageAppend: 'MsgStorageAppend',
  storageAppendResp: 'MsgStorageAppendResp',
  storageApply: 'MsgStorageApply',
  storageApplyResp: 'MsgStorageApplyResp',
  forgetLeader: 'MsgForgetLeader',
}

/** Returns etcd's name for a message type. */
export function messageName(type: MessageType): string {
  return MESSAGE_NAMES[type]
}

/** Formats a member ID for messages and log lines, in hexadecimal. */
export function hex(peer: PeerId): string {
  if (peer === APPEND_THREAD) return 'AppendThread'
  if (peer === APPLY_THREAD) return 'ApplyThread'
  return peer.toString(16)
}

function describePeer(peer: PeerId): string {
  return peer === NO_PEER ? 'None' : hex(peer)
}

function formatGoSlice(ids: readonly PeerId[]): string {
  return `[${ids.join(' ')}]`
}

/** The fields that any kind of message may have. */
interface MessageFields {
  readonly from: PeerId
  readonly logTerm?: Term
  readonly index?: Index
  readonly reject?: boolean
  readonly rejectHint?: Index
  readonly commit?: Index
  readonly hardState?: HardState
  readonly entries?: readonly unknown[]
  readonly snapshot?: Snapshot
  readonly responses?: readonly Message[]
}

/** Formats a message. Multiple entries, a snapshot or responses go on separate lines. */
export function describeMessage(message: Message, indent = ''): string {
  const fields: MessageFields = message
  const parts = [
    `${indent}${describePeer(message.from)}->${describePeer(message.to)} ${messageName(message.type)}`,
    `Term:${message.term} Log:${fields.logTerm ?? 0}/${fields.index ?? 0}`,
  ]
  if (fields.reject === true) parts.push(`Rejected (Hint: ${fields.rejectHint ?? 0})`)
  const commit = commitOf(message)
  if (commit > 0) parts.push(`Commit:${commit}`)
  const vote = fields.hardState?.vote ?? NO_PEER
  if (vote !== NO_PEER) parts.push(`Vote:${vote}`)
  const list = entriesOf(message)
  if (list.length > 0) parts.push(`Entries:[${formatList(list.map(describeEntry), indent)}]`)
  let text = parts.join(' ')
  const { snapshot, responses } = fields
  if (snapshot !== undefined && snapshot.metadata.index > 0)
    text += `\n${indent}  Snapshot: ${describeSnapshot(snapshot)}`
  if (responses !== undefined && responses.length > 0) {
    const lines = responses.map((response) => describeMessage(response, `${indent}  `))
    text += ` Responses:[\n${lines.join('\n')}\n${indent}]`
  }
  return text
}

/** Formats everything in a `Ready`. Each line ends with a newline. */
export function describeReady(ready: Ready): string {
  const { soft, hard, readStates, entries, snapshot, committed, messages } = ready
  const lines: string[] = []
  if (soft !== undefined) lines.push(`Lead:${soft.lead} State:${describeRole(soft.role)}`)
  if (hard !== undefined) lines.push(`HardState ${describeHardState(hard)}`)
  if (readStates.length > 0) {
    const states = readStates.map(({ index, context }) => `{${index} ${context}}`)
    lines.push(`ReadStates [${states.join(' ')}]`)
  }
  if (entries.length > 0) lines.push('Entries:', ...entries.map(describeEntry))
  if (snapshot !== undefined) lines.push(`Snapshot ${describeSnapshot(snapshot)}`)
  if (committed.length > 0) lines.push('CommittedEntries:', ...committed.map(describeEntry))
  if (messages.length > 0)
    lines.push('Messages:', ...messages.map((message) => describeMessage(message)))
  if (lines.length === 0) return '<empty Ready>\n'
  return `Ready MustSync=${ready.mustSync}:\n${lines.join('\n')}\n`
}

function describeHardState({ term, vote, commit }: HardState): string {
  return `Term:${term}${vote === NO_PEER ? '' : ` Vote:${vote}`} Commit:${commit}`
}

/** Formats the position and configuration of a snapshot. */
function describeSnapshot({ metadata: { index, term, conf } }: Snapshot): string {
  const state = [
    `Voters:${formatGoSlice(conf.voters)}`,
    `VotersOutgoing:${formatGoSlice(conf.votersOutgoing)}`,
    `Learners:${formatGoSlice(conf.learners)}`,
    `LearnersNext:${formatGoSlice(conf.learnersNext)}`,
    `AutoLeave:${conf.autoLeave}`,
  ]
  return `Index:${index} Term:${term} ConfState:${state.join(' ')}`
}

/** Formats a single item inline, and multiple items on separate lines. */
function formatList(items: readonly string[], indent: string): string {
  if (items.length === 1) return items.join('')
  return `${items.map((text) => `\n${indent}  ${text}`).join('')}\n${indent}`
}

/** Returns the message's commit index, or 0 if etcd sends none with this type of message. */
function commitOf(message: Message): Index {
  if (message.type === 'app' || message.type === 'heartbeat') return message.commit
  return message.type === 'storageAppend' ? (message.hardState?.commit ?? 0) : 0
}

const carriesEntries = isOneOf(['app', 'storageAppend', 'storageApply', 'storageApplyResp'])

function entriesOf(message: Message): readonly Entry[] {
  if (carriesEntries(message)) return message.entries
  if (message.type !== 'prop') return []
  return message.entries.map((entry) => ({ ...entry, index: 0, term: 0 }))
}
