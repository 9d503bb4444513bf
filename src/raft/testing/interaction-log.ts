/**
 * Formats core events as the log lines that etcd's core writes. Source: the expected outputs of
 * etcd-io/raft's interaction scripts; etcd-io/raft `raft.go`, `log.go` and `log_unstable.go` for
 * lines that appear in no script.
 */
import type { CoreEvent } from '../core/core-event.ts'
import type { ConfChange, ConfChangeSingle, ConfState, EntryId, PeerId } from '../core/log/entry.ts'
import { describeConf, describeProgress, describeRole } from './describe.ts'
import { hex, messageName } from './interaction-describe.ts'

/** Log levels in ascending order. `none` silences everything. */
export const LEVELS = ['debug', 'info', 'warn', 'error', 'fatal', 'none'] as const

export type Level = (typeof LEVELS)[number]

/** etcd's error text for a dropped proposal. */
export const DROPPED_TEXT = 'raft proposal dropped'

export type LogLine = readonly [Level, string]

type EventOf<T, E = CoreEvent> = E extends { readonly type: infer U }
  ? T extends U
    ? E
    : never
  : never

type Formatter<E> = (id: string, event: E) => LogLine | undefined

type Formatters = { readonly [T in CoreEvent['type']]: Formatter<EventOf<T>> }

/** Returns the log line for an event of member `self`, or `undefined` if etcd logs nothing. */
export function toLogLine(self: PeerId, event: CoreEvent): LogLine | undefined {
  // The compiler cannot tell that the table maps each type to a formatter for that type.
  const formatter = FORMATTERS[event.type] as Formatter<CoreEvent>
  return formatter(hex(self), event)
}

const ROLE_NAMES = {
  follower: 'follower',
  preCandidate: 'pre-candidate',
  candidate: 'candidate',
  leader: 'leader',
} as const

const formatEntryId = ({ term, index }: EntryId): string => `[logterm: ${term}, index: ${index}]`
const formatSnapshotId = ({ term, index }: EntryId): string => `[index: ${index}, term: ${term}]`

const electionFormatters = {
  roleChanged: (id, { role, term }) => ['info', `${id} became ${ROLE_NAMES[role]} at term ${term}`],
  electionStarted: (id, { term }) => ['info', `${id} is starting a new election at term ${term}`],
  campaignRefused: (id, { reason, term }) => formatBlockedCampaign(id, reason, term),
  voteRequested: (id, { kind, to, last, term }) => [
    'info',
    `${id} ${formatEntryId(last)} sent ${messageName(kind)} request to ${hex(to)} at term ${term}`,
  ],
  voteAnswered: (id, event) => formatVoteDecision(id, event),
  voteReceived: (id, { kind, from, granted, term }) => [
    'info',
    `${id} received ${messageName(kind)}${granted ? '' : ' rejection'} from ${hex(from)} at term ${term}`,
  ],
  votesCounted: (id, { kind, granted, rejected }) => [
    'info',
    `${id} has received ${granted} ${messageName(kind)} votes and ${rejected} vote rejections`,
  ],
  quorumLost: (id) => ['warn', `${id} stepped down to follower since quorum is not active`],
  leaderForgotten: (id, { leader, term }) => [
    'info',
    `${id} forgetting leader ${hex(leader)} at term ${term}`,
  ],
  forgetLeaderRefused: () => ['error', 'ignoring MsgForgetLeader due to ReadOnlyLeaseBased'],
} satisfies Partial<Formatters>

const termFormatters = {
  higherTerm: (id, { message, from, messageTerm, term }) => [
    'info',
    `${id} [term: ${term}] received a ${messageName(message)} message with higher term from ` +
      `${hex(from)} [term: ${messageTerm}]`,
  ],
  lowerTermIgnored: (id, { message, from, messageTerm, term }) => [
    'info',
    `${id} [term: ${term}] ignored a ${messageName(message)} message with lower term from ` +
      `${hex(from)} [term: ${messageTerm}]`,
  ],
  staleAppendIgnored: (id, { message, messageTerm, term }) => [
    'info',
    `${id} [term: ${term}] ignored entry appends from a ${messageName(message)} message with ` +
      `lower term [term: ${messageTerm}]`,
  ],
  noLeader: (id, { message, term }) => [
    'info',
    `${id} no leader at term ${term}; dropping ${DROPPED_MESSAGE_NAMES[message]}`,
  ],
} satisfies Partial<Formatters>

const DROPPED_MESSAGE_NAMES = {
  prop: 'proposal',
  transferLeader: 'leader transfer msg',
  readIndex: 'index reading msg',
} as const

const proposalFormatters = {
  proposalDropped: (id, { reason, peer, term }) =>
    formatDroppedProposal(id, { reason, peer, term }),
  confChangeIgnored: (id, { entryType, change, conf, reason }) => [
    'info',
    `${id} ignoring conf change ${CHANGE_FORMATTERS[entryType](change)} at config ${describeConf(conf)}: ${reason}`,
  ],
} satisfies Partial<Formatters>

const replicationFormatters = {
  appendRefused: (id, { from, at, ownTerm }) => [
    'debug',
    `${id} ${formatEntryId({ term: ownTerm, index: at.index })} rejected MsgApp ${formatEntryId(at)} from ${hex(from)}`,
  ],
  appendRefusal: (id, { from, index, hint }) => [
    'debug',
    `${id} received MsgAppResp(rejected, hint: (index ${hint.index}, term ${hint.term})) from ` +
      `${hex(from)} for index ${index}`,
  ],
  progressDecreased: (id, { peer, progress }) => [
    'debug',
    `${id} decreased progress of ${hex(peer)} to [${describeProgress(progress)}]`,
  ],
  replicationPaused: (id, { peer, progress }) => [
    'debug',
    `${id} paused sending replication messages to ${hex(peer)} [${describeProgress(progress)}]`,
  ],
  snapshotAcknowledged: (id, { peer, progress }) => [
    'debug',
    `${id} recovered from needing snapshot, resumed sending replication messages to ` +
      `${hex(peer)} [${describeProgress(progress)}]`,
  ],
  peerUnreachable: (id, { peer, progress }) => [
    'debug',
    `${id} failed to send message to ${hex(peer)} because it is unreachable ` +
      `[${describeProgress(progress)}]`,
  ],
  noProgress: (id, { peer }) => ['debug', `${id} no progress available for ${hex(peer)}`],
  snapshotReported: (id, { peer, ok, progress }) => [
    'debug',
    `${id} snapshot ${ok ? 'succeeded' : 'failed'}, resumed sending replication messages to ` +
      `${hex(peer)} [${describeProgress(progress)}]`,
  ],
  snapshotSent: (id, { peer, snapshot, firstIndex, commit, progress }) => [
    'debug',
    `${id} [firstindex: ${firstIndex}, commit: ${commit}] sent snapshot${formatSnapshotId(snapshot)} to ` +
      `${hex(peer)} [${describeProgress(progress)}]`,
  ],
  snapshotNotSent: (id, { peer, reason }) => [
    'debug',
    reason === 'inactive'
      ? `ignore sending snapshot to ${hex(peer)} since it is not recently active`
      : `${id} failed to send snapshot to ${hex(peer)} because snapshot is temporarily unavailable`,
  ],
  entriesUnavailable: () => undefined,
} satisfies Partial<Formatters>

const logFormatters = {
  conflictFound: (_id, { index, existingTerm, conflictingTerm }) => [
    'info',
    `found conflict at index ${index} [existing term: ${existingTerm}, ` +
      `conflicting term: ${conflictingTerm}]`,
  ],
  unstableReplaced: (_id, { from }) => ['info', `replace the unstable entries from index ${from}`],
  unstableTruncated: (_id, { from }) => [
    'info',
    `truncate the unstable entries before index ${from}`,
  ],
  stableIgnored: (_id, { reason, id, entryTerm }) => formatIgnoredStable(reason, id, entryTerm),
  logRestoring: (_id, event) => [
    'info',
    `log [committed=${event.committed}, applied=${event.applied}, applying=${event.applying}, ` +
      `unstable.offset=${event.offset}, unstable.offsetInProgress=${event.offsetInProgress}, ` +
      `len(unstable.Entries)=${event.unstableLength}] starts to restore snapshot ` +
      formatSnapshotId(event.snapshot),
  ],
  snapshotRestored: (id, { commit, last, snapshot }) => [
    'info',
    `${id} [commit: ${commit}, lastindex: ${last.index}, lastterm: ${last.term}] ` +
      `restored snapshot ${formatSnapshotId(snapshot)}`,
  ],
  snapshotFastForwarded: (id, { commit, last, snapshot }) => [
    'info',
    `${id} [commit: ${commit}, lastindex: ${last.index}, lastterm: ${last.term}] ` +
      `fast-forwarded commit to snapshot ${formatSnapshotId(snapshot)}`,
  ],
  snapshotInstalled: (id, { commit, snapshot }) => [
    'info',
    `${id} [commit: ${commit}] restored snapshot ${formatSnapshotId(snapshot)}`,
  ],
  snapshotIgnored: (id, { commit, snapshot }) => [
    'info',
    `${id} [commit: ${commit}] ignored snapshot ${formatSnapshotId(snapshot)}`,
  ],
  snapshotRefused: (id, { reason, conf }) => [
    'warn',
    reason === 'role'
      ? `${id} attempted to restore snapshot as leader; should never happen`
      : `${id} attempted to restore snapshot but it is not in the ConfState ` +
        `${formatConfState(conf)}; should never happen`,
  ],
} satisfies Partial<Formatters>

const membershipFormatters = {
  configurationChanged: (id, { conf }) => [
    'info',
    `${id} switched to configuration ${describeConf(conf)}`,
  ],
  autoLeave: (_id, { conf, proposed }) => [
    proposed ? 'info' : 'debug',
    `${proposed ? 'initiating' : 'not initiating'} automatic transition out of joint ` +
      `configuration ${describeConf(conf)}${proposed ? '' : `: ${DROPPED_TEXT}`}`,
  ],
  transfer: (id, { phase, peer, term }) => formatTransfer(id, { phase, peer, term }),
  timeoutNow: (id, { from, term, role, obeyed }) => [
    obeyed ? 'info' : 'debug',
    obeyed
      ? `${id} [term ${term}] received MsgTimeoutNow from ${hex(from)} and starts an election ` +
        'to get leadership.'
      : `${id} [term ${term} state ${describeRole(role)}] ignored MsgTimeoutNow from ${hex(from)}`,
  ],
  restored: (id, { voters, term, commit, applied, last }) => [
    'info',
    `newRaft ${id} [peers: [${voters.map(hex).join(',')}], term: ${term}, commit: ${commit}, ` +
      `applied: ${applied}, lastindex: ${last.index}, lastterm: ${last.term}]`,
  ],
} satisfies Partial<Formatters>

const FORMATTERS: Formatters = {
  ...electionFormatters,
  ...termFormatters,
  ...proposalFormatters,
  ...replicationFormatters,
  ...logFormatters,
  ...membershipFormatters,
}

function formatBlockedCampaign(
  id: string,
  reason: EventOf<'campaignRefused'>['reason'],
  term: number,
): LogLine | undefined {
  switch (reason) {
    case 'leader':
      return ['debug', `${id} ignoring MsgHup because already leader`]
    case 'unpromotable':
      return ['warn', `${id} is unpromotable and can not campaign`]
    case 'unappliedConfChange':
      return [
        'warn',
        `${id} cannot campaign at term ${term} since there are still pending configuration ` +
          'changes to apply',
      ]
    case 'lease':
      return undefined
    default:
      return reason satisfies never
  }
}

function formatVoteDecision(id: string, event: EventOf<'voteAnswered'>): LogLine {
  const { decision, kind, candidate, candidateLast, last, vote, term, leaseTicks } = event
  const verb = { granted: 'cast', refused: 'rejected', ignored: 'ignored' }[decision]
  const localState = `[logterm: ${last.term}, index: ${last.index}, vote: ${hex(vote)}]`
  const direction = decision === 'granted' ? 'for' : 'from'
  const target = `${direction} ${hex(candidate)} ${formatEntryId(candidateLast)}`
  const text = `${id} ${localState} ${verb} ${messageName(kind)} ${target} at term ${term}`
  const lease = `: lease is not expired (remaining ticks: ${leaseTicks})`
  return ['info', decision === 'ignored' ? text + lease : text]
}

function formatDroppedProposal(
  id: string,
  { reason, peer, term }: Pick<EventOf<'proposalDropped'>, 'reason' | 'peer' | 'term'>,
): LogLine | undefined {
  switch (reason) {
    case 'forwardingDisabled':
      return [
        'info',
        `${id} not forwarding to leader ${hex(peer)} at term ${term}; dropping proposal`,
      ]
    case 'transfer':
      return [
        'debug',
        `${id} [term ${term}] transfer leadership to ${hex(peer)} is in progress; dropping proposal`,
      ]
    case 'uncommittedBytes':
      return [
        'warn',
        `${id} appending new entries to log would exceed uncommitted entry size limit; ` +
          'dropping proposal',
      ]
    case 'removed':
      return undefined
    default:
      return reason satisfies never
  }
}

function formatIgnoredStable(
  reason: EventOf<'stableIgnored'>['reason'],
  { term, index }: EntryId,
  entryTerm: number,
): LogLine {
  switch (reason) {
    case 'missing':
      return ['info', `entry at index ${index} missing from unstable log; ignoring`]
    case 'snapshot':
      return ['info', `entry at index ${index} matched unstable snapshot; ignoring`]
    case 'mismatch':
      return [
        'info',
        `entry at (index,term)=(${index},${term}) mismatched with entry at ` +
          `(${index},${entryTerm}) in unstable log; ignoring`,
      ]
    default:
      return reason satisfies never
  }
}

function formatTransfer(
  id: string,
  { phase, peer, term }: Pick<EventOf<'transfer'>, 'phase' | 'peer' | 'term'>,
): LogLine {
  const to = hex(peer)
  const prefix = `${id} [term ${term}]`
  switch (phase) {
    case 'started':
      return ['info', `${prefix} starts to transfer leadership to ${to}`]
    case 'repeated':
      return [
        'info',
        `${prefix} transfer leadership to ${to} is in progress, ignores request to same node ${to}`,
      ]
    case 'replaced':
      return ['info', `${prefix} abort previous transferring leadership to ${to}`]
    case 'toSelf':
      return ['debug', `${id} is already leader. Ignored transferring leadership to self`]
    case 'toLearner':
      return ['debug', `${id} is learner. Ignored transferring leadership`]
    case 'upToDate':
      return [
        'info',
        `${id} sends MsgTimeoutNow to ${to} immediately as ${to} already has up-to-date log`,
      ]
    case 'caughtUp':
      return ['info', `${id} sent MsgTimeoutNow to ${to} after received MsgAppResp`]
    default:
      return phase satisfies never
  }
}

const CHANGE_NAMES: Readonly<Record<ConfChangeSingle['type'], string>> = {
  addVoter: 'ConfChangeAddNode',
  addLearner: 'ConfChangeAddLearnerNode',
  remove: 'ConfChangeRemoveNode',
  update: 'ConfChangeUpdateNode',
}

const TRANSITION_NAMES: Readonly<Record<ConfChange['transition'], string>> = {
  auto: 'ConfChangeTransitionAuto',
  implicit: 'ConfChangeTransitionJointImplicit',
  explicit: 'ConfChangeTransitionJointExplicit',
}

const formatSingleChange = ({ type, peer }: ConfChangeSingle): string =>
  `type:${CHANGE_NAMES[type]} node_id:${peer}`

/** Formatters by entry type. A v1 change is a single change with no wrapper. */
const CHANGE_FORMATTERS = {
  confChange: ({ changes }: ConfChange): string => changes.map(formatSingleChange).join(' '),
  confChangeV2: ({ transition, changes }: ConfChange): string => {
    const parts = changes.map((change) => `changes:{${formatSingleChange(change)}}`)
    return [`transition:${TRANSITION_NAMES[transition]}`, ...parts].join(' ')
  },
} as const

const formatRepeatedField = (name: string, ids: readonly PeerId[]): string[] =>
  ids.map((id) => `${name}:${id}`)

function formatConfState(conf: ConfState): string {
  return [
    ...formatRepeatedField('voters', conf.voters),
    ...formatRepeatedField('learners', conf.learners),
    ...formatRepeatedField('voters_outgoing', conf.votersOutgoing),
    ...formatRepeatedField('learners_next', conf.learnersNext),
    `auto_leave:${conf.autoLeave}`,
  ].join(' ')
}
