/**
 * Formats configurations, progress and entries exactly as etcd does, for scripts that compare text.
 * Source: the expected outputs of etcd-io/raft's test data; etcd-io/raft `util.go`, `tracker/`.
 */
import { decodeConfChange } from '../core/membership/conf-change-codec.ts'
import type { ConfChange, ConfState, Entry, EntryType, PeerId } from '../core/log/entry.ts'
import type { Role } from '../core/ready.ts'
import type { ProgressMode, ProgressStatus } from '../core/status.ts'

const ROLES: Readonly<Record<Role, string>> = {
  follower: 'StateFollower',
  preCandidate: 'StatePreCandidate',
  candidate: 'StateCandidate',
  leader: 'StateLeader',
}

const MODES: Readonly<Record<ProgressMode, string>> = {
  probe: 'StateProbe',
  replicate: 'StateReplicate',
  snapshot: 'StateSnapshot',
}

const ENTRY_TYPES: Readonly<Record<EntryType, string>> = {
  normal: 'EntryNormal',
  confChange: 'EntryConfChange',
  confChangeV2: 'EntryConfChangeV2',
  restore: 'EntryRestore',
}

/** The letter that stands for each type of configuration change in scripts, as in `v1 l2 r3 u4`. */
export const CHANGE_LETTERS = { addVoter: 'v', addLearner: 'l', remove: 'r', update: 'u' } as const

/** Returns etcd's name for a role. */
export function describeRole(role: Role): string {
  return ROLES[role]
}

function formatIds(ids: readonly PeerId[]): string {
  return `(${ids.join(' ')})`
}

/** Formats a configuration: `voters=(1 2)&&(1) learners=(3) learners_next=(2) autoleave`. */
export function describeConf(conf: ConfState): string {
  let text = `voters=${formatIds(conf.voters)}`
  if (conf.votersOutgoing.length > 0) text += `&&${formatIds(conf.votersOutgoing)}`
  if (conf.learners.length > 0) text += ` learners=${formatIds(conf.learners)}`
  if (conf.learnersNext.length > 0) text += ` learners_next=${formatIds(conf.learnersNext)}`
  return conf.autoLeave ? `${text} autoleave` : text
}

/** Formats a member's progress: `StateReplicate match=3 next=4 paused inflight=1[full]`. */
export function describeProgress(progress: ProgressStatus): string {
  const parts = [MODES[progress.mode], `match=${progress.match}`, `next=${progress.next}`]
  if (progress.isLearner) parts.push('learner')
  if (progress.paused) parts.push('paused')
  if (progress.pendingSnapshot > 0) parts.push(`pendingSnap=${progress.pendingSnapshot}`)
  if (!progress.recentActive) parts.push('inactive')
  if (progress.inflight > 0)
    parts.push(`inflight=${progress.inflight}${progress.inflightFull ? '[full]' : ''}`)
  return parts.join(' ')
}

/** Formats one line per member, in ascending order. */
export function describeProgressMap(progress: Iterable<readonly [PeerId, ProgressStatus]>): string {
  return [...progress].map(([id, status]) => `${id}: ${describeProgress(status)}\n`).join('')
}

/** Formats an entry: `1/4 EntryNormal "data"`. */
export function describeEntry(entry: Entry): string {
  const head = `${entry.term}/${entry.index} ${ENTRY_TYPES[entry.type]}`
  if (entry.type === 'normal') return `${head} ${quote(entry.data)}`
  const changes = describeChanges(decodeConfChange(entry.data))
  return changes === '' ? head : `${head} ${changes}`
}

/** Formats a configuration change: `v1 l2 r3`. */
function describeChanges(change: ConfChange): string {
  return change.changes.map(({ type, peer }) => `${CHANGE_LETTERS[type]}${peer}`).join(' ')
}

/** Mimics Go's `%q`: keeps printable text and escapes other characters and bytes. */
function quote(data: Uint8Array): string {
  const text = decodeText(data)
  if (text !== undefined) return `"${text.replaceAll(/[^]/gu, quoteChar)}"`
  const bytes = [...data].map((byte) => {
    return byte < 0x80 ? quoteChar(String.fromCharCode(byte)) : hexByte(byte)
  })
  return `"${bytes.join('')}"`
}

/** Decodes `data` as UTF-8. Returns `undefined` if it is not valid. */
function decodeText(data: Uint8Array): string | undefined {
  const text = new TextDecoder('utf-8', { ignoreBOM: true }).decode(data)
  return text.includes('\ufffd') ? undefined : text
}

function quoteChar(char: string): string {
  if (char === '"' || char === '\\') return `\\${char}`
  if (char === ' ' || /^[\p{L}\p{M}\p{N}\p{P}\p{S}]$/u.test(char)) return char
  const code = char.codePointAt(0) ?? 0
  const digits = code.toString(16)
  if (code < 0x80) return ESCAPES[char] ?? hexByte(code)
  return code < 0x10000 ? `\\u${digits.padStart(4, '0')}` : `\\U${digits.padStart(8, '0')}`
}

const hexByte = (byte: number): string => `\\x${byte.toString(16).padStart(2, '0')}`

const ESCAPES: Readonly<Record<string, string>> = {
  '\u0007': '\\a',
  '\b': '\\b',
  '\f': '\\f',
  '\n': '\\n',
  '\r': '\\r',
  '\t': '\\t',
  '\v': '\\v',
}
